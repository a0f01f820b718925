//! The DRBD daemon survives crashes, upgrades and memory pressure from its own device's dirty pages.

use std::time::Duration;

use fastrand::Rng;
use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS};
use mirror::kills::{self, Death};
use mirror::random::seed;

#[test]
fn the_daemon_dies_under_a_mounted_ext4() {
    if !can_run("the_daemon_dies_under_a_mounted_ext4") {
        return;
    }
    let deaths = [
        ("drbd0", Death::Kill),
        ("drbd0", Death::Kill),
        ("drbd1", Death::Kill),
        ("drbd0", Death::Upgrade),
        ("drbd0", Death::Kill),
        ("drbd1", Death::Upgrade),
    ];
    let mut random = Rng::with_seed(seed("the_daemon_dies_under_a_mounted_ext4"));
    kills::run("dies", &deaths, &mut random);
}

/// The lab servers' memory limit. It is small, so that the test can quickly dirty twice as much page cache.
const MEMORY_MIB: u64 = 128;

/// Timeout for the test's large write. It is needed because a deadlocked daemon would block every sync on the
/// machine until the lab is removed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(150);

#[test]
fn twice_the_memory_dirty() {
    if !can_run("twice_the_memory_dirty") {
        return;
    }
    let options = PairOptions { partition_mib: 384, ..PairOptions::small("dirty") };
    let pair = Pair::mirrored(options);
    let lab = &pair.lab;
    lab.inside("drbd0", "mkfs.ext4 -q /dev/drbd0 && mkdir -p /drbd && mount /dev/drbd0 /drbd");
    if let Err(why) = lab.limit_memory(MEMORY_MIB) {
        eprintln!("skip twice_the_memory_dirty: {why}");
        return;
    }
    // The data can be regenerated from its position, so no copy needs to be kept in memory.
    let stream = format!("seq -f '%015.0f' {} {}", 1, 2 * MEMORY_MIB * (1 << 20) / 16);
    let write = format!("{stream} | dd of=/drbd/big bs=1M iflag=fullblock conv=fsync status=none");
    lab.inside_with_timeout(WRITE_TIMEOUT, "drbd0", &write);
    lab.inside("drbd0", &format!("{stream} | cmp - /drbd/big"));
    pair.await_in_sync("drbd0", "Primary/Secondary");
    for server in SERVERS {
        assert!(!pair.log(server).contains("taking over"), "the worker of {server} was killed");
    }
    lab.inside("drbd0", "umount /drbd && drbdadm secondary r0");
    lab.inside("drbd1", "drbdadm primary r0 && mkdir -p /drbd && mount -o ro /dev/drbd0 /drbd");
    lab.inside("drbd1", &format!("{stream} | cmp - /drbd/big"));
}
