//! Helpers for per-scenario loop devices inside the nodes, which can grow and can have other sector sizes.

use anyhow::ensure;

use super::table::Party;
use crate::side::Side;

/// Creates a loop device of `mib` MiB on a node, at /dev/own/`what`.
pub fn put(side: &mut Party, what: &str, mib: u32, sector_bytes: u32) -> anyhow::Result<()> {
    side.run(&format!(
        "set -e\n\
         truncate -s {mib}M /run/{what}.img\n\
         loop=$(losetup --find --show --sector-size {sector_bytes} /run/{what}.img)\n\
         mkdir -p /dev/own; ln -sfn $loop /dev/own/{what}; echo $loop >/run/{what}.loop"
    ))?;
    Ok(())
}

/// Creates a loop device on a node and makes it the resource's backing device.
pub fn put_disk(side: &mut Party, mib: u32, sector_bytes: u32) -> anyhow::Result<()> {
    put(side, "disk", mib, sector_bytes)?;
    let disk = side.seat().disk();
    side.run(&format!("ln -sfn /dev/own/disk {disk}"))?;
    Ok(())
}

/// Replaces `meta-disk internal` in a node's configuration with `setting`.
pub fn meta_elsewhere(side: &mut Party, words: &str) -> anyhow::Result<()> {
    side.run(&format!("sed -i 's|meta-disk internal|{words}|' /etc/drbd.d/r0.res"))?;
    Ok(())
}

/// Resizes the loop device from [`put_disk`] to `mib` MiB.
pub fn grow(side: &mut Party, mib: u32) -> anyhow::Result<()> {
    side.run(&format!("truncate -s {mib}M /run/disk.img && losetup -c $(cat /run/disk.loop)"))?;
    Ok(())
}

/// Waits until /dev/drbd0 on a Primary has `sectors` sectors.
pub fn await_sectors(side: &mut Party, sectors: u64) -> anyhow::Result<()> {
    let said = side.run(&format!(
        "for i in $(seq 300); do s=$(blockdev --getsz /dev/drbd0); [ $s = {sectors} ] && break; sleep 0.1; done; echo $s"
    ))?;
    ensure!(said.trim() == sectors.to_string(), "the device has {} sectors, not {sectors}", said.trim());
    Ok(())
}

/// Checks that both nodes read the same data from their devices, then tears them down.
pub fn part(mut parties: [Party; 2], primary: usize) -> anyhow::Result<()> {
    let mut digests = Vec::new();
    parties[primary].run("drbdadm secondary r0")?;
    for party in &mut parties {
        party.await_in_sync()?;
        party.run("drbdadm primary r0")?;
        digests.push(party.device_digest()?);
        party.run("drbdadm secondary r0")?;
    }
    ensure!(digests[0] == digests[1], "the devices differ");
    gone(parties)
}

/// Takes the resource down on both nodes and removes their loop devices.
pub fn gone(parties: [Party; 2]) -> anyhow::Result<()> {
    for mut party in parties {
        party.run("drbdadm down r0")?;
        lose(&mut party)?;
    }
    Ok(())
}

/// Removes a node's loop devices and their backing files.
pub fn lose(side: &mut Party) -> anyhow::Result<()> {
    side.run("for f in /run/*.loop; do losetup -d $(cat $f); done; rm -f /run/*.loop /run/*.img")?;
    Ok(())
}
