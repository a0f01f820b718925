//! DRBD in a cluster: when two nodes are partitioned, exactly one keeps writing.

use std::time::{Duration, Instant};

use fixtures::can_run;
use fixtures::cluster::{self, TOKEN_MS, Witness};
use fixtures::pair::{NODES, Pair, PairOptions, SERVERS, quick_resource};

/// The drbd.conf text that enables fencing through the cluster. It follows drbd.conf(5), and is the same for
/// the kernel's DRBD.
const FENCING: &str = "  handlers { fence-peer \"/usr/local/bin/lockstep cluster fence-peer\"; }\n  disk { fencing resource-and-stonith; ";

const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 oflag=direct status=none";

/// Time allowed for writes to resume after the test partitions the network. DRBD detects a lost peer within
/// two seconds, and the cluster manager sooner.
const FAILOVER_MAX: Duration = Duration::from_secs(6);

#[test]
fn of_two_that_lose_each_other_one_writes() {
    if !can_run("of_two_that_lose_each_other_one_writes") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("cluster"));
    let lab = &pair.lab;
    lab.boot("w", &["drbd0"]);
    cluster::start(lab, &NODES, Some(&Witness { server: "w", address: "172.16.16.2" }));
    pair.mirror(&quick_resource().replacen("  disk { ", FENCING, 1));

    lab.fault(&["power-cut", "drbd1"]);
    let cut = Instant::now();
    lab.inside_with_timeout(FAILOVER_MAX, "drbd0", &format!("sleep 2; {WRITE}"));
    println!("writes {:.1} s after the cut", cut.elapsed().as_secs_f64());
    lab.fault(&["power-on", "drbd1"]);
    cluster::daemon(lab, "drbd1", "cluster daemon");
    lab.inside("drbd1", "drbdadm up r0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    for server in SERVERS {
        lab.wait_until(
            Duration::from_secs(20),
            server,
            "corosync-quorumtool -s && corosync-quorumtool -l | grep -q drbd1",
        );
    }

    lab.fault(&["partition", "drbd0", "drbd1"]);
    std::thread::sleep(Duration::from_millis(6 * TOKEN_MS));
    let is_quorate = |server| lab.ssh(server, "corosync-quorumtool -s").status == 0;
    assert_ne!(is_quorate("drbd0"), is_quorate("drbd1"));
    let promotes = |server| lab.ssh(server, "timeout 5 drbdadm primary r0").status == 0;
    let writes = |server| lab.ssh(server, &format!("timeout -s KILL 5 {WRITE}")).status == 0;
    if is_quorate("drbd0") {
        assert!(writes("drbd0"), "the Primary has a majority");
        assert!(!promotes("drbd1"), "a second Primary");
    } else {
        assert!(promotes("drbd1") && writes("drbd1"), "drbd1 has a majority");
        assert!(!writes("drbd0"), "the old Primary writes");
    }
}
