//! Pods on existing directories, while the plug-in and their node restart. These scenarios need no sidecars.

use std::time::Duration;

use serde_json::json;

use super::cluster::{Cluster, NODES};
use super::manifests::{existing, idle_pod, pod, writer};

const PLUGIN_PODS: &str = "pod -l app.kubernetes.io/component=node";

pub fn existing_directories(cluster: &Cluster) {
    let alpha = cluster.server("alpha");
    alpha.run("cd /mnt; mkdir -p site/public other; echo page > site/public/index; echo secret > other/file");
    alpha.run("install -d -m 2770 -g 3000 /mnt/heketi");
    let mut heketi = existing("heketi", "data/heketi");
    heketi[0]["metadata"]["annotations"] = json!({"pv.beta.kubernetes.io/gid": "3000"});
    let mut migrated = idle_pod("migrated", "node0", &["heketi"]);
    migrated["spec"]["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 1000});
    cluster.apply(&[&heketi[..], &[migrated]].concat());
    let mut tuned = existing("tuned", "data/site#tuned");
    tuned[0]["spec"]["mountOptions"] = json!(["noexec", "acl"]);
    cluster.apply(
        &[existing("site", "data/site"), existing("whole", "data"), tuned, existing("typo", "data/stie")]
            .concat(),
    );
    let mut grouped = idle_pod("grouped", "node0", &["site", "whole", "tuned"]);
    grouped["spec"]["securityContext"] = json!({"fsGroup": 2000});
    let mut reader = idle_pod("reader", "node1", &["site"]);
    reader["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = true.into();
    let mut below = idle_pod("below", "node1", &["site"]);
    below["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "public".into();
    cluster.apply(&[grouped, reader, below, idle_pod("typo", "node0", &["typo"])]);
    cluster.await_pods("pod/grouped pod/reader pod/below pod/migrated");
    assert_eq!(
        cluster.exec("migrated", 0, "echo new > /heketi/file; stat -c %u:%g /heketi/file"),
        "1000:3000\n"
    );

    assert_eq!(
        cluster.exec("grouped", 0, "cat /whole/other/file; stat -c '%g %a' /site /site/public/index"),
        "secret\n0 755\n0 644\n"
    );
    assert!(cluster.exec("grouped", 0, "grep ' /tuned ' /proc/mounts").contains("noexec"));
    assert_eq!(cluster.exec("below", 0, "ls /site; echo more > /site/new"), "index\n");
    assert_eq!(
        cluster.exec("reader", 0, "cat /site/public/new; find / -xdev -name other; ls -A /site"),
        "more\npublic\n"
    );
    assert!(cluster.exec("reader", 1, "touch /site/new").contains("Read-only file system"));
    cluster
        .control()
        .wait_for("kubectl describe pod typo", &["data/stie does not exist: create the directory"]);
    let status = "kubectl exec daemonset/lockstep-node -- lockstep status";
    cluster.control().prints(0, status, &["alpha,bravo,charlie:/data"]);
    cluster.server("node0").prints(0, "lockstep status", &["alpha,bravo,charlie:/data"]);
    cluster.clean();
    assert_eq!(alpha.run("cat /mnt/site/public/index"), "page\n");
}

/// Asserts that the pod of [`writer`] still runs, holds its lock, gets on, and has lost no write. `log` is its file on `server`.
#[track_caller]
pub fn assert_writing(cluster: &Cluster, pod: &str, server: &'static str, log: &str) {
    let server = cluster.server(server);
    server.wait(&format!("test -s {log}"));
    let lines: usize = server.run(&format!("wc -l < {log}")).trim().parse().unwrap();
    let is_running = format!("kubectl get pod {pod} | grep -q Running || {{ kubectl logs {pod}; false; }}");
    cluster.control().run(&is_running);
    server.wait(&format!("test $(wc -l < {log}) -gt {}", lines + 5));
    server.run(&format!("head -n {lines} {log} | cmp - <(seq {lines})"));
    server.expect(1, &format!("flock -n {log} true"));
}

pub fn plugin_restarts(cluster: &Cluster) {
    cluster.server("alpha").run("mkdir /mnt/busy");
    let mut below = writer("below", "node1", "busy");
    below["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "sub".into();
    cluster.apply(&[&existing("busy", "data/busy")[..], &[writer("first", "node0", "busy"), below]].concat());
    cluster.await_pods("pod/first pod/below");
    let check = || {
        assert_writing(cluster, "first", "alpha", "/mnt/busy/first.log");
        assert_writing(cluster, "below", "alpha", "/mnt/busy/sub/below.log");
    };
    let on_nodes = |script: &str| NODES.map(|node| cluster.server(node).run(script));
    let workers = || on_nodes("pgrep -f 'mount[.]glusterfs --worker'");
    let replaced = |disturb: &dyn Fn()| {
        let old = on_nodes("pgrep -f 'lockstep csi [n]ode'");
        disturb();
        for (node, old) in NODES.iter().zip(old) {
            cluster
                .server(node)
                .wait(&format!("new=$(pgrep -f 'lockstep csi [n]ode'); test \"$new\" != {}", old.trim()));
        }
        cluster.await_driver("lockstep");
        check();
    };
    check();
    let before = workers();
    replaced(&|| drop(cluster.control().run(&format!("kubectl delete {PLUGIN_PODS}"))));
    replaced(&|| {
        drop(cluster.control().run(&format!("kubectl delete --force --grace-period 0 {PLUGIN_PODS}")))
    });
    replaced(&|| {
        on_nodes(
            "cgroup=$(sed -n s/^0:://p /proc/$(pgrep -f 'lockstep csi [n]ode')/cgroup); echo 1 > /sys/fs/cgroup$cgroup/cgroup.kill",
        );
    });
    replaced(&|| {
        cluster.control().run(&format!("helm uninstall lockstep; kubectl wait --for delete {PLUGIN_PODS}"));
        check();
        on_nodes("systemctl restart containerd kubelet");
        cluster.install_driver();
    });
    assert_eq!(workers(), before, "a restart with the same program has replaced a worker");
    replaced(&|| {
        // A worker that cannot be replaced must keep the update from reaching the second node.
        on_nodes("pkill -STOP -f 'mount[.]glusterfs --worker'");
        let tag = cluster.begin_upgrade();
        std::thread::sleep(Duration::from_secs(20));
        let updated = cluster
            .control()
            .run("kubectl get daemonset lockstep-node -o 'jsonpath={.status.updatedNumberScheduled}'");
        on_nodes("pkill -CONT -f 'mount[.]glusterfs --worker'");
        assert_eq!(updated, "1");
        cluster.await_upgrade(tag);
    });
    // The new worker starts from the node's copy, long after the container that mounted the volume is gone.
    on_nodes("pkill -KILL -f 'mount[.]glusterfs --worker'");
    check();
    cluster.apply(&[writer("later", "node0", "busy")]);
    cluster.await_pods("pod/later");
    assert_writing(cluster, "later", "alpha", "/mnt/busy/later.log");
    cluster.clean();
}

pub fn node_reboot(cluster: &Cluster) {
    let alpha = cluster.server("alpha");
    alpha.run("mkdir /mnt/boots");
    let mut lasting =
        pod("lasting", "node1", &["boots"], "echo up >> /boots/log; sync /boots/log; exec sleep 1d");
    lasting["spec"]["restartPolicy"] = "Always".into();
    cluster.apply(&[&existing("boots", "data/boots")[..], &[lasting]].concat());
    let await_boots = |count: usize| alpha.wait(&format!("test $(wc -l < /mnt/boots/log) = {count}"));
    await_boots(1);
    cluster.cut_power("node1");
    cluster.restore_power("node1");
    await_boots(2);
    cluster.server("node1").reboot();
    await_boots(3);
    cluster.await_pods("pod/lasting");
    cluster.clean();
}
