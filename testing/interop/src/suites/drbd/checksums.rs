//! Tests of `data-integrity-alg`, checksum-based resync and thin resync.

use anyhow::ensure;

use super::setup::{MIXED, UP, in_sync, seat_of};
use super::testbed::{Implementation, Testbed};
use super::verify::{clear_log, counter, log};
use crate::drbd_node::DrbdNode;
use crate::relay::{self, Relay};
use crate::tutorial::{Host, PORT, ResourceConfig};

/// Checks writes, a diskless Primary's reads, a resync and discards in both directions with
/// `data-integrity-alg` set.
pub fn integrity(table: &mut Testbed, net: &'static str) -> anyhow::Result<()> {
    let mut nodes = in_sync(table, MIXED, &ResourceConfig { net, ..ResourceConfig::TUTORIAL }, Host::First)?;
    for at in 0..2 {
        let node = &mut nodes[at];
        node.run(
            "set -e; dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 oflag=direct 2>/dev/null\n\
             dd if=/dev/urandom of=/dev/drbd0 bs=512 count=5 seek=40001 oflag=direct 2>/dev/null\n\
             blkdiscard -o 1048576 -l 1048576 /dev/drbd0",
        )?;
        let before = node.device_digest()?;
        node.run("drbdadm detach r0")?;
        node.await_state("Connected Primary/Secondary Diskless/UpToDate")?;
        ensure!(node.device_digest()? == before, "it reads other bytes through its peer");
        node.run("dd if=/dev/urandom of=/dev/drbd0 bs=64k count=16 seek=100 oflag=direct 2>/dev/null")?;
        node.run("drbdadm attach r0")?;
        for side in &mut nodes {
            side.await_in_sync()?;
        }
        nodes[at].run("drbdadm secondary r0")?;
        if at == 0 {
            nodes[1].run("drbdadm primary r0")?;
        }
    }
    for side in &mut nodes {
        let output = log(side)?;
        ensure!(!output.contains("Digest integrity check FAILED"), "{}:\n{output}", side.seat().name());
    }
    table.finish(nodes)
}

/// Checks that a checksum-based resync skips the blocks that were rewritten with the same data.
pub fn resync(table: &mut Testbed, source: Implementation, net: &'static str) -> anyhow::Result<()> {
    let seat = seat_of(source);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig { net, ..ResourceConfig::TUTORIAL }, seat)?;
    let node = &mut nodes[seat as usize];
    node.run(
        "set -e; head -c 8388608 /dev/urandom >/run/piece\n\
         dd if=/run/piece of=/dev/drbd0 bs=64k oflag=direct 2>/dev/null",
    )?;
    node.run("drbdadm disconnect r0")?;
    node.await_state("StandAlone *")?;
    // Write the same data again, and different data in the last quarter.
    node.run(
        "set -e; dd if=/run/piece of=/dev/drbd0 bs=64k oflag=direct 2>/dev/null\n\
         dd if=/dev/urandom of=/dev/drbd0 bs=64k count=32 seek=96 oflag=direct 2>/dev/null",
    )?;
    for side in &mut nodes {
        clear_log(side)?;
    }
    nodes[seat as usize].run("drbdadm connect r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    let expected = "75 % had equal checksums, eliminated: 6144K; transferred 2048K total 8192K";
    for side in &mut nodes {
        let output = log(side)?;
        ensure!(output.contains(expected), "{} does not say {expected:?}:\n{output}", side.seat().name());
    }
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that a resync with `rs-discard-granularity` set does not send ranges of zeroes over the network.
pub fn thin(table: &mut Testbed, source: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(source);
    let config = ResourceConfig { disk: "rs-discard-granularity 65536;", ..ResourceConfig::TUTORIAL };
    let mut nodes = in_sync(table, MIXED, &config, seat)?;
    let node = &mut nodes[seat as usize];
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=24 oflag=direct 2>/dev/null")?;
    node.run("drbdadm disconnect r0")?;
    node.await_state("StandAlone *")?;
    node.run(
        "set -e; dd if=/dev/zero of=/dev/drbd0 bs=1M count=16 oflag=direct 2>/dev/null\n\
         dd if=/dev/urandom of=/dev/drbd0 bs=4k count=3 seek=100 oflag=direct 2>/dev/null\n\
         drbdadm connect r0",
    )?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    // The resync must have transferred only the few random blocks, not the 16 MiB of zeroes.
    let received = counter(&mut nodes[seat.other() as usize], "nr")?;
    ensure!(received < (64 + 24 + 8) << 10, "the target received {received} KiB");
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Corrupts a byte in transit. The receiver must detect it, keep it off the disk, reconnect, and get the
/// block by resync.
pub fn changed_on_the_wire(table: &mut Testbed, receiver: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(receiver);
    let relay = Relay::start(table.segment())?;
    let config = ResourceConfig { net: "data-integrity-alg sha1;", ..ResourceConfig::TUTORIAL };
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &config)?,
        table.start_node(Host::Second, MIXED[1], &config)?,
    ];
    for node in &mut nodes {
        let other = node.seat().other();
        let direct = format!("{}:{PORT}", other.address());
        let relayed = relay::address_for(other);
        node.run(&format!("sed -i 's/{direct}/{relayed}/' /etc/drbd.d/r0.res"))?;
        node.run(UP)?;
    }
    let writer = &mut nodes[seat.other() as usize];
    writer.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    writer.run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
        clear_log(node)?;
    }
    relay.corrupt_next();
    let mark = relay::MARK.trim_end();
    nodes[seat.other() as usize].run(&format!(
        "yes {mark} | dd of=/dev/drbd0 bs=64k count=4 seek=3 iflag=fullblock oflag=direct 2>/dev/null"
    ))?;
    ensure!(relay.has_corrupted(), "no mark has passed the relay");
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    let output = log(&mut nodes[seat as usize])?;
    ensure!(output.contains("Digest integrity check FAILED: "), "{} has not noticed:\n{output}", seat.name());
    nodes[seat.other() as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
