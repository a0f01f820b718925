//! Cluster membership on lab servers: the daemon, the witness, and the output of Corosync's tools.

use std::path::Path;
use std::time::Duration;

use fixtures::cluster::{self, TOKEN_MS, Witness};
use fixtures::{SharedDisk, TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(20);

const QUORATE: &str = "corosync-quorumtool -s | grep -q '^Quorate: *Yes'";
const MAY_WRITE: &str = "lockstep status | grep -q '  quorate, '";
/// As with Corosync, one of two nodes keeps its quorum. It has no write lease, though.
const AWAITS_FENCING: &str = "corosync-quorumtool -s && lockstep status | grep -q 'b may still be writing'";

const NODES: [(&str, &str); 2] = [("a", "10.1.0.2"), ("b", "10.1.0.3")];

#[test]
fn a_witness_decides_between_two() {
    if !can_run("a_witness_decides_between_two") {
        return;
    }
    let lab = TestLab::with_servers("cluster", &["a", "b", "w"]);
    cluster::start(&lab, &NODES, Some(&Witness { server: "w", address: "10.1.0.4" }));
    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, &format!("{QUORATE} && corosync-quorumtool -l | grep -q ' b'"));
        lab.wait_until(TIMEOUT, server, "test $(corosync-quorumtool -l | grep -c '1 [ab]') = 2");
    }

    lab.wait_until(TIMEOUT, "w", "lockstep status | grep '^OK .* hears 2 of 2 nodes'");

    // Both nodes reach the witness but not each other: exactly one keeps quorum.
    lab.fault(&["partition", "a", "b"]);
    lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -s | grep -q disconnected");
    std::thread::sleep(Duration::from_millis(4 * TOKEN_MS));
    let is_quorate = |server| lab.ssh(server, QUORATE).status == 0;
    let a = is_quorate("a");
    let b = is_quorate("b");
    assert!(a != b, "a: {a}, b: {b}");
    lab.fault(&["heal"]);
    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, &format!("{QUORATE} && corosync-cfgtool -s | grep -qw connected"));
    }

    lab.fault(&["power-cut", "b"]);
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("{QUORATE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 1"),
    );
    lab.wait_until(TIMEOUT, "w", "lockstep status | grep 'no heartbeats from b'");
    lab.fault(&["power-on", "b"]);
    lab.inside("b", "lockstep status | grep 'cluster  *not running'");
    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(
        TIMEOUT,
        "b",
        &format!("{QUORATE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 2"),
    );

    // A witness with a different key logs the mismatch.
    lab.inside(
        "w",
        "kill $(pgrep -f '[l]ockstep witness') && rm /etc/corosync/authkey && lockstep cluster keygen",
    );
    lab.wait_until(TIMEOUT, "w", "! pgrep -f '[l]ockstep witness'");
    cluster::daemon(&lab, "w", "witness");
    lab.wait_until(TIMEOUT, "w", "grep -q 'the sender has another key' /var/log/cluster");
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep cluster-witness-down");
}

#[test]
fn two_nodes_without_a_witness_wait_for_confirm_off() {
    if !can_run("two_nodes_without_a_witness_wait_for_confirm_off") {
        return;
    }
    let lab = TestLab::pair("cluster-pair");
    cluster::start(&lab, &NODES, None);
    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, QUORATE);
    }
    let output = lab.expect_status("a", "lockstep cluster confirm-off 2", 1);
    assert!(output.contains("node 2 is a cluster member, so it is not powered off"), "{output}");
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm node fence b 2>&1 | grep -q 'no fence device is configured for this node'",
    );
    lab.fault(&["power-cut", "b"]);
    lab.wait_until(TIMEOUT, "a", AWAITS_FENCING);
    std::thread::sleep(Duration::from_millis(4 * TOKEN_MS));
    lab.inside("a", AWAITS_FENCING);
    lab.inside("a", "lockstep cluster confirm-off 2");
    lab.wait_until(TIMEOUT, "a", MAY_WRITE);

    // A node that leaves cleanly needs no fencing.
    lab.fault(&["power-on", "b"]);
    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(TIMEOUT, "b", QUORATE);
    lab.inside("b", "kill $(pgrep -f '[c]luster daemon')");
    lab.wait_until(TIMEOUT, "b", "! pgrep -f '[c]luster daemon'");
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("{MAY_WRITE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 1"),
    );

    // A node with a different key is not admitted, and both nodes log the mismatch.
    lab.inside("b", "rm /etc/corosync/authkey && lockstep cluster keygen");
    cluster::daemon(&lab, "b", "cluster daemon");
    lab.wait_until(TIMEOUT, "a", "grep -q 'the sender has another key' /var/log/cluster");
    lab.wait_until(TIMEOUT, "b", "grep -q 'the sender has another key' /var/log/cluster");
    lab.expect_status("b", "corosync-quorumtool -s", 2);
    lab.inside("a", QUORATE);
}

