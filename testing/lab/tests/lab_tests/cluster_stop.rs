//! Stopping corosync.service: services that agents started survive a restart, and GFS2 is unmounted before
//! the node leaves.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

use crate::advice::advised_command;

const TIMEOUT: Duration = Duration::from_secs(60);

const NODES: [(&str, &str); 2] = [("a", "10.1.0.2"), ("b", "10.1.0.3")];

const SERVICE: &str = "ocf:lockstep:anything params binfile=/bin/sleep cmdline_options=600";

const MOUNT: &str = "mount -t gfs2 /dev/shared /shared";

pub fn can_run_systemd(test: &str) -> bool {
    if !Path::new("/lib/systemd/systemd").exists() {
        eprintln!("skip {test}: no /lib/systemd/systemd");
        return false;
    }
    can_run(test)
}

fn start(name: &str, nodes: &[(&str, &str)]) -> TestLab {
    let lab = TestLab::with_network(name);
    nodes.iter().for_each(|(server, _)| lab.boot_with("This system", "systemd", server, &["net"]));
    cluster::configure(&lab, nodes, None, 1500);
    for (server, _) in nodes {
        lab.inside(server, "rm -rf /var/lib/pacemaker; systemctl start corosync");
    }
    lab
}

#[test]
fn services_outlive_the_daemon() {
    if !can_run_systemd("services_outlive_the_daemon") {
        return;
    }
    let lab = start("outlive", &NODES[..1]);
    let found = "crm status | grep -q 'service.*Started a'";
    lab.wait_until(TIMEOUT, "a", &format!("crm configure primitive service {SERVICE}"));
    lab.wait_until(TIMEOUT, "a", found);
    let pid = lab.inside("a", "pgrep -fx '/bin/sleep 600'");

    lab.inside("a", "kill -KILL $(systemctl show --value -p MainPID corosync)");
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("test $(systemctl show --value -p NRestarts corosync) = 1 && {found}"),
    );
    lab.wait_until(TIMEOUT, "a", "crm configure property maintenance-mode=true");
    lab.inside("a", "systemctl restart corosync");
    lab.wait_until(TIMEOUT, "a", "crm -w configure property maintenance-mode=false");
    lab.inside("a", found);
    assert_eq!(lab.inside("a", "pgrep -fx '/bin/sleep 600'"), pid);

    lab.inside("a", "systemctl stop corosync && ! pgrep -fx '/bin/sleep 600'");
}

/// A loop device of the host.
struct Disk(String);

impl Disk {
    /// Creates a loop device for `file`, and makes it available as /dev/shared in the test lab container
    /// `server`.
    fn attach(lab: &TestLab, server: &str, file: &Path) -> Self {
        let output = Command::new("losetup").args(["--find", "--show"]).arg(file).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let disk = Self(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        let minor = disk.0.trim_start_matches("/dev/loop");
        lab.inside(server, &format!("mknod /dev/shared b 7 {minor} && mkdir /shared"));
        disk
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}

/// Stopping corosync.service must unmount GFS2 before the node leaves the cluster. The two test nodes have no
/// fence device, so after an unclean leave the other node could not write.
#[test]
fn gfs2_is_unmounted_before_the_node_leaves() {
    if !can_run_systemd("gfs2_is_unmounted_before_the_node_leaves") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(100 << 20).unwrap();
    let lab = start("stop-gfs2", &NODES);
    let _disks = NODES.map(|(server, _)| Disk::attach(&lab, server, file.path()));
    lab.inside("a", "mkfs.gfs2 -O -K -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    lab.wait_until(TIMEOUT, "a", "crm configure primitive dlm ocf:pacemaker:controld");
    lab.inside("a", "crm -w configure clone dlms dlm");
    lab.wait_until(TIMEOUT, "a", MOUNT);
    let has_left = |text: &str| {
        let writes = format!("grep -qx {text} /shared/file && echo a >> /shared/file && sync /shared/file");
        lab.inside_with_timeout(TIMEOUT, "a", &writes);
        lab.wait_until(TIMEOUT, "a", "lockstep status | grep -q 'b (nodeid 2) has left'");
    };
    let occupy = "(cd /shared; setsid sleep 600 > /dev/null 2>&1 < /dev/null &)";

    // While the mount is busy, the node stays a member despite repeated SIGTERMs.
    lab.wait_until(TIMEOUT, "b", MOUNT);
    lab.inside("b", &format!("{occupy}; systemctl stop --no-block corosync"));
    lab.wait_until(TIMEOUT, "b", "systemctl status corosync | grep -q 'Not stopping while in use: /shared'");
    lab.inside(
        "b",
        "kill $(systemctl show --value -p MainPID corosync); sleep 0.5; echo busy >> /shared/file",
    );
    let advised = advised_command(&lab, "b", "cluster-stop-waiting", "in use: /shared");
    lab.inside_with_timeout(
        TIMEOUT,
        "b",
        &format!("{advised}; systemctl stop corosync; ! mountpoint -q /shared"),
    );
    has_left("busy");

    lab.inside("b", "systemctl start corosync");
    lab.wait_until(TIMEOUT, "b", MOUNT);
    lab.inside("b", "crm configure property maintenance-mode=true; echo maintenance >> /shared/file");
    lab.inside_with_timeout(TIMEOUT, "b", "systemctl stop corosync; ! mountpoint -q /shared");
    has_left("maintenance");
    lab.inside("a", "crm configure property maintenance-mode=false");

    // At shutdown a process that no unit has stopped is terminated.
    lab.inside("b", "systemctl start corosync");
    lab.wait_until(TIMEOUT, "b", MOUNT);
    lab.inside("b", &format!("{occupy}; echo shutdown >> /shared/file; poweroff"));
    has_left("shutdown");
}

/// A unit among the resources makes the cluster act first at shutdown. That must not take GFS2 from other services.
#[test]
fn a_service_keeps_gfs2_while_units_are_stopped_at_shutdown() {
    if !can_run_systemd("a_service_keeps_gfs2_while_units_are_stopped_at_shutdown") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(100 << 20).unwrap();
    let lab = start("stop-units", &NODES);
    let _disks = NODES.map(|(server, _)| Disk::attach(&lab, server, file.path()));
    lab.inside("a", "mkfs.gfs2 -O -K -J 8 -j 2 -p lock_dlm -t lab:g /dev/shared");
    lab.inside(
        "b",
        r#"set -e; cd /etc/systemd/system
        unit() { printf "[Unit]\nAfter=remote-fs.target\n[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sh -c 'sleep $2; echo $1 >> /shared/file'\n" > $1.service; }
        unit managed 0; unit outside 5; systemctl daemon-reload; systemctl start outside"#,
    );
    lab.wait_until(TIMEOUT, "a", "crm configure primitive dlm ocf:pacemaker:controld");
    lab.inside("a", "crm -w configure clone dlms dlm");
    NODES.iter().for_each(|(server, _)| lab.wait_until(TIMEOUT, server, MOUNT));
    lab.inside(
        "b",
        "crm -w configure <<END\nprimitive managed systemd:managed\nlocation only managed -inf: a\nEND",
    );
    lab.inside("b", "systemctl is-active managed && poweroff");
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep -q 'b (nodeid 2) has left'");
    assert_eq!(lab.inside("a", "xargs < /shared/file").trim(), "managed outside");
}
