//! Tests the DRBD block device as programs see it: its names in both roles, and discards.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use mirror::kills::WORKER;

const DISKS: [(&str, &str); 2] = [("drbd0", "/dev/xvdb1"), ("drbd1", "/dev/xvdf1")];

const MIB: usize = 1 << 20;

/// Checks that /dev/drbd0 has the owner and mode that udev would give it, that all its symlinks lead to it,
/// and that it can be opened only on a Primary.
#[track_caller]
fn check_names(pair: &Pair, is_primary: bool) {
    let names = ["drbd0", "drbd_web", "drbd/by-res/r0/0", "drbd/by-disk/xvdb1"];
    for name in names {
        let found =
            pair.lab.inside("drbd0", &format!("readlink -e /dev/{name} && stat -Lc '%A %U:%G' /dev/{name}"));
        assert_eq!(found, "/dev/drbd0\nbrw-rw---- root:disk\n", "{name}");
        for access in
            [format!("if=/dev/zero of=/dev/{name} conv=fsync"), format!("if=/dev/{name} of=/dev/null")]
        {
            let answer = pair.lab.ssh("drbd0", &format!("dd {access} count=8"));
            assert_eq!(answer.status == 0, is_primary, "dd {access}: {}", answer.stderr);
        }
    }
}

#[test]
fn names_last_from_up_until_down() {
    if !can_run("names_last_from_up_until_down") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("names"));
    let lab = &pair.lab;
    pair.configure_one("drbd0", &quick_resource().replace("/dev/drbd0;", "/dev/drbd_web minor 0;"));
    lab.inside("drbd0", "echo 'global { udev-always-use-vnr; }' > /etc/drbd.d/global_common.conf");
    let output = lab.inside("drbd0", "echo image > /dev/drbd0; drbdadm create-md r0 && drbdadm up r0 2>&1");
    assert!(
        output.contains("/dev/drbd0 is a plain file") && output.contains("/dev/drbd0.stray-1"),
        "{output}"
    );
    assert_eq!(lab.inside("drbd0", "cat /dev/drbd0.stray-1 && rm /dev/drbd0.stray-1"), "image\n");
    let restart = |role: &str| {
        lab.inside("drbd0", &format!("kill -9 $({WORKER})"));
        lab.wait_until(
            Duration::from_secs(20),
            "drbd0",
            &format!("drbdsetup role /dev/drbd_web | grep ^{role}/"),
        );
    };
    check_names(&pair, false);
    restart("Secondary");
    check_names(&pair, false);
    lab.inside("drbd0", "drbdadm primary --force r0");
    check_names(&pair, true);
    restart("Primary");
    check_names(&pair, true);
    lab.inside("drbd0", "drbdadm secondary r0 && drbdadm detach r0");
    check_names(&pair, false);
    assert_eq!(lab.inside("drbd0", "drbdadm down r0 && find /dev -name '*drbd*'"), "");
}

/// The MiB discarded and written on each server's disk, according to the kernel's statistics.
fn traffic(pair: &Pair) -> [(usize, usize); 2] {
    DISKS.map(|(server, disk)| {
        let stat = pair.lab.inside(server, &format!("cat /sys/dev/block/$(mountpoint --devno {disk})/stat"));
        let fields: Vec<usize> = stat.split_whitespace().map(|field| field.parse().unwrap()).collect();
        (fields[13] * 512 / MIB, fields[6] * 512 / MIB)
    })
}

#[test]
fn discards_reach_both_disks_as_discards() {
    if !can_run("discards_reach_both_disks_as_discards") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("discards"));
    let lab = &pair.lab;
    pair.mirror(&quick_resource());
    lab.inside(
        "drbd0",
        "tr '\\0' x </dev/zero | dd of=/dev/drbd0 bs=1M count=48 iflag=fullblock oflag=direct",
    );
    // Requests for zeroes are counted as writes.
    for (command, discarded_mib, written_mib) in
        [("blkdiscard -o 512 -l 32M", 31..=32, 0..=1), ("blkdiscard --zeroout -o 32M -l 8M", 0..=0, 8..=9)]
    {
        let before = traffic(&pair);
        lab.inside("drbd0", &format!("{command} /dev/drbd0"));
        for (before, after) in before.into_iter().zip(traffic(&pair)) {
            let discarded = after.0 - before.0;
            let written = after.1 - before.1;
            let is_right = discarded_mib.contains(&discarded) && written_mib.contains(&written);
            assert!(is_right, "{command}: {discarded} MiB discarded, {written} MiB written");
        }
    }

    // If discards would have to be written as zeroes, none are offered. Zeroing still works.
    lab.inside("drbd0", "drbdadm secondary r0 && drbdadm disk-options --discard-zeroes-if-aligned=no r0");
    let output = lab.expect_status("drbd0", "drbdadm primary r0 && blkdiscard /dev/drbd0", 1);
    assert!(output.contains("not supported"), "{output}");
    lab.inside("drbd0", "blkdiscard --zeroout -o 40M -l 1M /dev/drbd0 && drbdadm secondary r0");

    let mut expected = vec![b'x'; 48 * MIB];
    expected[512..41 * MIB].fill(0);
    for (server, disk) in SERVERS.into_iter().zip(pair.down_and_read()) {
        assert!(disk[..expected.len()] == expected, "{server} has other bytes");
    }
}
