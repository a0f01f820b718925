//! Helpers for per-scenario loop devices inside the nodes, which can grow and can have other sector sizes.

use anyhow::ensure;

use super::testbed::PairNode;
use crate::drbd_node::DrbdNode;

/// Creates a loop device of `mib` MiB on a node, at /dev/own/`what`.
pub fn create_loop_device(
    side: &mut PairNode,
    what: &str,
    mib: u32,
    sector_bytes: u32,
) -> anyhow::Result<()> {
    side.run(&format!(
        "set -e\n\
         truncate -s {mib}M /run/{what}.img\n\
         loop=$(losetup --find --show --sector-size {sector_bytes} /run/{what}.img)\n\
         mkdir -p /dev/own; ln -sfn $loop /dev/own/{what}; echo $loop >/run/{what}.loop"
    ))?;
    Ok(())
}

/// Creates a loop device on a node and makes it the resource's backing device.
pub fn use_loop_disk(side: &mut PairNode, mib: u32, sector_bytes: u32) -> anyhow::Result<()> {
    create_loop_device(side, "disk", mib, sector_bytes)?;
    let disk = side.seat().disk();
    side.run(&format!("ln -sfn /dev/own/disk {disk}"))?;
    Ok(())
}

/// Replaces `meta-disk internal` in a node's configuration with `setting`.
pub fn set_meta_disk(side: &mut PairNode, setting: &str) -> anyhow::Result<()> {
    side.run(&format!("sed -i 's|meta-disk internal|{setting}|' /etc/drbd.d/r0.res"))?;
    Ok(())
}

/// Resizes the loop device from [`use_loop_disk`] to `mib` MiB.
pub fn grow(side: &mut PairNode, mib: u32) -> anyhow::Result<()> {
    side.run(&format!("truncate -s {mib}M /run/disk.img && losetup -c $(cat /run/disk.loop)"))?;
    Ok(())
}

/// Waits until /dev/drbd0 on a Primary has `sectors` sectors.
pub fn await_sectors(side: &mut PairNode, sectors: u64) -> anyhow::Result<()> {
    let output = side.run(&format!(
        "for i in $(seq 300); do s=$(blockdev --getsz /dev/drbd0); [ $s = {sectors} ] && break; sleep 0.1; done; echo $s"
    ))?;
    ensure!(output.trim() == sectors.to_string(), "the device has {} sectors, not {sectors}", output.trim());
    Ok(())
}

/// Checks that both nodes read the same data from their devices, then tears them down.
pub fn compare_and_tear_down(mut nodes: [PairNode; 2], primary: usize) -> anyhow::Result<()> {
    let mut digests = Vec::new();
    nodes[primary].run("drbdadm secondary r0")?;
    for node in &mut nodes {
        node.await_in_sync()?;
        node.run("drbdadm primary r0")?;
        digests.push(node.device_digest()?);
        node.run("drbdadm secondary r0")?;
    }
    ensure!(digests[0] == digests[1], "the devices differ");
    tear_down(nodes)
}

/// Takes the resource down on both nodes and removes their loop devices.
pub fn tear_down(nodes: [PairNode; 2]) -> anyhow::Result<()> {
    for mut node in nodes {
        node.run("drbdadm down r0")?;
        remove_loop_devices(&mut node)?;
    }
    Ok(())
}

/// Removes a node's loop devices and their backing files.
pub fn remove_loop_devices(side: &mut PairNode) -> anyhow::Result<()> {
    side.run("for f in /run/*.loop; do losetup -d $(cat $f); done; rm -f /run/*.loop /run/*.img")?;
    Ok(())
}
