//! Workers die and are upgraded under two primaries that both write.

use std::time::{Duration, Instant};

use checked_writer::contents::{BLOCK_BYTES, version_of_block};
use fixtures::cluster::{self, Witness};
use fixtures::pair::{NODES, Pair, PairOptions, SERVERS, quick_resource};
use fixtures::writer::{self, Records};
use fixtures::{Server, can_run};
use mirror::kills::WORKER;

const FENCING: &str = "  handlers { fence-peer \"/usr/local/bin/lockstep cluster fence-peer\"; }\n  \
                       disk { fencing resource-and-stonith; ";

/// How long the test waits for writes to resume after a DRBD worker dies. It is less than the 30 s after
/// which a peer would be fenced.
const RECOVERY_MAX: Duration = Duration::from_secs(25);

/// Number of blocks in the part of the DRBD device that each server writes to. The two parts do not overlap.
const BLOCKS_PER_SERVER: usize = 8000;

/// The servers, each with the first block of its part and the records that it writes there.
fn writers(pair: &Pair) -> [(Server<'_>, usize, Records); 2] {
    std::array::from_fn(|part| {
        let first = part * BLOCKS_PER_SERVER;
        (pair.lab.server(SERVERS[part]), first, Records::on_device("/dev/drbd0", first, BLOCKS_PER_SERVER))
    })
}

/// Promotes both DRBD nodes, and starts a writer on each.
fn start_writers(pair: &Pair, resource: &str) {
    pair.mirror(&resource.replace("cram-hmac-alg", "allow-two-primaries; cram-hmac-alg"));
    pair.lab.inside("drbd1", "drbdadm primary r0");
    for (server, _, records) in writers(pair) {
        writer::install(server);
        records.start(server);
    }
    await_writes(pair);
}

#[track_caller]
fn await_writes(pair: &Pair) {
    for (server, _, records) in writers(pair) {
        let began = Instant::now();
        records.progress(server);
        assert!(began.elapsed() < RECOVERY_MAX, "the writes on {} resumed late", server.name());
    }
    for server in SERVERS {
        pair.await_in_sync(server, "Primary/Primary");
    }
}

fn kill(pair: &Pair, servers: &[&str]) {
    std::thread::scope(|scope| {
        for server in servers {
            scope.spawn(|| pair.lab.inside(server, &format!("kill -9 $({WORKER})")));
        }
    });
}

/// Checks that no write failed and that both disks contain every acknowledged block.
fn check_disks(pair: &Pair) {
    let mut synced_blocks = Vec::new();
    for (server, first, records) in writers(pair) {
        records.stop(server);
        synced_blocks.extend((first..).zip(1..=records.reports(&[server]).last_synced()));
    }
    for server in SERVERS {
        let log = pair.log(server);
        assert!(!log.contains("Split-Brain") && !log.contains("helper broken"), "{log}");
        pair.lab.inside(server, "drbdadm secondary r0");
    }
    let [one, other] = pair.down_and_read();
    assert!(one == other, "the disks differ");
    for (block, record) in synced_blocks {
        let found = version_of_block(&one[block * BLOCK_BYTES..][..BLOCK_BYTES], block as u64);
        assert_eq!(found, Some(record), "block {block} is lost");
    }
}

#[test]
fn workers_die_under_two_primaries_that_fence() {
    if !can_run("workers_die_under_two_primaries_that_fence") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("dual-fenced"));
    let lab = &pair.lab;
    lab.boot("w", &["drbd0"]);
    cluster::start(lab, &NODES, Some(&Witness { server: "w", address: "172.16.16.2" }));
    start_writers(&pair, &quick_resource().replacen("  disk { ", FENCING, 1));
    for servers in [&SERVERS[..1], &SERVERS[1..], &SERVERS] {
        kill(&pair, servers);
        await_writes(&pair);
    }

    // While the peer's worker is stopped, a new worker cannot complete its takeover. It must still answer
    // status requests, and may itself be killed.
    lab.inside("drbd1", &format!("kill -STOP $({WORKER})"));
    kill(&pair, &["drbd0"]);
    lab.wait_until(
        RECOVERY_MAX,
        "drbd0",
        "lockstep status --json | grep -q 'needs the peer to become Primary again'",
    );
    lab.expect_status("drbd0", "OCF_RESKEY_drbd_resource=r0 lockstep ocf drbd monitor", 8);
    lab.inside("drbd0", "drbdsetup sh-status r0 | grep -x _role=Primary");
    kill(&pair, &["drbd0"]);
    lab.inside("drbd1", &format!("kill -CONT $({WORKER})"));
    await_writes(&pair);

    for server in SERVERS {
        lab.wait_until(RECOVERY_MAX, server, "! pgrep -f '[c]luster fence-peer'");
    }
    check_disks(&pair);
}

