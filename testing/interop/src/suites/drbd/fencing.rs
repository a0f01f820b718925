//! Tests that the fencing policies and the exit statuses of `fence-peer` have the same effect in both
//! implementations.

use anyhow::ensure;

use super::handlers;
use super::setup::{MIXED, UP, seat_of};
use super::suspend::{WRITE, WRITTEN};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::{DrbdNode, PROC};
use crate::tutorial::{Host, ResourceConfig};

/// Starts a kernel DRBD node and a Lockstep node and brings them in sync. Both get the fencing `policy` and
/// the shell command `handler` as their `fence-peer` handler.
fn fencing_pair(
    table: &mut Testbed,
    policy: &'static str,
    handler: &str,
    primary: Host,
) -> anyhow::Result<[PairNode; 2]> {
    let config = ResourceConfig { disk: policy, ..ResourceConfig::TUTORIAL };
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &config)?,
        table.start_node(Host::Second, MIXED[1], &config)?,
    ];
    for node in &mut nodes {
        handlers::add(node, &[("fence-peer", handler), ("unfence-peer", "echo >/run/unfenced")])?;
        node.run("rm -f /run/unfenced /run/fence-may-end")?;
        node.run(UP)?;
    }
    for node in &mut nodes {
        node.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    nodes[primary as usize].run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    Ok(nodes)
}

/// Tests how a Primary reacts to the `fence-peer` handler, the shell command `handler`. After a forced
/// disconnect, the Primary must show the peer's disk state as `peer_disk` and keep accepting writes.
pub fn handler_result(
    table: &mut Testbed,
    primary: Implementation,
    handler: &str,
    policy: &'static str,
    peer_disk: &str,
) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = fencing_pair(table, policy, handler, seat)?;
    nodes[seat.other() as usize].run("drbdadm disconnect --force r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state(&format!("WFConnection Primary/Unknown UpToDate/{peer_disk}"))?;
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=16 seek=7 oflag=direct 2>/dev/null")?;
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    // The sync source must run `unfence-peer`.
    nodes[seat as usize]
        .run("for i in $(seq 200); do [ -e /run/unfenced ] && exit 0; sleep 0.1; done; exit 1")?;
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that `resource-and-stonith` blocks writes until the handler has exited.
pub fn stonith_freezes(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let handler = "while ! [ -e /run/fence-may-end ]; do sleep 0.2; done; exit 7";
    let mut nodes = fencing_pair(table, "fencing resource-and-stonith;", handler, seat)?;
    nodes[seat.other() as usize].run("drbdadm disconnect --force r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("WFConnection Primary/Unknown UpToDate/DUnknown")?;
    node.run(WRITE)?;
    let shown = node.run(PROC)?;
    ensure!(shown.contains(" C s"), "IO is not shown as suspended:\n{shown}");
    node.run("touch /run/fence-may-end")?;
    node.run(WRITTEN)?;
    node.await_state("WFConnection Primary/Unknown UpToDate/Outdated")?;
    let shown = node.run(PROC)?;
    ensure!(shown.contains(" C r"), "IO does not go on:\n{shown}");
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that I/O stays suspended when the `fence-peer` handler fails. When the peer reconnects, the
/// suspended writes must be resent without creating a new current UUID.
pub fn peer_returns_to_frozen(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = fencing_pair(table, "fencing resource-and-stonith;", "exit 1", seat)?;
    let before = nodes[seat as usize].run("drbdadm get-gi r0")?;
    nodes[seat.other() as usize].run("drbdadm disconnect --force r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("WFConnection Primary/Unknown UpToDate/DUnknown")?;
    node.run(WRITE)?;
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    let node = &mut nodes[seat as usize];
    node.run(WRITTEN)?;
    let after = node.run("drbdadm get-gi r0")?;
    let current = |text: &str| text.split(':').next().map(str::to_owned);
    ensure!(current(&before) == current(&after), "a generation has begun: {before} {after}");
    node.run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that a clean disconnect with a fencing policy outdates the Secondary, which then cannot be
/// promoted.
pub fn disconnect_outdates(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = fencing_pair(table, "fencing resource-only;", "exit 1", seat)?;
    nodes[seat as usize].run("drbdadm disconnect r0")?;
    nodes[seat as usize].await_state("StandAlone Primary/Unknown UpToDate/Outdated")?;
    nodes[seat.other() as usize].await_state("* Secondary/Unknown Outdated/DUnknown")?;
    nodes[seat.other() as usize].refused("drbdadm primary r0", 17)?;
    nodes[seat as usize].run("drbdadm connect r0")?;
    for node in &mut nodes {
        node.run("[ $(drbdadm cstate r0) != StandAlone ] || drbdadm connect r0")?;
        node.await_in_sync()?;
    }
    // A Secondary that disconnects must outdate itself.
    nodes[seat.other() as usize].run("drbdadm disconnect r0")?;
    nodes[seat.other() as usize].await_state("StandAlone Secondary/Unknown Outdated/DUnknown")?;
    nodes[seat as usize].await_state("* Primary/Unknown UpToDate/Outdated")?;
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for node in &mut nodes {
        node.run("[ $(drbdadm cstate r0) != StandAlone ] || drbdadm connect r0")?;
        node.await_in_sync()?;
    }
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Tests a `fence-peer` handler that exits with 6 (the peer is Primary). A Secondary must outdate itself and
/// refuse promotion, and a Primary must stay Primary.
pub fn peer_is_primary(table: &mut Testbed, implementation: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(implementation);
    let mut nodes = fencing_pair(table, "fencing resource-only;", "exit 6", seat.other())?;
    nodes[seat.other() as usize].run("drbdadm secondary r0")?;
    let node = &mut nodes[seat as usize];
    node.run("drbdadm disconnect --force r0")?;
    node.await_state("StandAlone Secondary/Unknown UpToDate/DUnknown")?;
    let output = node.refused("drbdadm primary r0", 17)?;
    ensure!(output.contains("(-2) Need access to UpToDate data"), "it says {output}");
    node.await_state("StandAlone Secondary/Unknown Outdated/DUnknown")?;
    node.run("drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    nodes[seat as usize].run("drbdadm primary r0")?;
    nodes[seat.other() as usize].run("drbdadm disconnect --force r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("WFConnection Primary/Unknown UpToDate/DUnknown")?;
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=16 seek=7 oflag=direct 2>/dev/null")?;
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
