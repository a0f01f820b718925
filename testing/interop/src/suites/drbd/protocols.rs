//! Tests of older protocol versions, which Lockstep is limited to and the kernel accepts.

use anyhow::ensure;

use super::reconnect::announced_kib;
use super::replication::MIXED_WRITES;
use super::setup::{MIXED, in_sync, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The shell command with which the test's Primary writes one contiguous range and some scattered blocks
/// while its peer is disconnected.
const ALONE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=64k count=15 seek=100 oflag=direct 2>/dev/null\n\
     for k in $(seq 1 2 32); do dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=$((9000 + k)) oflag=direct 2>/dev/null; done";

/// The amount of data that the test writes while the Secondary is disconnected.
const ALONE_KIB: u64 = 1024;

/// A shell command that sends /dev/drbd0 writes larger than a packet of the older protocol versions can
/// carry, and then zeroes a range with `blkdiscard -z`.
const LARGE_CHANGES: &str = "set -e\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 seek=40 oflag=direct 2>/dev/null\n\
     blkdiscard -z -o 44040192 -l 1048576 /dev/drbd0; sync";

/// Runs the initial sync, writes, reconnects in both directions and a split brain with protocol `version`.
/// `source` is the first Primary.
pub fn full_cycle(table: &mut Testbed, version: u32, source: Implementation) -> anyhow::Result<()> {
    let config = ResourceConfig { protocol_max: Some(version), ..ResourceConfig::TUTORIAL };
    let seat = seat_of(source);
    let mut nodes = in_sync(table, MIXED, &config, seat)?;
    let log = nodes[Host::First as usize].run("dmesg")?;
    let agreed = log.lines().rev().find(|line| line.contains("Agreed network protocol version"));
    let expected = format!("Agreed network protocol version {version}");
    // In newer versions the kernel's log line continues with the feature flags.
    let is_agreed = agreed
        .and_then(|line| line.split_once(&expected))
        .is_some_and(|(_, rest)| !rest.starts_with(|next: char| next.is_ascii_digit()));
    ensure!(is_agreed, "not {expected:?} but {agreed:?}");
    for primary in [seat, seat.other()] {
        nodes[primary as usize].run("drbdadm primary r0")?;
        nodes[primary as usize].run(MIXED_WRITES)?;
        nodes[primary as usize].run(LARGE_CHANGES)?;
        reads_through_its_peer(&mut nodes, primary)?;
        reconnects(&mut nodes, primary)?;
        nodes[primary as usize].run("drbdadm secondary r0")?;
    }
    split_brain(&mut nodes, seat)?;
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Detaches the Primary's disk, reads and writes through the peer, and attaches the disk again.
fn reads_through_its_peer(nodes: &mut [PairNode; 2], primary: Host) -> anyhow::Result<()> {
    let node = &mut nodes[primary as usize];
    let before = node.device_digest()?;
    node.run("drbdadm detach r0")?;
    node.await_state("Connected Primary/Secondary Diskless/UpToDate")?;
    ensure!(node.device_digest()? == before, "{} reads other bytes through its peer", primary.name());
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=256k count=4 seek=9 oflag=direct 2>/dev/null")?;
    node.run("drbdadm attach r0")?;
    nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)
}

/// Writes while the Secondary is disconnected, and checks that exactly those blocks are resynced.
fn reconnects(nodes: &mut [PairNode; 2], primary: Host) -> anyhow::Result<()> {
    nodes[primary.other() as usize].run("drbdadm disconnect r0")?;
    nodes[primary as usize].await_state("WFConnection Primary/Unknown UpToDate/*")?;
    nodes[primary as usize].run(ALONE)?;
    nodes[Host::First as usize].run("dmesg -C")?;
    nodes[primary.other() as usize].run("drbdadm connect r0")?;
    nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)?;
    let announced = announced_kib(&mut nodes[Host::First as usize])?;
    ensure!(announced == ALONE_KIB, "{announced} KiB are synced where {ALONE_KIB} KiB were written");
    Ok(())
}

/// Causes a split brain and resolves it in favour of `kept`, which stays Primary.
fn split_brain(nodes: &mut [PairNode; 2], kept: Host) -> anyhow::Result<()> {
    for side in nodes.iter_mut() {
        side.run("drbdadm disconnect r0")?;
        side.await_state("StandAlone *")?;
    }
    for side in nodes.iter_mut() {
        side.run("drbdadm primary --force r0")?;
        side.run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=3 seek=50 oflag=direct 2>/dev/null")?;
    }
    for side in nodes.iter_mut() {
        side.run("drbdadm connect r0")?;
    }
    nodes[Host::Second as usize].await_state("StandAlone Primary/Unknown UpToDate/*")?;
    for side in nodes.iter_mut() {
        side.run("[ $(drbdadm cstate r0) = StandAlone ] || drbdadm disconnect r0")?;
        side.await_state("StandAlone Primary/Unknown UpToDate/*")?;
    }
    nodes[kept.other() as usize].run("drbdadm secondary r0 && drbdadm connect --discard-my-data r0")?;
    nodes[kept as usize].run("drbdadm connect r0")?;
    nodes.iter_mut().try_for_each(DrbdNode::await_in_sync)
}
