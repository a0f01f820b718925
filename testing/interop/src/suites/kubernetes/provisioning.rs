//! Claims that the provisioner and the resizer request.

use std::path::Path;
use std::time::Instant;

use serde_json::json;

use super::calls::list_claims;
use super::cluster::Cluster;
use super::manifests::{DRIVER, claim, idle_pod};
use super::plugins::MEMORY;

const MEMORY_MIB_MAX: usize = 512;

/// Waits until node0's kubelet reports `value` for a metric of the claim `web`.
fn await_metric(cluster: &Cluster, name: &str, value: &str) {
    let line = format!(
        "kubelet_volume_stats_{name}{{namespace=\"default\",persistentvolumeclaim=\"web\"}} {value}\n"
    );
    cluster.control().wait_for("curl -sk https://node0:10250/metrics | grep kubelet_volume_stats", &[&line]);
}

pub fn claims(cluster: &Cluster) {
    let control = cluster.control();
    let alpha = cluster.server("alpha");
    let mut first = idle_pod("first", "node0", &["web"]);
    first["spec"]["securityContext"] = json!({"runAsUser": 1000, "fsGroup": 2000});
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "heketi"},
        "provisioner": DRIVER, "parameters": {"volume": "data", "volumetype": "replicate:3"},
    });
    cluster.apply(&[
        class,
        claim("web", "lockstep", "10Mi"),
        claim("other", "lockstep", "10Mi"),
        claim("wrong", "heketi", "10Mi"),
    ]);
    cluster.apply(&[first, idle_pod("second", "node1", &["web", "other"])]);
    cluster.await_pods("pod/first pod/second");
    control.wait_for(
        "kubectl describe pvc wrong",
        &["InvalidArgument", "the parameter `volumetype` is unknown"],
    );

    cluster.exec("first", 0, "echo shared > /web/file");
    assert_eq!(
        cluster.exec("second", 0, "cat /web/file; stat -c %u:%g /web/file; ls -A /other"),
        "shared\n1000:2000\n"
    );
    let fill = "dd if=/dev/zero of=/web/large bs=1M count=30 conv=fsync";
    assert!(cluster.exec("first", 1, fill).contains("quota exceeded"));
    await_metric(cluster, "capacity_bytes", "1.048576e+07");
    control.run(r#"kubectl patch pvc web -p '{"spec": {"resources": {"requests": {"storage": "100Mi"}}}}'"#);
    control.wait("kubectl get pvc web -o 'jsonpath={.status.capacity.storage}' | grep -x 100Mi");
    cluster.exec("first", 0, fill);
    await_metric(cluster, "capacity_bytes", "1.048576e+08");
    await_metric(cluster, "health_status_abnormal", "0");

    alpha.run("gluster --mode=script volume stop data");
    await_metric(cluster, "health_status_abnormal", "1");
    control.wait_for("kubectl describe pod first", &["VolumeConditionAbnormal", "too few bricks"]);
    alpha.run("gluster volume start data");
    await_metric(cluster, "health_status_abnormal", "0");
    assert_eq!(cluster.exec("first", 0, "cat /web/file"), "shared\n");
    cluster.clean();
    assert_eq!(alpha.run(&list_claims("/mnt")), "");
}

/// Follows the manual. `controller` and `definitions` are Kubernetes's snapshot controller and its CRDs.
pub fn snapshots(cluster: &Cluster, controller: &Path, definitions: &Path) {
    let control = cluster.control();
    let alpha = cluster.server("alpha");
    control.upload(
        definitions,
        "exec > /dev/null; kubectl create -f -; kubectl wait --for condition=Established crd --all",
    );
    control.upload(
        controller,
        "install /dev/stdin /usr/local/bin/snapshot-controller
        systemd-run --quiet /usr/local/bin/snapshot-controller --kubeconfig /root/.kube/config",
    );
    alpha.run("gluster volume set data user.csi-snapshots on");
    cluster.configure("snapshots.enabled=true,snapshots.snapshotterImage=localhost/csi-snapshotter:1");
    cluster.apply(&[claim("web", "lockstep", "10Mi"), idle_pod("first", "node0", &["web"])]);
    cluster.await_pods("pod/first");
    cluster.exec("first", 0, "echo before > /web/file; sync /web/file");
    cluster.apply(&[json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "before"},
        "spec": {"volumeSnapshotClassName": "lockstep", "source": {"persistentVolumeClaimName": "web"}},
    })]);
    control.wait("kubectl get volumesnapshot before -o 'jsonpath={.status.readyToUse}' | grep -x true");
    cluster.exec("first", 0, "echo after > /web/file");

    let mut restored = claim("restored", "lockstep", "10Mi");
    restored["spec"]["dataSource"] =
        json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "before"});
    cluster.apply(&[restored, idle_pod("second", "node1", &["web", "restored"])]);
    cluster.await_pods("pod/second");
    assert_eq!(cluster.exec("second", 0, "cat /restored/file /web/file"), "before\nafter\n");
    control.run("kubectl delete --wait=false volumesnapshot before");
    control.wait("test -z \"$(kubectl get volumesnapshot,volumesnapshotcontent -o name)\"");
    assert_eq!(alpha.run("gluster snapshot list"), "No snapshots present\n");
    cluster.clean();
    cluster.configure("snapshots.enabled=false");
}

/// Prints how long claims take in the cluster. `bench csi` measures the driver's share.
pub fn thousand_claims(cluster: &Cluster) {
    let control = cluster.control();
    let names = Vec::from_iter((0..1000).map(|number| format!("c{number}")));
    let begun = Instant::now();
    for (batch, names) in names.chunks(250).enumerate() {
        cluster.apply(&Vec::from_iter(names.iter().map(|name| claim(name, "lockstep", "100Mi"))));
        control.wait(&format!("sleep 2; test $(kubectl get pvc | grep -c Bound) = {}", 250 * (batch + 1)));
    }
    println!("    1,000 claims are bound after {:.0?}", begun.elapsed());
    let begun = Instant::now();
    cluster.apply(&[claim("last", "lockstep", "100Mi")]);
    control.run("kubectl wait --for 'jsonpath={.status.phase}=Bound' pvc/last");
    println!("    one more, with both runs of kubectl, after {:.2?}", begun.elapsed());

    let mounted = Vec::from_iter(names[..100].iter().map(String::as_str));
    let pods = mounted
        .chunks(25)
        .enumerate()
        .map(|(number, claims)| idle_pod(&format!("p{number}"), "node0", claims));
    cluster.apply(&Vec::from_iter(pods));
    cluster.await_pods("pod -l scenario");
    for number in 0..4 {
        cluster.exec(
            &format!("p{number}"),
            0,
            "for claim in /c[0-9]*; do head -c 1000000 /dev/zero > $claim/file; done",
        );
    }
    let mib = cluster.server("node0").run(MEMORY).trim().parse::<usize>().unwrap() >> 10;
    println!("    a node with 100 of them uses {mib} MiB");
    assert!(mib <= MEMORY_MIB_MAX);
    control.run("kubectl delete --wait=false pod -l scenario; kubectl delete --raw /api/v1/namespaces/default/persistentvolumeclaims > /dev/null");
    for left in [750, 500, 250] {
        control.wait(&format!("sleep 2; test $(kubectl get pv | wc -l) -le {left}"));
    }
    cluster.clean();
    assert_eq!(cluster.server("alpha").run(&list_claims("/mnt")), "");
}
