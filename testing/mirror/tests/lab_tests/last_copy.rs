//! The only good disk survives a bad sector, and meta-data follows a disk through several growths.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use mirror::kills::WORKER;

const TIMEOUT: Duration = Duration::from_secs(60);

fn read(block: u32) -> String {
    format!("dd if=/dev/drbd0 of=/dev/null bs=4096 count=1 skip={block} iflag=direct status=none")
}

#[test]
fn a_bad_sector_costs_only_itself_even_after_a_failover() {
    if !can_run("a_bad_sector_costs_only_itself_even_after_a_failover") {
        return;
    }
    let pair = Pair::mirrored(PairOptions::small("badsector"));
    let lab = &pair.lab;
    // The partition starts at 1 MiB, so this is block 2560 of the device.
    lab.fault(&["volume", "drbd0", "error", "--read", "--range", "11M-11268K"]);
    lab.inside("drbd1", "drbdadm invalidate r0");
    lab.wait_until(TIMEOUT, "drbd1", "lockstep status | grep 'sectors 20480-20487; 4.* out of sync in all'");
    lab.wait_until(TIMEOUT, "drbd0", "lockstep status | grep 'sectors 20480-20487 cannot be read'");
    assert_eq!(pair.state("drbd0"), "SyncSource Primary/Secondary UpToDate/Inconsistent");
    lab.inside("drbd0", &format!("! {} && {}", read(2560), read(2561)));
    lab.inside(
        "drbd0",
        "printf kept | dd of=/dev/drbd0 bs=4096 conv=sync,fsync status=none && drbdadm down r0",
    );

    lab.inside("drbd1", "drbdadm down r0 && drbdadm up r0 && ! drbdadm primary r0");
    lab.inside(
        "drbd1",
        "lockstep status >/run/status || true; grep mirror-incomplete /run/status && ! grep -e --force /run/status",
    );
    lab.inside("drbd1", "drbdadm primary --force r0");
    assert_eq!(lab.inside("drbd1", "head -c 4 /dev/drbd0"), "kept");
    lab.inside("drbd1", &format!("! {} && {}", read(2560), read(2561)));

    lab.fault(&["heal", "--all"]);
    lab.inside("drbd0", "drbdadm -- --force create-md r0 && drbdadm up r0");
    lab.wait_until(TIMEOUT, "drbd0", "lockstep status | grep 'the peer could not read sectors 20480-20487'");
    lab.inside("drbd1", "dd if=/dev/zero of=/dev/drbd0 bs=4096 count=1 seek=2560 oflag=direct conv=fsync");
    pair.await_in_sync("drbd1", "Primary/Secondary");
    lab.inside("drbd1", &format!("{} && lockstep status", read(2560)));
}

#[test]
fn a_second_growth_finds_the_current_meta_data_on_both_nodes() {
    if !can_run("a_second_growth_finds_the_current_meta_data_on_both_nodes") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("regrow"));
    let lab = &pair.lab;
    let grow = |mib: u32| {
        for server in SERVERS {
            lab.inside(server, &format!("truncate -s {mib}M /root/disk"));
        }
    };
    grow(16);
    pair.mirror(&quick_resource().replace("/dev/xvdb1", "/root/disk").replace("/dev/xvdf1", "/root/disk"));
    grow(32);
    let bytes = lab.inside("drbd0", "drbdadm -- --assume-clean resize r0 && blockdev --getsize64 /dev/drbd0");
    assert!(bytes.trim().parse::<u64>().unwrap() > 31 << 20, "{bytes}");
    for server in SERVERS {
        lab.wait_until(TIMEOUT, server, &format!("grep ^{} /var/lib/drbd/drbd-minor-0.lkbd", 32 << 20));
        lab.inside(server, &format!("cmp -n 4096 -i {}:0 /root/disk /dev/zero", (16 << 20) - 4096));
    }
    lab.inside("drbd0", "mkfs.ext4 -q /dev/drbd0");
    assert!(lab.expect_status("drbd0", "drbdadm -- --size=20M resize r0", 10).contains("does not fit"));

    lab.inside("drbd0", "drbdadm down r0");
    lab.inside(
        "drbd1",
        "drbdadm primary r0 && printf new | dd of=/dev/drbd0 bs=4096 conv=sync,fsync status=none",
    );
    lab.inside("drbd1", "drbdadm down r0");
    grow(48);
    for server in SERVERS {
        lab.inside(server, "drbdadm up r0");
    }
    pair.await_in_sync("drbd0", "Secondary/Secondary");
    assert_eq!(lab.inside("drbd0", "drbdadm primary r0 && head -c 3 /dev/drbd0"), "new");
}

#[test]
fn a_new_worker_does_not_serve_from_a_disk_that_has_failed() {
    if !can_run("a_new_worker_does_not_serve_from_a_disk_that_has_failed") {
        return;
    }
    let pair = Pair::mirrored(PairOptions::small("stale"));
    let lab = &pair.lab;
    let write = |word: &str| {
        format!("printf {word} | dd of=/dev/drbd0 bs=4096 conv=sync,fsync oflag=direct status=none")
    };
    lab.inside("drbd0", &write("old"));
    lab.fault(&["volume", "drbd0", "error", "--write"]);
    lab.inside("drbd0", &write("new"));
    pair.await_state("drbd0", "Connected", "Primary/Secondary", "Diskless/UpToDate");
    lab.fault(&["heal", "--all"]);
    let read = "dd if=/dev/drbd0 bs=4096 count=1 iflag=direct status=none | head -c 3";
    assert_eq!(lab.inside("drbd0", &format!("kill -9 $({WORKER}) && {read}")), "new");
    lab.inside("drbd0", "drbdadm attach r0 && drbdsetup wait-sync 0");
    assert_eq!(lab.inside("drbd0", &format!("kill -9 $({WORKER}) && {read}")), "new");
    pair.await_in_sync("drbd0", "Primary/Secondary");
}
