//! Tests of the `on-io-error` policies with failing writes, on a Primary and on a Secondary.

use anyhow::ensure;

use super::completion::invalidate_without_resync;
use super::setup::{UP, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use super::timeouts::{PUT_FREEZABLE_DISK, REMOVE_FREEZABLE_DISK};
use super::verify::counter;
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// A shell command that creates a sparse disk on its own tmpfs. A full file system is the only way to make a
/// loop device fail on every kernel.
const PUT_THIN_DISK: &str = "set -e\n\
     mkdir -p /run/thin; mount -t tmpfs -o size=64m thin /run/thin; truncate -s 48M /run/thin/disk.img\n\
     losetup --find --show /run/thin/disk.img >/run/thin.loop";

/// A shell command that shrinks the tmpfs that holds a test node's sparse backing disk, so that writes to its
/// unallocated blocks fail.
const FILL: &str =
    "mount -o remount,size=$(df -k --output=used /run/thin | tail -n 1 | tr -d ' ')k /run/thin";

/// A shell command that enlarges the tmpfs that holds a test node's sparse backing disk, so that writes to it
/// succeed again.
const EMPTY: &str = "mount -o remount,size=64m /run/thin";

const LOSE_DISK: &str = "losetup -d $(cat /run/thin.loop); umount /run/thin; rm -f /run/thin.loop";

/// Like [`FILL`], for the disk of [`PUT_FREEZABLE_DISK`]. Both commands end with `ENOSPC`.
const FILL_FREEZABLE: &str =
    "sync; fallocate -l 80M /run/cold/most; dd if=/dev/zero of=/run/cold/rest bs=1k oflag=sync; sync";

/// A shell command that writes `WRITTEN_KIB` KiB to /dev/drbd0, at blocks that the sparse backing disk has
/// not allocated.
const WRITE: &str = "dd if=/dev/urandom of=/dev/drbd0 bs=4k count=4 seek=5000 oflag=direct 2>/dev/null";
const WRITTEN_KIB: u64 = 16;

const fn disk_options(disk: &'static str) -> ResourceConfig {
    ResourceConfig { disk, ..ResourceConfig::TUTORIAL }
}

/// Returns a pair of test nodes that skipped its initial sync. The node `failing` has a sparse disk, on which
/// writes can be made to fail.
fn on_thin_disk(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    config: ResourceConfig,
    primary: Host,
    failing: Host,
) -> anyhow::Result<[PairNode; 2]> {
    on_sparse_disk(table, implementations, config, primary, failing, (PUT_THIN_DISK, "/run/thin.loop"))
}

/// Like [`on_thin_disk`], with the disk that the shell command `put` creates and names in the file `loop_file`.
fn on_sparse_disk(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    config: ResourceConfig,
    primary: Host,
    failing: Host,
    (put, loop_file): (&str, &str),
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes = [
        table.start_node(Host::First, implementations[0], &config)?,
        table.start_node(Host::Second, implementations[1], &config)?,
    ];
    let node = &mut nodes[failing as usize];
    node.run(put)?;
    let disk = failing.disk();
    node.run(&format!("ln -sfn $(cat {loop_file}) {disk}"))?;
    for member in &mut nodes {
        member.run(UP)?;
    }
    for member in &mut nodes {
        member.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    let node = &mut nodes[primary as usize];
    node.run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
    node.run("drbdadm primary r0")?;
    // These blocks are allocated, so they stay writable when the file system is full.
    node.run("dd if=/dev/urandom of=/dev/drbd0 bs=1M count=2 oflag=direct 2>/dev/null")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    Ok(nodes)
}

/// Waits until both nodes report the disk state `disk` for the failing node.
fn await_disk_state(
    nodes: &mut [PairNode; 2],
    failing: Host,
    primary: Host,
    disk: &str,
) -> anyhow::Result<()> {
    let roles = |seat| if seat == primary { "Primary/Secondary" } else { "Secondary/Primary" };
    nodes[failing as usize].await_state(&format!("Connected {} {disk}/UpToDate", roles(failing)))?;
    let other = failing.other();
    nodes[other as usize].await_state(&format!("Connected {} UpToDate/{disk}", roles(other)))
}

/// Checks that both nodes read the same data from their devices, then tears them down.
fn compare_and_tear_down(mut nodes: [PairNode; 2], primary: Host, failing: Host) -> anyhow::Result<()> {
    let mut digests = vec![nodes[primary as usize].device_digest()?];
    nodes[primary as usize].run("drbdadm secondary r0")?;
    let other = &mut nodes[primary.other() as usize];
    other.run("drbdadm primary r0")?;
    digests.push(other.device_digest()?);
    other.run("drbdadm secondary r0")?;
    ensure!(digests[0] == digests[1], "the devices differ");
    for (seat, mut node) in Host::ALL.into_iter().zip(nodes) {
        node.run("drbdadm down r0")?;
        if seat == failing {
            node.run(LOSE_DISK)?;
        }
    }
    Ok(())
}

/// Checks `on-io-error pass_on`. The disk stays attached as Inconsistent, the application sees no error, and
/// the failed blocks are resynced after a reconnect.
pub fn passed_on(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    primary: Host,
    failing: Host,
) -> anyhow::Result<()> {
    let mut nodes =
        on_thin_disk(table, implementations, disk_options("on-io-error pass_on;"), primary, failing)?;
    nodes[failing as usize].run(FILL)?;
    let node = &mut nodes[primary as usize];
    node.run(WRITE)?;
    let written = node.device_digest()?;
    await_disk_state(&mut nodes, failing, primary, "Inconsistent")?;
    let differ = counter(&mut nodes[primary as usize], "oos")?;
    ensure!(differ == WRITTEN_KIB, "{differ} KiB are out of sync where {WRITTEN_KIB} KiB were not written");
    nodes[failing as usize].run(EMPTY)?;
    // The Primary must refuse to disconnect from the only complete disk.
    if primary == failing {
        let output = nodes[primary as usize].refused("drbdadm disconnect r0", 17)?;
        ensure!(output.contains("(-2) Need access to UpToDate data"), "it says {output}");
    }
    nodes[primary.other() as usize].run("drbdadm disconnect --force r0 && drbdadm connect r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    ensure!(nodes[primary as usize].device_digest()? == written, "the device has other bytes than before");
    compare_and_tear_down(nodes, primary, failing)
}

/// Checks `on-io-error detach`. The node continues through its peer, and resyncs when its disk is attached
/// again.
pub fn detached(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    primary: Host,
    failing: Host,
) -> anyhow::Result<()> {
    let mut nodes =
        on_thin_disk(table, implementations, disk_options("on-io-error detach;"), primary, failing)?;
    nodes[failing as usize].run(FILL)?;
    nodes[primary as usize].run(WRITE)?;
    await_disk_state(&mut nodes, failing, primary, "Diskless")?;
    let node = &mut nodes[primary as usize];
    node.run(WRITE)?;
    let written = node.device_digest()?;
    nodes[failing as usize].run(EMPTY)?;
    nodes[failing as usize].run("drbdadm attach r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    ensure!(nodes[primary as usize].device_digest()? == written, "the device has other bytes than before");
    compare_and_tear_down(nodes, primary, failing)
}

/// Checks that a Secondary may detach only if the Primary has another UpToDate disk.
pub fn detach_needs_consent(table: &mut Testbed, requester: Implementation) -> anyhow::Result<()> {
    let seat = seat_of(requester);
    let mut nodes =
        super::setup::in_sync(table, super::setup::MIXED, &ResourceConfig::TUTORIAL, seat.other())?;
    nodes[seat.other() as usize].run("drbdadm detach r0")?;
    let node = &mut nodes[seat as usize];
    node.await_state("Connected Secondary/Primary UpToDate/Diskless")?;
    let output = node.refused("drbdadm detach r0", 11)?;
    ensure!(output.contains("(-10) State change was refused by peer node"), "it says {output}");
    node.await_state("Connected Secondary/Primary UpToDate/Diskless")?;
    nodes[seat.other() as usize].run("drbdadm attach r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    let node = &mut nodes[seat as usize];
    node.run("drbdadm detach r0")?;
    node.await_state("Connected Secondary/Primary Diskless/UpToDate")?;
    nodes[seat.other() as usize].run(WRITE)?;
    nodes[seat as usize].run("drbdadm attach r0")?;
    for member in &mut nodes {
        member.await_in_sync()?;
    }
    nodes[seat.other() as usize].run("drbdadm secondary r0")?;
    table.finish(nodes)
}

/// Checks what becomes of a write of an Inconsistent Primary that the peer receives and fails to store: with
/// protocol B it succeeds although no UpToDate disk has it. With protocol C only Lockstep fails it.
pub fn only_current_disk_fails(table: &mut Testbed, implementation: Implementation) -> anyhow::Result<()> {
    for (protocol, status) in [('B', 0), ('C', i32::from(implementation == Implementation::Ours))] {
        let config = ResourceConfig { protocol, ..disk_options("on-io-error detach;") };
        let disk = (PUT_FREEZABLE_DISK, "/run/cold.loop");
        let [mut primary, mut peer] =
            on_sparse_disk(table, [implementation; 2], config, Host::First, Host::Second, disk)?;
        invalidate_without_resync(&mut primary)?;
        peer.run(FILL_FREEZABLE)?;
        let mut write = || {
            primary.refused("dd if=/dev/urandom of=/dev/drbd0 bs=4k count=1 seek=5000 oflag=direct", status)
        };
        if protocol == 'B' {
            // Lockstep fails the write if the peer's error arrives before its own disk has finished, so the peer's
            // disk must wait until the write has completed.
            peer.run("fsfreeze --freeze /run/cold")?;
            let written = write();
            peer.run("fsfreeze --unfreeze /run/cold")?;
            written?;
        } else {
            write()?;
        }
        peer.await_state("* Diskless/*")?;
        peer.run("cmp -n 4096 -i $((5000 * 4096)):0 /run/cold/disk.img /dev/zero")?;
        primary.await_state("* Primary/* Inconsistent/*")?;
        primary.run("drbdadm down r0")?;
        peer.run(&format!("drbdadm down r0; {REMOVE_FREEZABLE_DISK}"))?;
    }
    Ok(())
}
