//! Tests of size negotiation: disks of different sizes, online and offline growth, and explicit sizes.

use anyhow::ensure;

use super::loop_disks::{await_sectors, compare_and_tear_down, grow, tear_down, use_loop_disk};
use super::reconnect::announced_kib;
use super::setup::{MIXED, UP, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use super::verify::counter;
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// The usable size of a 32 MiB disk, after 4 KiB of bitmap, 32 KiB of activity log and 4 KiB of superblock.
const SECTORS_32: u64 = 65_536 - 80;
const SECTORS_48: u64 = 98_304 - 80;

/// A shell command that writes near the start and near the end of the device.
const WRITE_EVERYWHERE: &str = "set -e\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 seek=3 oflag=direct 2>/dev/null\n\
     dd if=/dev/urandom of=/dev/drbd0 bs=64k count=4 seek=$(($(blockdev --getsz /dev/drbd0) / 128 - 5)) oflag=direct 2>/dev/null";

/// Returns two connected Secondaries on disks of the given sizes.
fn connected_on(
    table: &mut Testbed,
    mib: [u32; 2],
    config: &ResourceConfig,
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes =
        [table.start_node(Host::First, MIXED[0], config)?, table.start_node(Host::Second, MIXED[1], config)?];
    for (node, mib) in nodes.iter_mut().zip(mib) {
        use_loop_disk(node, mib, 512)?;
        node.run(UP)?;
    }
    for node in &mut nodes {
        node.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok(nodes)
}

fn in_sync_on(table: &mut Testbed, mib: [u32; 2], primary: Host) -> anyhow::Result<[PairNode; 2]> {
    in_sync_as(table, mib, &ResourceConfig::TUTORIAL, primary)
}

fn in_sync_as(
    table: &mut Testbed,
    mib: [u32; 2],
    config: &ResourceConfig,
    primary: Host,
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes = connected_on(table, mib, config)?;
    nodes[primary as usize].run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    Ok(nodes)
}

/// Grows both disks while the device is in use and runs `resize` on the node `by`. Only the added space may
/// be resynced.
pub fn grows(
    table: &mut Testbed,
    primary: Implementation,
    by: Implementation,
    assume_clean: bool,
) -> anyhow::Result<()> {
    grows_as(table, &ResourceConfig::TUTORIAL, primary, by, assume_clean)
}

/// Tests that the device grows online with `resize` on the Primary, when the nodes negotiate the older
/// protocol `version`. The Primary runs the implementation `by`.
pub fn grows_with_version(table: &mut Testbed, version: u32, by: Implementation) -> anyhow::Result<()> {
    grows_as(
        table,
        &ResourceConfig { protocol_max: Some(version), ..ResourceConfig::TUTORIAL },
        by,
        by,
        false,
    )
}

fn grows_as(
    table: &mut Testbed,
    config: &ResourceConfig,
    primary: Implementation,
    by: Implementation,
    assume_clean: bool,
) -> anyhow::Result<()> {
    let primary = seat_of(primary);
    let by = seat_of(by);
    let mut nodes = in_sync_as(table, [32, 32], config, primary)?;
    await_sectors(&mut nodes[primary as usize], SECTORS_32)?;
    nodes[primary as usize].run(WRITE_EVERYWHERE)?;
    nodes[0].run("dmesg -C")?;
    for node in &mut nodes {
        grow(node, 48)?;
    }
    let option = if assume_clean { " -- --assume-clean" } else { "" };
    nodes[by as usize].run(&format!("drbdadm{option} resize r0"))?;
    await_sectors(&mut nodes[primary as usize], SECTORS_48)?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    if assume_clean {
        ensure!(announced_kib(&mut nodes[0]).is_err(), "there was a resync");
    } else {
        let announced = announced_kib(&mut nodes[0])?;
        let new = (SECTORS_48 - SECTORS_32) / 2;
        ensure!(announced == new, "{announced} KiB are synced where {new} KiB are new");
    }
    nodes[primary as usize].run(WRITE_EVERYWHERE)?;
    // With `--assume-clean` the added space differs, so the disks are not compared.
    if assume_clean { tear_down(nodes) } else { compare_and_tear_down(nodes, primary as usize) }
}

/// Checks that the smaller of two disks determines the device size.
pub fn differ(table: &mut Testbed, smaller: Implementation) -> anyhow::Result<()> {
    let smaller = seat_of(smaller);
    let mib = if smaller == Host::First { [32, 48] } else { [48, 32] };
    let primary = smaller.other();
    let mut nodes = in_sync_on(table, mib, primary)?;
    await_sectors(&mut nodes[primary as usize], SECTORS_32)?;
    nodes[primary as usize].run(WRITE_EVERYWHERE)?;
    // When the smaller disk grows, the device can grow too.
    grow(&mut nodes[smaller as usize], 48)?;
    nodes[primary as usize].run("drbdadm resize r0")?;
    await_sectors(&mut nodes[primary as usize], SECTORS_48)?;
    compare_and_tear_down(nodes, primary as usize)
}

/// Checks that a node with data refuses a peer whose disk is too small for it.
pub fn too_small(table: &mut Testbed, smaller: Implementation) -> anyhow::Result<()> {
    let smaller = seat_of(smaller);
    let keeper = smaller.other();
    let mut nodes = in_sync_on(table, [48, 48], keeper)?;
    nodes[keeper as usize].run(WRITE_EVERYWHERE)?;
    nodes[smaller as usize].run("drbdadm down r0")?;
    super::loop_disks::remove_loop_devices(&mut nodes[smaller as usize])?;
    use_loop_disk(&mut nodes[smaller as usize], 32, 512)?;
    nodes[smaller as usize].run(UP)?;
    nodes[keeper as usize].await_state("StandAlone Primary/Unknown UpToDate/DUnknown")?;
    await_sectors(&mut nodes[keeper as usize], SECTORS_48)?;
    nodes[keeper as usize].run("drbdadm secondary r0")?;
    tear_down(nodes)
}

/// Checks that `resize --size` on one node shrinks and grows the device on both.
pub fn explicit_size(table: &mut Testbed, by: Implementation) -> anyhow::Result<()> {
    let by = seat_of(by);
    let mut nodes = in_sync_on(table, [32, 32], by)?;
    for (size, sectors) in [("16M", 32_768), ("24M", 49_152), ("0", SECTORS_32)] {
        nodes[by as usize].run(&format!("drbdadm -- --size={size} resize r0"))?;
        await_sectors(&mut nodes[by as usize], sectors)?;
        for node in &mut nodes {
            node.await_in_sync()?;
        }
        nodes[by as usize].run(WRITE_EVERYWHERE)?;
    }
    compare_and_tear_down(nodes, by as usize)
}

/// Checks that both implementations refuse invalid resizes with the same codes and messages.
pub fn refusals(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = connected_on(table, [32, 32], &ResourceConfig::TUTORIAL)?;
    for node in &mut nodes {
        let output = node.refused("drbdadm resize r0", 10)?;
        ensure!(output.contains("(131) Need one Primary node to resize."), "{output}");
    }
    nodes[0].run("drbdadm primary --force r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
    }
    for node in &mut nodes {
        let output = node.refused("drbdadm -- --al-stripes=1 --al-stripe-size-kB=16 resize r0", 10)?;
        ensure!(output.contains("(168) Resulting AL are too small"), "{output}");
    }
    compare_and_tear_down(nodes, 0)
}

/// Grows both disks while the resource is down. `check-resize` must move the metadata to the new end, with
/// the same output in both implementations. As between two kernels, the added space is out of sync until the
/// next resync.
pub fn grown_offline(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = in_sync_on(table, [32, 32], Host::First)?;
    nodes[0].run(WRITE_EVERYWHERE)?;
    nodes[0].run("dd if=/dev/drbd0 bs=1M iflag=direct status=none of=/run/before; drbdadm secondary r0")?;
    let mut output = Vec::new();
    for node in &mut nodes {
        node.run("drbdadm down r0")?;
        grow(node, 48)?;
        output.push(node.run("drbdadm check-resize r0 2>&1")?);
    }
    ensure!(output[0].contains("successfully moved"), "the original says {}", output[0]);
    ensure!(output[0] == output[1], "the original says\n{}and we\n{}", output[0], output[1]);
    for node in &mut nodes {
        node.run("drbdadm up r0")?;
    }
    let mut differ = Vec::new();
    for node in &mut nodes {
        node.await_in_sync()?;
        differ.push(counter(node, "oos")?);
    }
    let new = (SECTORS_48 - SECTORS_32) / 2;
    ensure!(differ == [new, new], "{differ:?} KiB are out of sync where {new} KiB are new");
    nodes[0].run("drbdadm primary r0")?;
    await_sectors(&mut nodes[0], SECTORS_48)?;
    nodes[0].run("cmp -n $(stat -c %s /run/before) /run/before /dev/drbd0; rm /run/before")?;
    nodes[1].run("drbdadm disconnect r0")?;
    nodes[0].run(WRITE_EVERYWHERE)?;
    nodes[1].run("drbdadm connect r0")?;
    compare_and_tear_down(nodes, 0)
}
