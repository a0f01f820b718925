//! Commands and peers that DRBD must refuse, and faults that it must survive.

use std::time::{Duration, Instant};

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};

/// Exit codes of drbdsetup, which drbdadm passes on.
mod code {
    pub const STATE_CHANGE_FAILED: i32 = 11;
    pub const NO_UP_TO_DATE_DISK: i32 = 17;
}

/// Returns a pair in sync whose backing devices are the regular files /root/disk.
fn on_files(test: &'static str) -> Pair {
    let pair = Pair::bare(PairOptions::small(test));
    for server in SERVERS {
        pair.lab.inside(server, "truncate -s 32M /root/disk");
    }
    pair.mirror(&quick_resource().replace("/dev/xvdb1", "/root/disk").replace("/dev/xvdf1", "/root/disk"));
    pair
}

/// A node that has refused its peer has no connection to end.
const RECONNECT: &str = "drbdadm disconnect r0 || true; drbdadm connect r0";

#[test]
fn another_secret_is_no_peer() {
    if !can_run("another_secret_is_no_peer") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("secret"));
    let lab = &pair.lab;
    pair.configure_one("drbd0", &quick_resource());
    pair.configure_one("drbd1", &quick_resource().replace("dupersupersecret", "duperpublicsecret"));
    for server in SERVERS {
        lab.inside(server, "drbdadm create-md r0 && drbdadm up r0");
    }
    // The first node to see the wrong response goes StandAlone; the other keeps waiting for a peer.
    let left = |server: &str| pair.state(server).starts_with("StandAlone");
    let end = Instant::now() + Duration::from_secs(20);
    while !SERVERS.into_iter().any(left) {
        assert!(Instant::now() < end, "neither node is StandAlone");
        std::thread::sleep(Duration::from_millis(30));
    }
    for server in SERVERS {
        let log = pair.log(server);
        assert!(
            !log.contains("WFReportParams"),
            "{server} completed the handshake with an unauthenticated peer"
        );
        let why = "Authentication of peer failed: the peer's response is wrong: its shared-secret differs";
        assert!(!left(server) || log.contains(why), "the log of {server} does not say {why:?}");
    }
    // With matching secrets, the nodes connect.
    pair.configure(&quick_resource());
    lab.inside("drbd1", RECONNECT);
    lab.inside("drbd0", RECONNECT);
    pair.await_state("drbd0", "Connected", "Secondary/Secondary", "Inconsistent/Inconsistent");
}

#[test]
fn what_cannot_be_is_refused_and_changes_nothing() {
    if !can_run("what_cannot_be_is_refused_and_changes_nothing") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("refused"));
    let lab = &pair.lab;
    pair.configure(&quick_resource());
    lab.expect_status("drbd0", "drbdadm primary r0", 10);
    // No meta-data yet.
    let output = lab.expect_status("drbd0", "drbdadm up r0", 1);
    assert!(output.contains("No valid meta data found"), "{output}");
    lab.inside("drbd0", "drbdadm down r0; drbdadm create-md r0 && drbdadm up r0");
    // Inconsistent, and no peer.
    let output = lab.expect_status("drbd0", "drbdadm primary r0", code::NO_UP_TO_DATE_DISK);
    assert!(output.contains("Need access to UpToDate data"), "{output}");
    lab.inside("drbd0", "test ! -e /dev/drbd0 -o \"$(blockdev --getsize64 /dev/drbd0 2>/dev/null)\" = ''");

    // `up` is idempotent.
    lab.inside("drbd1", "drbdadm create-md r0 && drbdadm up r0");
    pair.await_state("drbd0", "Connected", "Secondary/Secondary", "Inconsistent/Inconsistent");
    let before = pair.log("drbd0").lines().count();
    lab.ssh("drbd0", "drbdadm up r0");
    assert_eq!(pair.state("drbd0"), "Connected Secondary/Secondary Inconsistent/Inconsistent");
    assert_eq!(pair.log("drbd0").lines().count(), before, "up of what is up did something");

    // One Primary at a time.
    lab.inside("drbd0", "drbdadm primary --force r0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    let output = lab.expect_status("drbd1", "drbdadm primary r0", code::STATE_CHANGE_FAILED);
    assert!(output.contains("(-1) Multiple primaries not allowed by config"), "{output}");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    // The backing device is claimed exclusively.
    assert_ne!(
        lab.ssh("drbd0", "drbdadm create-md --force r0").status,
        0,
        "create-md under a running device"
    );
    assert_ne!(lab.ssh("drbd0", "mount /dev/xvdb1 /mnt").status, 0, "the lower disk can be mounted");
    assert_ne!(
        lab.ssh("drbd1", "dd if=/dev/drbd0 of=/dev/null count=1").status,
        0,
        "a Secondary can be read"
    );
}

