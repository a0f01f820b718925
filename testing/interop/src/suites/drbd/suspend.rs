//! Tests of suspended I/O: by `suspend-io`, and by `on-no-data-accessible`.

use anyhow::ensure;

use super::setup::{MIXED, in_sync, seat_of};
use super::testbed::{Implementation, Testbed};
use crate::drbd_node::{DrbdNode, PROC};
use crate::tutorial::ResourceConfig;

/// A shell command that starts a background write, and succeeds if that is still blocked after two seconds.
pub const WRITE: &str = "rm -f /run/written
(dd if=/dev/urandom of=/dev/drbd0 bs=4k count=16 seek=7 oflag=direct; echo >/run/written) >/dev/null 2>&1 &
sleep 2; ! [ -e /run/written ]";

/// A shell command that waits for the completion of the background write that [`WRITE`] started while DRBD's
/// I/O was suspended.
pub const WRITTEN: &str =
    "for i in $(seq 300); do [ -e /run/written ] && exit 0; sleep 0.1; done; echo it still waits; exit 1";

/// Checks that a write blocks after `suspend-io`, and reaches both disks after `resume-io`.
pub fn by_command(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat)?;
    let node = &mut nodes[seat as usize];
    node.run("drbdadm suspend-io r0")?;
    node.run(WRITE)?;
    let shown = node.run(PROC)?;
    ensure!(shown.contains(" C s"), "IO is not shown as suspended:\n{shown}");
    let status = node.run("drbdadm status r0")?;
    ensure!(status.contains("suspended:user"), "the status says\n{status}");
    node.run("drbdadm resume-io r0")?;
    node.run(WRITTEN)?;
    let shown = node.run(PROC)?;
    ensure!(shown.contains(" C r"), "IO does not go on:\n{shown}");
    node.run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks that a diskless Primary's write blocks while the peer is disconnected, and completes when it
/// returns.
pub fn without_data(table: &mut Testbed, primary: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(primary);
    let mut nodes = in_sync(table, MIXED, &ResourceConfig::TUTORIAL, seat)?;
    let node = &mut nodes[seat as usize];
    node.run("drbdadm resource-options --on-no-data-accessible=suspend-io r0")?;
    node.run("drbdadm detach r0")?;
    node.await_state("Connected Primary/Secondary Diskless/UpToDate")?;
    nodes[seat.other() as usize].run("drbdadm disconnect --force r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("WFConnection Primary/Unknown Diskless/DUnknown")?;
    node.run(WRITE)?;
    let shown = node.run(PROC)?;
    ensure!(shown.contains(" C s"), "IO is not shown as suspended:\n{shown}");
    let status = node.run("drbdadm status r0")?;
    ensure!(status.contains("suspended:no-data"), "the status says\n{status}");
    nodes[seat.other() as usize].run("drbdadm connect r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("Connected Primary/Secondary Diskless/UpToDate")?;
    node.run(WRITTEN)?;
    node.run("drbdadm attach r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    nodes[seat as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}
