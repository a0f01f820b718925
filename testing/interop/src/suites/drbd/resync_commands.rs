//! Tests of the commands that control resyncs, issued on either node.

use anyhow::ensure;

use super::setup::{MIXED, connected, in_sync};
use super::testbed::{Implementation, Testbed};
use super::verify::{clear_log, log};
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

/// The target leaves a resync that has copied nothing, and returns with the UUIDs from before it, as after a crash.
/// It must get only the changed blocks.
pub fn sync_uuid_lost(table: &mut Testbed, implementations: [Implementation; 2]) -> anyhow::Result<()> {
    let [mut source, mut target] = in_sync(table, implementations, &ResourceConfig::TUTORIAL, Host::First)?;
    let write = |block: u32| {
        format!("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek={block} oflag=direct 2>/dev/null")
    };
    let drbdmeta = format!("drbdmeta --force 0 v08 {} internal", target.seat().disk());
    let before = target.run(&format!("drbdadm down r0 && {drbdmeta} get-gi"))?;
    source.await_state("WFConnection *")?;
    source.run(&format!("{} && drbdadm pause-sync r0", write(50)))?;
    target.run("drbdadm up r0")?;
    target.await_state("PausedSyncT *")?;
    target.run(&format!("drbdadm down r0 && {drbdmeta} set-gi {}", before.trim()))?;
    source.await_state("WFConnection *")?;
    // This makes Lockstep start a new generation, as the restart of a worker does.
    source.run("drbdadm secondary r0 && drbdadm primary r0")?;
    source.run(&format!("{} && drbdadm resume-sync r0", write(60)))?;
    clear_log(&mut target)?;
    target.run("drbdadm up r0")?;
    source.await_in_sync()?;
    target.await_in_sync()?;
    let output = log(&mut target)?;
    ensure!(output.contains("by rule 51") && output.contains("(will sync 8 KB"), "{output}");
    source.run("drbdadm secondary r0")?;
    table.finish([source, target])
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
        let one = waits as usize;
        let other = waits.other() as usize;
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
