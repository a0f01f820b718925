//! Tests of basic replication: the initial sync, writes, discards and role changes.

use anyhow::{Context, ensure};

use super::handlers;
use super::setup::{MIXED, connected, in_sync, seat_of};
use super::testbed::{Implementation, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// A shell command that creates ext4 with three random files on the device, and prints their digests.
const MAKE_FILES: &str = "set -e; mkfs.ext4 -q /dev/drbd0; mkdir -p /run/m; mount /dev/drbd0 /run/m\n\
     for i in 1 2 3; do head -c 40000 /dev/urandom >/run/m/f$i; done\n\
     cd /run/m; sha256sum f*; cd /; umount /run/m";

/// A shell command that mounts the device and prints the digests of its files.
const CHECK_FILES: &str =
    "set -e; mkdir -p /run/m; mount /dev/drbd0 /run/m; cd /run/m; sha256sum f*; cd /; umount /run/m";

/// A shell command that writes to the DRBD device in several patterns: single blocks, large writes, single
/// sectors, a deep queue, and writes followed by fsync.
pub const MIXED_WRITES: &str = "set -e\n\
     for i in 1 2 3 4; do dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=$((i*10)) oflag=direct 2>/dev/null; done\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=512k count=2 seek=8 oflag=direct iflag=fullblock 2>/dev/null\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=512 count=3 seek=777 oflag=direct 2>/dev/null\n\
     fio --name=q --filename=/dev/drbd0 --rw=randwrite --bs=4k --ioengine=libaio --iodepth=16 --direct=1 \
     --number_ios=400 --size=8m --offset=16m --randseed=7 >/dev/null\n\
     fio --name=s --filename=/dev/drbd0 --rw=write --bs=4k --ioengine=sync --direct=1 --fsync=1 --number_ios=32 \
     --size=8m --offset=32m >/dev/null\n\
     sync";

/// Runs the initial sync from `source`, creates a file system there, and compares the disks.
pub fn first_sync(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    source: Host,
) -> anyhow::Result<()> {
    let mut nodes = connected(table, implementations, &ResourceConfig::TUTORIAL)?;
    nodes[source as usize].run("drbdadm -- --overwrite-data-of-peer primary all")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    nodes[source as usize].run(MAKE_FILES)?;
    nodes[source as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that files created on either node can be read on the other.
pub fn role_swap(table: &mut Testbed, implementations: [Implementation; 2]) -> anyhow::Result<()> {
    let [mut first, mut second] = in_sync(table, implementations, &ResourceConfig::TUTORIAL, Host::First)?;
    let made = first.run(MAKE_FILES)?;
    first.run("drbdadm secondary r0")?;
    second.run("drbdadm primary r0")?;
    let found = second.run(CHECK_FILES)?;
    ensure!(made == found, "made on drbd0\n{made}and found on drbd1\n{found}");
    let made = second.run(MAKE_FILES)?;
    second.run("drbdadm secondary r0")?;
    first.run("drbdadm primary r0")?;
    let found = first.run(CHECK_FILES)?;
    ensure!(made == found, "made on drbd1\n{made}and found on drbd0\n{found}");
    first.run("drbdadm secondary r0")?;
    table.finish([first, second])
}

/// Runs a mix of small and large writes on the node that runs the implementation `primary`, and compares the
/// disks.
pub fn writes(table: &mut Testbed, primary: Implementation, config: &ResourceConfig) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, config, seat)?;
    let writer = &mut nodes[seat as usize];
    writer.run(MIXED_WRITES)?;
    writer.run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that discarded and zeroed ranges are replicated and read as zeroes.
pub fn discards(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat)?;
    let writer = &mut nodes[seat as usize];
    writer.run(
        "set -e; dd if=/dev/urandom of=/dev/drbd0 bs=1M count=24 oflag=direct 2>/dev/null\n\
         blkdiscard -o 65536 -l 1048576 /dev/drbd0; blkdiscard -z -o 1310720 -l 65536 /dev/drbd0\n\
         blkdiscard -o 4194304 -l 16777216 /dev/drbd0; sync\n\
         cmp -n 1048576 -i 65536:0 /dev/drbd0 /dev/zero",
    )?;
    writer.run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Lets two Primaries write, first concurrently to separate ranges and then alternately to the same sectors.
pub fn two_primaries(table: &mut Testbed) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "allow-two-primaries;", ..ResourceConfig::TUTORIAL };
    let [mut first, mut second] = in_sync(table, MIXED, &config, Host::First)?;
    second.run("drbdadm primary r0")?;
    first.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
    let half = |offset: &str| {
        format!(
            "fio --name=h --filename=/dev/drbd0 --rw=randwrite --bs=4k --ioengine=libaio --iodepth=8 --direct=1 \
             --number_ios=500 --size=16m --offset={offset} --randrepeat=0 >/dev/null"
        )
    };
    let ours = half("32m");
    let kernels = half("8m");
    let [theirs, our_own] = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| first.run(&kernels));
        let our_own = second.run(&ours);
        [theirs.join().unwrap_or_else(|_| anyhow::bail!("the kernel's writer panicked")), our_own]
    });
    theirs?;
    our_own?;
    for round in 0..8 {
        for side in [&mut first, &mut second] {
            side.run(&format!(
                "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=2 seek={round} oflag=direct 2>/dev/null"
            ))?;
        }
    }
    let digests = [first.device_digest()?, second.device_digest()?];
    ensure!(digests[0] == digests[1], "the two Primaries read differently");
    for side in [&mut first, &mut second] {
        side.run("drbdadm secondary r0")?;
    }
    table.finish([first, second])
}

