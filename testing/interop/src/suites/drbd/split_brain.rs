//! Tests of split-brain detection and manual resolution.

use anyhow::ensure;

use super::setup::MIXED;
use super::setup::in_sync;
use super::testbed::{Implementation, PairNode, Testbed};
use super::verify::{clear_log, log};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The shell command with which each node writes while it is disconnected.
const WRITE: [&str; 2] = [
    "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=3 seek=50 oflag=direct 2>/dev/null",
    "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=5 seek=60 oflag=direct 2>/dev/null",
];

/// Starts two DRBD test nodes in sync, disconnects them, makes both Primary, and writes on the nodes in
/// `writers`. Returns the nodes, still StandAlone.
fn cause_split_brain(
    table: &mut Testbed,
    config: &ResourceConfig,
    writers: &[Host],
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes = in_sync(table, MIXED, config, Host::First)?;
    for side in &mut nodes {
        side.run("drbdadm disconnect r0")?;
        side.await_state("StandAlone *")?;
    }
    nodes[1].run("drbdadm primary --force r0")?;
    for &seat in writers {
        nodes[seat as usize].run(WRITE[seat as usize])?;
    }
    Ok(nodes)
}

/// Checks that a split brain is detected and stays unresolved until `loser` connects with
/// `--discard-my-data`.
pub fn manual_resolution(table: &mut Testbed, loser: Host) -> anyhow::Result<()> {
    let mut nodes = cause_split_brain(table, &ResourceConfig::TUTORIAL, &Host::ALL)?;
    let kept = nodes[loser.other() as usize].device_digest()?;
    for side in &mut nodes {
        side.run("drbdadm connect r0")?;
    }
    for side in &mut nodes {
        side.await_state("StandAlone Primary/Unknown UpToDate/*")?;
    }
    nodes[loser as usize].run("drbdadm secondary r0 && drbdadm connect --discard-my-data r0")?;
    nodes[loser.other() as usize].run("drbdadm connect r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    ensure!(nodes[loser.other() as usize].device_digest()? == kept, "the winner's bytes have changed");
    nodes[loser.other() as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Creates a split brain whose UUIDs match only in the history, so that the bitmaps are useless. The policies
/// must apply only with `always-asbp`, and then cause a full sync.
pub fn common_history_only(table: &mut Testbed, implementations: [Implementation; 2]) -> anyhow::Result<()> {
    const POLICIES: [&str; 2] = ["after-sb-0pri discard-remote;", "after-sb-0pri discard-local;"];
    const ALWAYS: [&str; 2] =
        ["after-sb-0pri discard-remote; always-asbp;", "after-sb-0pri discard-local; always-asbp;"];
    let mut nodes = in_sync(table, implementations, &ResourceConfig::TUTORIAL, Host::First)?;
    nodes[0].run("drbdadm secondary r0")?;
    for side in &mut nodes {
        side.run("drbdadm down r0")?;
        let seat = side.seat();
        let disk = side.seat().disk();
        // Both nodes use the original drbdmeta.
        side.run(&format!(
            "set -e; gi=$(drbdmeta --force 0 v08 {disk} internal get-gi)\n\
             drbdmeta --force 0 v08 {disk} internal set-gi {:016X}:0:AAAAAAAAAAAAAAA0:$(echo $gi | cut -d : -f 4-)",
            0x1111_1111_1111_1110_u64 << (seat as u32)
        ))?;
        side.configure(&ResourceConfig { net: POLICIES[seat as usize], ..ResourceConfig::TUTORIAL })?;
    }
    for side in &mut nodes {
        side.run("drbdadm up r0")?;
    }
    for side in &mut nodes {
        side.await_state("StandAlone Secondary/Unknown UpToDate/*")?;
        side.configure(&ResourceConfig { net: ALWAYS[side.seat() as usize], ..ResourceConfig::TUTORIAL })?;
        clear_log(side)?;
    }
    for side in &mut nodes {
        side.run("drbdadm adjust r0")?;
    }
    for side in &mut nodes {
        side.await_in_sync()?;
        let output = log(side)?;
        ensure!(output.contains("(will sync 65496 KB"), "{} syncs in part:\n{output}", side.seat().name());
    }
    table.finish(nodes)
}