#[test]
fn a_new_worker_splits_no_brain_without_fencing() {
    if !can_run("a_new_worker_splits_no_brain_without_fencing") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("dual"));
    start_writers(&pair, &quick_resource());
    for server in SERVERS {
        kill(&pair, &[server]);
        await_writes(&pair);
    }
    check_disks(&pair);
}

/// The handler reports a fenced peer at once, as crm-fence-peer.sh does when it has banned that node.
#[test]
fn a_restart_fences_nobody() {
    if !can_run("a_restart_fences_nobody") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("spared"));
    let lab = &pair.lab;
    let fencing =
        "  handlers { fence-peer \"touch /run/fenced; exit 4\"; }\n  disk { fencing resource-and-stonith; ";
    start_writers(&pair, &quick_resource().replacen("  disk { ", fencing, 1));
    for policy in ["resource-and-stonith", "resource-only", "dont-care"] {
        for server in SERVERS {
            lab.inside(server, &format!("drbdadm disk-options --fencing={policy} r0"));
        }
        kill(&pair, &["drbd0"]);
        await_writes(&pair);
        for servers in [&SERVERS[1..], &SERVERS] {
            std::thread::scope(|scope| {
                for server in servers {
                    scope.spawn(|| lab.inside(server, "lockstep drbd upgrade"));
                }
            });
            await_writes(&pair);
        }
    }
    for server in SERVERS {
        lab.inside(server, "test ! -e /run/fenced");
    }
    check_disks(&pair);
}

#[test]
fn a_device_that_cannot_be_served_again_fails() {
    if !can_run("a_device_that_cannot_be_served_again_fails") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("unserved"));
    let lab = &pair.lab;
    pair.mirror(&quick_resource().replace("cram-hmac-alg", "allow-two-primaries; cram-hmac-alg"));
    lab.inside("drbd0", "sleep 600 </dev/drbd0 >/dev/null 2>&1 & echo $! > /run/user");
    lab.inside("drbd1", &format!("kill -STOP $({WORKER})"));
    kill(&pair, &["drbd0"]);
    let write = "dd if=/dev/zero of=/dev/drbd0 bs=4k count=1 oflag=direct";
    lab.inside("drbd0", &format!("(set +e; {write}; echo $? > /run/written) >/dev/null 2>&1 &"));
    // Send the cluster's pre-demote notification. Without it, the device would fail after a minute.
    let notify = "OCF_RESKEY_drbd_resource=r0 OCF_RESKEY_CRM_meta_notify_type=pre \
                  OCF_RESKEY_CRM_meta_notify_operation=demote OCF_RESKEY_CRM_meta_notify_demote_uname=drbd0";
    lab.wait_until(
        RECOVERY_MAX,
        "drbd0",
        "lockstep status --json | grep -q 'needs the peer to become Primary again'",
    );
    lab.inside("drbd0", &format!("{notify} lockstep ocf drbd notify"));
    lab.wait_until(RECOVERY_MAX, "drbd0", "grep -qx 1 /run/written");
    lab.inside("drbd0", "lockstep status --json | grep -q 'fails all I/O'");

    // The device's old user must not continue as if nothing had happened.
    lab.inside("drbd1", &format!("kill -CONT $({WORKER})"));
    pair.await_in_sync("drbd0", "Secondary/Secondary");
    let output = lab.expect_status("drbd0", "drbdadm primary r0", 11);
    assert!(output.contains("Device is held open by someone"), "{output}");
    lab.expect_status("drbd0", write, 1);
    lab.inside("drbd0", "kill $(cat /run/user)");
    lab.wait_until(RECOVERY_MAX, "drbd0", "drbdadm primary r0");
    lab.inside("drbd0", &format!("{write} && lockstep status"));
}
