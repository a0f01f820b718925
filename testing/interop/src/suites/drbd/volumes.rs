//! Tests of a resource with two volumes, each with its own role.

use anyhow::ensure;

use super::load::Writes;
use super::reconnect::{FULL_SYNC_KIB, announced_kib};
use super::setup::{KERNELS, MIXED, UP};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{DISK_BYTES, Host, ResourceConfig, USABLE_BYTES};

/// The size of each volume's backing device: half of the node's disk.
const HALF_BYTES: u64 = DISK_BYTES / 2;

/// The usable size of a volume. Its metadata is as large as the whole disk's, because both bitmaps take one
/// page.
const VOLUME_BYTES: u64 = HALF_BYTES - (DISK_BYTES - USABLE_BYTES);

/// A configuration with short timeouts, so that a lost peer is noticed quickly.
const SHORT_TIMEOUTS: ResourceConfig =
    ResourceConfig { net: "timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };

/// A DRBD resource configuration for tests, with short timeouts and `allow-two-primaries`.
const BOTH: ResourceConfig =
    ResourceConfig { net: "allow-two-primaries; timeout 20; ping-timeout 5;", ..ResourceConfig::TUTORIAL };

/// Reconfigures a node's resource with one volume on each half of its disk.
fn split(side: &mut PairNode) -> anyhow::Result<()> {
    let disk = side.seat().disk();
    side.run(&format!(
        "set -e; mkdir -p /dev/own; disk=$(readlink -f {disk})\n\
         for v in 0 1; do\n\
         loop=$(losetup --find --show --offset $((v * {HALF_BYTES})) --sizelimit {HALF_BYTES} $disk)\n\
         ln -sfn $loop /dev/own/$v; echo $loop >/run/volume$v.loop; done\n\
         if [ -e /proc/drbd ] && [ ! -e /dev/drbd1 ]; then mknod /dev/drbd1 b 147 1; fi\n\
         volume() {{ echo \"volume $1 {{ device /dev/drbd$1; disk /dev/own/$1; meta-disk internal; }}\"; }}\n\
         sed -i \"s|device [^;]*; disk [^;]*; \\(address [^;]*;\\) meta-disk internal;|\\1 $(volume 0) $(volume 1)|\" \
         /etc/drbd.d/r0.res"
    ))?;
    Ok(())
}

/// Shuts down a DRBD test node: takes the resource down, detaches its volumes' loop devices and flushes its
/// disk image.
fn end(mut node: PairNode) -> anyhow::Result<()> {
    node.run(
        "set -e; drbdadm down r0; sync; for f in /run/volume*.loop; do losetup -d $(cat $f); done; sync",
    )?;
    Ok(())
}

/// Starts two nodes with two fresh volumes each, and waits until they are connected.
fn connected(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    config: &ResourceConfig,
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes = [
        table.start_node(Host::First, implementations[0], config)?,
        table.start_node(Host::Second, implementations[1], config)?,
    ];
    for node in &mut nodes {
        split(node)?;
        node.run(UP)?;
    }
    for volume in 0..2 {
        await_both(&mut nodes, volume, "Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok(nodes)
}

fn await_both(nodes: &mut [PairNode; 2], volume: usize, pattern: &str) -> anyhow::Result<()> {
    nodes.iter_mut().try_for_each(|node| node.await_state_of(&format!("r0/{volume}"), pattern))
}

/// Waits until `volume` is in sync, with the node at index `primary` as its Primary.
fn await_in_sync(nodes: &mut [PairNode; 2], volume: usize, primary: usize) -> anyhow::Result<()> {
    let object = format!("r0/{volume}");
    nodes[primary].await_state_of(&object, "Connected Primary/Secondary UpToDate/UpToDate")?;
    nodes[1 - primary].await_state_of(&object, "Connected Secondary/Primary UpToDate/UpToDate")
}

/// Checks that both volumes are identical on both disks and hold all acknowledged writes.
fn compare(table: &Testbed, writes: &[Writes; 2]) -> anyhow::Result<()> {
    let disks = [table.content(Host::First)?, table.content(Host::Second)?];
    for (volume, writes) in writes.iter().enumerate() {
        let from = volume * HALF_BYTES as usize;
        let [first, second] = disks.each_ref().map(|disk| &disk[from..from + VOLUME_BYTES as usize]);
        let differs = (0..first.len()).find(|&at| first[at] != second[at]);
        ensure!(differs.is_none(), "volume {volume} differs from byte {differs:?} on");
        writes.check(first)?;
    }
    Ok(())
}

/// Makes each node Primary for one volume and pulls the cable under load. Each volume must resync from its
/// own Primary. Then repeats that with the roles swapped.
pub fn roles(table: &mut Testbed, implementations: [Implementation; 2]) -> anyhow::Result<()> {
    let mut nodes = connected(table, implementations, &BOTH)?;
    let ours = Host::ALL[usize::from(implementations[1] == Implementation::Ours)];
    for (volume, node) in nodes.iter_mut().enumerate() {
        node.run(&format!("drbdadm primary --force r0/{volume}"))?;
    }
    let mut writes = [Writes::to(0), Writes::to(1)];
    for round in 0..2 {
        let primary = |volume: usize| (volume + round) % 2;
        for (volume, writes) in writes.iter_mut().enumerate() {
            await_in_sync(&mut nodes, volume, primary(volume))?;
            writes.start(&mut nodes[primary(volume)])?;
        }
        table.set_cable(ours, false)?;
        for volume in 0..2 {
            let object = format!("r0/{volume}");
            nodes[primary(volume)].await_state_of(&object, "WFConnection Primary/Unknown UpToDate/*")?;
            nodes[1 - primary(volume)].await_state_of(&object, "WFConnection Secondary/Unknown *")?;
        }
        table.set_cable(ours, true)?;
        for (volume, writes) in writes.iter_mut().enumerate() {
            await_in_sync(&mut nodes, volume, primary(volume))?;
            writes.stop(&mut nodes[primary(volume)])?;
            nodes[primary(volume)].run(&format!("drbdadm secondary r0/{volume}"))?;
        }
        if round == 0 {
            for volume in 0..2 {
                nodes[1 - primary(volume)].run(&format!("drbdadm primary r0/{volume}"))?;
            }
        }
    }
    nodes.into_iter().try_for_each(end)?;
    compare(table, &writes)
}

/// Checks that without `allow-two-primaries` all Primary volumes are on one node, and that a failed promotion
/// does not affect the other volume.
pub fn one_primary_node(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = connected(table, MIXED, &SHORT_TIMEOUTS)?;
    for primary in 0..2 {
        let own = primary;
        let other = 1 - primary;
        let object = format!("r0/{own}");
        nodes[primary].run(&format!("drbdadm primary --force {object}"))?;
        await_in_sync(&mut nodes, own, primary)?;
        let output = nodes[1 - primary].refused(&format!("drbdadm primary r0/{other}"), 11)?;
        ensure!(output.contains("(-20) Other vol primary on peer not allowed by config"), "{output}");
        if primary == 0 {
            // The other volume has never been synced.
            let output = nodes[primary].refused("drbdadm primary r0", 17)?;
            ensure!(output.contains("1: State change failed: (-2)"), "{output}");
        }
        let roles = nodes[primary].run("drbdadm role r0")?;
        let expected = ["Primary/Secondary", "Secondary/Secondary"];
        ensure!(roles.lines().eq([expected[own], expected[other]]), "{roles}");
        nodes[primary].run(&format!("drbdadm secondary {object}"))?;
        await_both(&mut nodes, own, "Connected Secondary/Secondary *")?;
    }
    nodes.into_iter().try_for_each(end)
}

/// Shuts down the test node on the host `leaving`, which is Secondary, and starts a node with the DRBD
/// `implementation` on the same disk. The Primary's workloads continue meanwhile.
fn replace(
    table: &mut Testbed,
    nodes: [PairNode; 2],
    leaving: Host,
    implementation: Implementation,
) -> anyhow::Result<[PairNode; 2]> {
    let [first, second] = nodes;
    let (gone, mut stays) = if leaving == Host::First { (first, second) } else { (second, first) };
    end(gone)?;
    for volume in 0..2 {
        stays.await_state_of(&format!("r0/{volume}"), "WFConnection Primary/Unknown UpToDate/*")?;
    }
    stays.run("dmesg -C 2>/dev/null; true")?;
    let mut comes = table.take_over(leaving, implementation)?;
    comes.configure(&SHORT_TIMEOUTS)?;
    split(&mut comes)?;
    comes.run("drbdadm up r0")?;
    let mut nodes = if leaving == Host::First { [comes, stays] } else { [stays, comes] };
    for volume in 0..2 {
        await_in_sync(&mut nodes, volume, leaving.other() as usize)?;
    }
    if let Some(kernel) = nodes.iter_mut().find(|node| matches!(node, PairNode::Kernel(_))) {
        let kib = announced_kib(kernel)?;
        ensure!(kib < FULL_SYNC_KIB / 2, "{}: {kib} KiB were sent: that is a full sync", leaving.name());
    }
    Ok(nodes)
}

/// Migrates a pair of kernel nodes to Lockstep and back, one node at a time, under load on both volumes.
pub fn takeover(table: &mut Testbed) -> anyhow::Result<()> {
    let mut nodes = connected(table, KERNELS, &SHORT_TIMEOUTS)?;
    nodes[0].run("drbdadm primary --force r0")?;
    let mut writes = [Writes::to(0), Writes::to(1)];
    for implementation in [Implementation::Ours, Implementation::Kernel] {
        for leaving in [Host::Second, Host::First] {
            let primary = leaving.other() as usize;
            for (volume, writes) in writes.iter_mut().enumerate() {
                await_in_sync(&mut nodes, volume, primary)?;
                writes.start(&mut nodes[primary])?;
            }
            nodes = replace(table, nodes, leaving, implementation)?;
            for writes in &mut writes {
                writes.stop(&mut nodes[primary])?;
            }
            nodes[primary].run("drbdadm secondary r0")?;
            nodes[1 - primary].run("drbdadm primary r0")?;
        }
    }
    nodes.into_iter().try_for_each(end)?;
    compare(table, &writes)
}
