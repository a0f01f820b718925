//! When a disk hangs, it is detached and the device continues with the peer's disk.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};

const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=64 oflag=direct status=none";

const WITHOUT_DISK: (&str, &str, &str) = ("Connected", "Primary/Secondary", "Diskless/UpToDate");

/// Ends the injected disk hang on the lab server `drbd0`, attaches the disk again and waits for the resync.
fn reattach(pair: &Pair) {
    pair.lab.fault(&["heal", "--all"]);
    // The hung operations keep the disk open until they complete.
    pair.lab.wait_until(Duration::from_secs(10), "drbd0", "drbdadm attach r0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
}

#[test]
fn a_disk_that_hangs_is_let_go() {
    if !can_run("a_disk_that_hangs_is_let_go") {
        return;
    }
    hang_and_detach(&Pair::mirrored(PairOptions::small("hangs")));
}

#[test]
fn a_disk_that_hangs_is_let_go_without_io_uring() {
    if !can_run("a_disk_that_hangs_is_let_go_without_io_uring") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("threads"));
    pair.configure(&quick_resource());
    for server in SERVERS {
        // The daemon inherits the seccomp filter of the command that starts it.
        let program = env!("CARGO_BIN_EXE_without-io-uring").as_ref();
        pair.lab.server(server).upload(program, "install /dev/stdin /root/without-io-uring");
        pair.lab.inside(server, "/root/without-io-uring drbdadm new-resource r0");
        pair.lab.wait_until(
            Duration::from_secs(5),
            server,
            "grep 'io_uring is not available' /var/log/lockstep/drbd.log",
        );
    }
    pair.mirror(&quick_resource());
    hang_and_detach(&pair);
}

#[test]
fn a_primary_without_data_fails_flushes_and_can_be_demoted() {
    if !can_run("a_primary_without_data_fails_flushes_and_can_be_demoted") {
        return;
    }
    let pair = Pair::mirrored(PairOptions::small("nodata"));
    pair.lab.inside("drbd0", &format!("drbdadm detach r0 && {WRITE} && sync /dev/drbd0"));
    pair.lab.inside("drbd1", "drbdadm disconnect --force r0");
    pair.await_state("drbd0", "WFConnection", "Primary/Unknown", "Diskless/DUnknown");
    pair.lab.inside("drbd0", "! sync /dev/drbd0");
    pair.lab.inside("drbd0", "drbdadm secondary r0");
}

fn hang_and_detach(pair: &Pair) {
    let lab = &pair.lab;
    lab.fault(&["volume", "drbd0", "hang"]);
    lab.inside("drbd0", &format!("(set +e; {WRITE}; echo $? >/run/written) >/run/said 2>&1 & sleep 1"));
    lab.inside("drbd0", "test ! -e /run/written");
    // A normal detach waits for the disk, but does not block a forced one.
    lab.inside("drbd0", "(set +e; drbdadm detach r0; echo $? >/run/detached) >/run/said 2>&1 & sleep 1");
    lab.inside_with_timeout(Duration::from_secs(5), "drbd0", "drbdadm detach --force r0");
    lab.wait_until(Duration::from_secs(5), "drbd0", "grep -qx 0 /run/written && grep -qx 0 /run/detached");
    let (connection, roles, disks) = WITHOUT_DISK;
    pair.await_state("drbd0", connection, roles, disks);
    reattach(pair);

    lab.inside("drbd0", "drbdadm disk-options --disk-timeout=20 r0");
    lab.fault(&["volume", "drbd0", "hang"]);
    lab.inside_with_timeout(Duration::from_secs(10), "drbd0", WRITE);
    pair.await_state("drbd0", connection, roles, disks);
    assert!(pair.log("drbd0").contains("Local backing device failed to meet the disk-timeout"));
    reattach(pair);

    lab.inside("drbd0", "drbdadm secondary r0");
    let [one, other] = pair.down_and_read();
    assert!(one == other, "the disks differ");
}