#[test]
fn disks_that_are_too_small() {
    if !can_run("disks_that_are_too_small") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("size"));
    let lab = &pair.lab;
    // Too small for any meta-data.
    lab.inside("drbd1", "printf 'n\\np\\n2\\n\\n+64K\\nw\\n' | fdisk /dev/xvdf");
    lab.wait_until(Duration::from_secs(1), "drbd1", "test -b /dev/xvdf2");
    pair.configure(&quick_resource().replace("/dev/xvdf1", "/dev/xvdf2"));
    let output = lab.expect_status("drbd1", "drbdadm create-md r0", 10);
    assert!(output.contains("at least 69632 are needed"), "{output}");
    // Large enough for meta-data, but smaller than the Primary's device.
    lab.inside("drbd1", "printf 'n\\np\\n3\\n\\n+48M\\nw\\n' | fdisk /dev/xvdf");
    lab.wait_until(Duration::from_secs(1), "drbd1", "test -b /dev/xvdf3");
    pair.configure(&quick_resource().replace("/dev/xvdf1", "/dev/xvdf3"));
    lab.inside("drbd0", "drbdadm create-md r0 && drbdadm up r0 && drbdadm primary --force r0");
    let size = lab.inside("drbd0", "blockdev --getsize64 /dev/drbd0");
    lab.inside("drbd0", "mkfs.ext4 -q /dev/drbd0 && mount /dev/drbd0 /mnt");
    lab.inside("drbd1", "drbdadm create-md r0 && drbdadm up r0");
    pair.await_any("drbd0", "StandAlone", |found| found.starts_with("StandAlone"));
    assert!(pair.log("drbd0").contains("too small"), "the log does not say why");
    assert_eq!(lab.inside("drbd0", "blockdev --getsize64 /dev/drbd0"), size);
    lab.inside("drbd0", "dd if=/dev/zero of=/mnt/file bs=1M count=4 conv=fsync status=none");
}

#[test]
fn a_pulled_cable_is_noticed_and_healed() {
    if !can_run("a_pulled_cable_is_noticed_and_healed") {
        return;
    }
    let pair = Pair::mirrored(PairOptions::small("cable"));
    let lab = &pair.lab;
    let write = "dd if=/dev/urandom of=/dev/drbd0 bs=64k count=8 oflag=direct conv=notrunc status=none";
    for server in ["drbd1", "drbd0"] {
        lab.fault(&["link-down", server]);
        let begun = Instant::now();
        // The write blocks until the peer is declared dead, then completes.
        lab.inside("drbd0", &format!("timeout 20 {write}"));
        // ping-int 1 s and ping-timeout 0.5 s, or timeout 2 s; twice that on a busy machine.
        assert!(begun.elapsed() < Duration::from_secs(5), "noticed after {:?}", begun.elapsed());
        assert!(
            pair.log("drbd0").contains("-> NetworkFailure )") || pair.log("drbd0").contains("-> Timeout )")
        );
        assert!(
            pair.state("drbd0").ends_with("Primary/Unknown UpToDate/DUnknown"),
            "{}",
            pair.state("drbd0")
        );
        lab.inside("drbd0", write);
        lab.fault(&["link-up", server]);
        pair.await_in_sync("drbd0", "Primary/Secondary");
        let synced = pair.log("drbd0");
        let synced = synced.lines().rfind(|line| line.contains("will sync")).expect("a resync");
        assert!(synced.contains("will sync 512 KB"), "{synced}");
    }
    lab.inside("drbd0", "drbdadm secondary r0");
    let disks = pair.down_and_read();
    assert!(disks[0] == disks[1], "the disks differ");
}

#[test]
fn an_attach_that_finds_a_split_brain_fails() {
    if !can_run("an_attach_that_finds_a_split_brain_fails") {
        return;
    }
    let pair = on_files("attach");
    let lab = &pair.lab;
    lab.inside(
        "drbd1",
        "drbdadm disconnect r0 && drbdadm primary r0 && drbdadm secondary r0 && drbdadm detach r0",
    );
    lab.inside("drbd0", RECONNECT);
    lab.inside("drbd1", "drbdadm connect r0");
    pair.await_state("drbd1", "Connected", "Secondary/Primary", "Diskless/UpToDate");
    let output = lab.expect_status("drbd1", "drbdadm attach r0", 10);
    assert!(output.contains("split brain") && output.contains("--discard-my-data"), "{output}");
    assert_eq!(pair.state("drbd1"), "Connected Secondary/Primary Diskless/UpToDate");
    lab.expect_status("drbd1", "drbdsetup wait-sync 0", code::STATE_CHANGE_FAILED);
    lab.inside("drbd1", "drbdadm disconnect r0 && drbdadm attach r0 && drbdadm connect --discard-my-data r0");
    lab.inside("drbd1", "drbdsetup wait-sync 0");
}

#[test]
fn a_file_that_backs_a_mirror_is_not_written_past_it() {
    if !can_run("a_file_that_backs_a_mirror_is_not_written_past_it") {
        return;
    }
    const MKFS: &str = "mkfs.gfs2 -O -p lock_nolock -J 8";
    let pair = on_files("file");
    let lab = &pair.lab;
    lab.inside("drbd0", &format!("{MKFS} /dev/drbd0"));
    let before = lab.inside("drbd1", "cksum /root/disk");
    for tool in ["fsck.gfs2 -y", MKFS, "tunegfs2 -L other:name"] {
        let output = lab.ssh("drbd1", &format!("{tool} /root/disk"));
        assert!(output.status != 0 && output.stderr.contains("in use by DRBD"), "{tool}: {output:?}");
    }
    lab.expect_status("drbd1", "drbdmeta --force 5 v08 /root/disk internal create-md", 20);
    assert_eq!(lab.inside("drbd1", "tunegfs2 -l /root/disk >/dev/null && cksum /root/disk"), before);
    lab.inside("drbd1", "drbdadm down r0 && fsck.gfs2 -n /root/disk");
}
