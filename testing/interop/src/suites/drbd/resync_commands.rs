//! Tests of the commands that control resyncs, issued on either node.

use anyhow::ensure;

use super::setup::{MIXED, connected, in_sync};
use super::testbed::Testbed;
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// Pauses and resumes a resync on the node `by`, and checks the states of both nodes.
pub fn paused(table: &mut Testbed, by: Host) -> anyhow::Result<()> {
    let mut nodes = connected(table, MIXED, &ResourceConfig::TUTORIAL)?;
    // Slow the resync down, so that there is time to pause it.
    nodes[1].run("drbdadm disk-options --resync-rate=2M r0")?;
    nodes[0].run("drbdadm primary --force r0")?;
    nodes[1].await_state("SyncTarget *")?;
    nodes[by as usize].run("drbdadm pause-sync r0")?;
    nodes[0].await_state("PausedSyncS Primary/Secondary UpToDate/Inconsistent")?;
    nodes[1].await_state("PausedSyncT Secondary/Primary Inconsistent/UpToDate")?;
    nodes[by as usize].run("drbdadm resume-sync r0")?;
    nodes[0].await_state("SyncSource *")?;
    nodes[1].await_state("SyncTarget *")?;
    nodes[1].run("drbdadm adjust r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    nodes[0].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Invalidates `victim`, by `invalidate` there or `invalidate-remote` on its peer, and checks that the peer's
/// data survives.
pub fn invalidated(table: &mut Testbed, victim: Host, is_local: bool) -> anyhow::Result<()> {
    let keeper = victim.other();
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, keeper)?;
    nodes[keeper as usize].run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 oflag=direct 2>/dev/null")?;
    let kept = nodes[keeper as usize].device_digest()?;
    let (seat, command) = if is_local { (victim, "invalidate") } else { (keeper, "invalidate-remote") };
    nodes[seat as usize].run(&format!("drbdadm {command} r0"))?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    ensure!(nodes[keeper as usize].device_digest()? == kept, "the data that were kept have changed");
    nodes[keeper as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Skips the initial sync with `new-current-uuid --clear-bitmap` on the node `by`.
pub fn skips_initial_sync(table: &mut Testbed, by: Host) -> anyhow::Result<()> {
    let mut nodes = connected(table, MIXED, &ResourceConfig::TUTORIAL)?;
    nodes[by as usize].run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
    for side in &mut nodes {
        side.await_state("Connected Secondary/Secondary UpToDate/UpToDate")?;
    }
    nodes[by as usize]
        .run("drbdadm primary r0; dd if=/dev/urandom of=/dev/drbd0 bs=1M count=4 oflag=direct 2>/dev/null")?;
    nodes[by as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that the kernel's DRBD and Lockstep both refuse `invalidate` and `invalidate-remote` in state
/// WFConnection, with the same messages.
pub fn needs_the_peer(table: &mut Testbed) -> anyhow::Result<()> {
    const INVALIDATE_BOTH: &str = "for order in invalidate invalidate-remote; do drbdadm $order r0 2>&1; echo $?; done | grep -v Command";
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, Host::First)?;
    let mut output = Vec::new();
    for waits in Host::ALL {
        let (one, other) = (waits as usize, waits.other() as usize);
        nodes[other].run("drbdadm secondary r0; drbdadm disconnect r0")?;
        nodes[one].await_state("WFConnection *")?;
        let as_secondary = nodes[one].run(INVALIDATE_BOTH)?;
        nodes[one].run("drbdadm primary r0")?;
        output.push(as_secondary + &nodes[one].run(INVALIDATE_BOTH)?);
        nodes[one].run("drbdadm secondary r0")?;
        nodes[other].run("drbdadm connect r0")?;
        for node in &mut nodes {
            node.await_in_sync()?;
        }
    }
    ensure!(output[0] == output[1], "the kernel says\n{}we say\n{}", output[0], output[1]);
    table.finish(nodes)
}
