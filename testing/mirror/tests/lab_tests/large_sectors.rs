//! Tests backing devices with logical sectors of 4096 bytes.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};
use mirror::kills::WORKER;

/// Gives each server /dev/disk0 with the given sector size, and syncs a device that ends within a sector.
fn mirrored(test: &'static str, sector_bytes: [u32; 2]) -> Pair {
    let pair = Pair::bare(PairOptions::small(test));
    for ((server, disk), bytes) in SERVERS.into_iter().zip(["/dev/xvdb1", "/dev/xvdf1"]).zip(sector_bytes) {
        // The detach takes effect at the last close, so the loop device ends with its server.
        let script = format!(
            "device=$(losetup --find --show --sector-size {bytes} {disk}) && ln -s $device /dev/disk0 && exec 3< $device &&
            {{ setsid sleep infinity > /dev/null 2>&1 & losetup --detach $device; }}"
        );
        pair.lab.inside(server, &script);
    }
    let resource = quick_resource().replace("/dev/xvdb1", "/dev/disk0").replace("/dev/xvdf1", "/dev/disk0");
    pair.mirror(
        &resource
            .replace("disk {", "disk { size 40001K;")
            .replace("ping-timeout 5;", "verify-alg crc32c; ping-timeout 50;"),
    );
    pair
}

fn check(pair: &Pair) {
    let run = |script: &str| pair.lab.inside("drbd0", script);
    assert_eq!(run("blockdev --getss /dev/drbd0"), "4096\n");
    run("mkfs.gfs2 -O -J 8 -p lock_nolock /dev/drbd0 && mount -t gfs2 /dev/drbd0 /mnt");
    run("seq 100000 > /mnt/file && umount /mnt");

    run("drbdadm disconnect r0 && dd if=/dev/zero of=/dev/drbd0 bs=4k count=1 oflag=direct");
    // The next worker reads the activity log and the bitmap.
    run(&format!("kill -9 $({WORKER})"));
    pair.await_state("drbd0", "StandAlone", "Primary/Unknown", "UpToDate/DUnknown");
    run("drbdadm connect r0");
    pair.lab.inside("drbd1", "drbdadm adjust r0");
    pair.await_in_sync("drbd0", "Primary/Secondary");
    run("drbdadm verify --start=38M r0");
    pair.lab.wait_until(
        Duration::from_secs(45),
        "drbd0",
        "grep 'Online verify  *done' /var/log/lockstep/drbd.log",
    );
    run("lockstep proc drbd | grep ' oos:0' && drbdadm secondary r0");
    pair.await_in_sync("drbd1", "Secondary/Secondary");
    pair.lab.inside(
        "drbd1",
        "drbdadm primary r0 && mount -t gfs2 /dev/drbd0 /mnt && seq 100000 | cmp - /mnt/file",
    );
}

#[test]
fn both_disks_have_large_sectors() {
    if can_run("both_disks_have_large_sectors") {
        check(&mirrored("4k-both", [4096, 4096]));
    }
}

#[test]
fn only_the_peers_disk_has_large_sectors() {
    if can_run("only_the_peers_disk_has_large_sectors") {
        check(&mirrored("4k-peer", [512, 4096]));
    }
}