/// Checks that `become-primary-on both` promotes both nodes through the boot script's drbdadm call.
pub fn become_primary_on_both(table: &mut Testbed) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "allow-two-primaries;", ..ResourceConfig::TUTORIAL };
    let mut nodes = in_sync(table, MIXED, &config, Host::First)?;
    nodes[0].run("drbdadm secondary r0")?;
    for side in &mut nodes {
        side.run(
            "sed -i '2i\\  startup { become-primary-on both; }' /etc/drbd.d/r0.res; drbdadm sh-b-pri all",
        )?;
    }
    for side in &mut nodes {
        side.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
    }
    for side in &mut nodes {
        side.run("drbdadm secondary r0")?;
    }
    table.finish(nodes)
}

/// A sync target cannot be promoted until its handler has ended, which takes longer than the boot script's retries.
pub fn become_primary_after_a_slow_handler(table: &mut Testbed) -> anyhow::Result<()> {
    let config = ResourceConfig { net: "allow-two-primaries;", ..ResourceConfig::TUTORIAL };
    let mut nodes = in_sync(table, MIXED, &config, Host::First)?;
    handlers::add(&mut nodes[1], &[("before-resync-target", "sleep 10")])?;
    nodes[1].run("sed -i '2i\\  startup { become-primary-on both; }' /etc/drbd.d/r0.res; drbdadm down r0")?;
    nodes[0].run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 oflag=direct 2>/dev/null")?;
    nodes[1].run("drbdadm up r0 && drbdadm wait-connect r0 && drbdadm sh-b-pri all")?;
    for side in &mut nodes {
        side.await_state("Connected Primary/Primary UpToDate/UpToDate")?;
    }
    for side in &mut nodes {
        side.run("drbdadm secondary r0")?;
    }
    table.finish(nodes)
}

/// Checks that a diskless Primary reads and writes through its peer, and resyncs when its disk is attached
/// again.
pub fn diskless_primary(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat)?;
    let node = &mut nodes[seat as usize];
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 oflag=direct 2>/dev/null")?;
    let before = node.device_digest()?;
    node.run("drbdadm detach r0")?;
    node.await_state("Connected Primary/Secondary Diskless/UpToDate")?;
    ensure!(node.device_digest()? == before, "it reads other bytes through its peer");
    node.run(
        "set -e; head -c 1048576 /dev/urandom >/run/piece\n\
         dd if=/run/piece of=/dev/drbd0 bs=64k seek=100 oflag=direct 2>/dev/null\n\
         dd if=/dev/drbd0 bs=64k skip=100 count=16 iflag=direct 2>/dev/null | cmp - /run/piece",
    )?;
    node.run("drbdadm attach r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    let node = &mut nodes[seat as usize];
    node.run("dd if=/dev/drbd0 bs=64k skip=100 count=16 iflag=direct 2>/dev/null | cmp - /run/piece")
        .context("after the disk was attached again")?;
    node.run("drbdadm secondary r0")?;
    table.finish(nodes)
}