/// A fence agent that saves its input and blocks until /run/off exists.
const AGENT: &str = "#!/bin/sh\ncat > /run/asked\nuntil [ -e /run/off ]; do sleep 0.05; done\n";

const CLUSTER_CONF: &str = r#"<cluster name="lab">
 <clusternodes>
  <clusternode name="a" nodeid="1"><fence><method name="1"><device name="pdu" port="1"/></method></fence></clusternode>
  <clusternode name="b" nodeid="2"><fence><method name="1"><device name="pdu" port="2"/></method></fence></clusternode>
 </clusternodes>
 <fencedevices><fencedevice name="pdu" agent="fence_test" action="off"/></fencedevices>
</cluster>"#;

#[test]
fn the_node_that_fences_its_peer_regains_quorum() {
    if !can_run("the_node_that_fences_its_peer_regains_quorum") {
        return;
    }
    let lab = TestLab::pair("cluster-fence");
    for (server, _) in NODES {
        lab.inside(
            server,
            &format!(
                "mkdir -p /etc/cluster && echo '{CLUSTER_CONF}' > /etc/cluster/cluster.conf && \
                 printf '{AGENT}' > /usr/local/sbin/fence_test && chmod +x /usr/local/sbin/fence_test"
            ),
        );
    }
    cluster::start(&lab, &NODES, None);
    for (server, _) in NODES {
        lab.wait_until(TIMEOUT, server, QUORATE);
    }
    // Each node tries to fence the other, and the first node wins the race.
    lab.fault(&["partition", "a", "b"]);
    lab.wait_until(TIMEOUT, "a", "test -s /run/asked");
    assert_eq!(lab.inside("a", "sort /run/asked"), "action=off\nnodename=b\nport=2\n");
    lab.wait_until(TIMEOUT, "a", AWAITS_FENCING);
    lab.fault(&["power-cut", "b"]);
    lab.inside("a", "touch /run/off");
    lab.wait_until(TIMEOUT, "a", MAY_WRITE);
}

/// A write to the witness disk that takes longer than the token restarts the claim, and other tests share the host's disk.
const DISK_TOKEN_MS: u64 = 2000;

#[test]
fn a_shared_disk_decides_between_two() {
    if !can_run("a_shared_disk_decides_between_two") {
        return;
    }
    let lab = TestLab::pair("cluster-disk");
    let _disk = SharedDisk::attach(&lab, &["a", "b"], "/dev/witness");
    cluster::configure_with_disk(&lab, &NODES, "/dev/witness", DISK_TOKEN_MS);
    let output = lab.expect_status("a", "lockstep cluster daemon", 1);
    assert!(output.contains("format it with `lockstep cluster make-witness /dev/witness`"), "{output}");
    lab.inside("a", "lockstep cluster make-witness /dev/witness");
    let output = lab.expect_status("a", "lockstep cluster make-witness /dev/witness", 1);
    assert!(output.contains("`--force` overwrites it"), "{output}");
    for (server, _) in NODES {
        cluster::daemon(&lab, server, "cluster daemon");
    }
    for (server, _) in NODES {
        lab.wait_until(
            TIMEOUT,
            server,
            &format!("{QUORATE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 2"),
        );
    }

    lab.fault(&["partition", "a", "b"]);
    let is_quorate = |server| lab.ssh(server, QUORATE).status == 0;
    lab.wait_until(TIMEOUT, "a", "corosync-cfgtool -s | grep -q disconnected");
    std::thread::sleep(Duration::from_millis(6 * DISK_TOKEN_MS));
    let a = is_quorate("a");
    let b = is_quorate("b");
    assert!(a != b, "a: {a}, b: {b}");
    lab.fault(&["heal"]);
    for (server, _) in NODES {
        lab.wait_until(TIMEOUT, server, &format!("{QUORATE} && corosync-cfgtool -s | grep -qw connected"));
    }
    lab.fault(&["power-cut", "a"]);
    lab.wait_until(
        TIMEOUT,
        "b",
        &format!("{QUORATE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 1"),
    );
}

#[test]
fn a_failed_stop_lets_the_watchdog_expire() {
    if !can_run("a_failed_stop_lets_the_watchdog_expire") {
        return;
    }
    let lab = TestLab::with_servers("cluster-watchdog", &["a", "b", "w"]);
    cluster::start(&lab, &NODES, Some(&Witness { server: "w", address: "10.1.0.4" }));
    for (server, _) in NODES {
        lab.wait_until(TIMEOUT, server, QUORATE);
        // A regular file stands in for the watchdog device and records the keepalives.
        lab.inside(
            server,
            "pkill -TERM -f '[c]luster daemon'; touch /run/watchdog; \
             printf 'resources {\\n  watchdog_device: /run/watchdog\\n}\\n' >> /etc/corosync/corosync.conf",
        );
        lab.wait_until(TIMEOUT, server, "! pgrep -f '[c]luster daemon'");
        lab.inside(server, "test \"$(cat /run/watchdog)\" = ''");
        cluster::daemon(&lab, server, "cluster daemon");
    }
    let size = || lab.inside("a", "stat -c %s /run/watchdog").trim().parse::<u64>().expect("a number");
    // This resource starts, but fails to stop.
    let agent = "#!/bin/sh\ncase $1 in start) touch /run/up;; stop) exit 1;; monitor) test -e /run/up || exit 7;; esac\n";
    for (server, _) in NODES {
        cluster::install_agent(&lab, server, "stays", agent);
    }
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm -w configure primitive it ocf:test:stays && crm configure location here it inf: a",
    );
    lab.wait_until(TIMEOUT, "a", "test -e /run/up");
    lab.fault(&["link-down", "a"]);
    lab.wait_until(TIMEOUT, "a", "grep -q 'stop: failed' /var/log/cluster");
    std::thread::sleep(Duration::from_secs(1));
    let before = size();
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(size(), before, "the watchdog must get no more keepalives");
    assert!(before > 0);
}

/// Uses Debian's `fence_dummy`, which stores the power state in a file.
#[test]
fn debians_fence_agents_are_devices() {
    if !can_run("debians_fence_agents_are_devices") {
        return;
    }
    if !Path::new("/usr/sbin/fence_dummy").exists() {
        eprintln!("skip debians_fence_agents_are_devices: no fence_dummy");
        return;
    }
    let lab = TestLab::pair("cluster-agents");
    cluster::start(&lab, &NODES, None);
    lab.wait_until(
        TIMEOUT,
        "a",
        &format!("{QUORATE} && test $(corosync-quorumtool -l | grep -c '1 [ab]') = 2"),
    );
    let device = |node| {
        format!(
            "crm configure primitive st-{node} stonith:fence_dummy params pcmk_host_list={node} status_file=/run/plug-{node}"
        )
    };
    lab.inside(
        "a",
        &format!(
            "printf on >/run/plug-b; crm configure property stonith-action=off && {} && {}",
            device("a"),
            device("b")
        ),
    );
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'st-b.*Started'");
    lab.fault(&["power-cut", "b"]);
    lab.wait_until(TIMEOUT, "a", "grep -q 'INFO fenced' /var/log/cluster");
    assert_eq!(lab.inside("a", "cat /run/plug-b"), "off");
    lab.wait_until(TIMEOUT, "a", QUORATE);
}
