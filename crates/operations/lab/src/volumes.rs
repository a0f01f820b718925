//! The `nova volume-*` commands.

use uuid::Uuid;

use crate::disk;
use crate::error::{Context, Error, Result};
use crate::incarnation::{Disk, Incarnation};
use crate::layout::{Lab, LabLock};
use crate::loopdev::LoopDevice;
use crate::sparse_copy;
use crate::state::{Attachment, Records, Snapshot, Volume, VolumeKind};
use crate::store;

/// The largest volume: slightly below the file size limit of ext4 with 4 KiB blocks.
const SIZE_GIB_MAX: u64 = 16_000;

const NAME_CHARS_MAX: usize = 255;

fn parse_size_gib(verb: &str, size: &str) -> Result<u64> {
    let refused = |message: String| Err(Error::refused(format!("{verb}: {message}")));
    let Ok(size_gib) = size.parse::<u64>() else {
        return refused(format!("size {size:?} is not a number of GB"));
    };
    if !(1..=SIZE_GIB_MAX).contains(&size_gib) {
        return refused(format!("a size of {size_gib} GB; sizes are 1 to {SIZE_GIB_MAX}"));
    }
    Ok(size_gib)
}

/// Rejects a display name that is too long or contains control characters.
pub fn check_display_name(verb: &str, name: &str) -> Result<()> {
    if name.chars().count() > NAME_CHARS_MAX || name.chars().any(char::is_control) {
        return Err(Error::refused(format!(
            "{verb}: display name {name:?}: use up to {NAME_CHARS_MAX} printable characters"
        )));
    }
    Ok(())
}

/// Creates a volume, empty or from a snapshot. `size` is in GiB and must be at least the snapshot's size.
pub fn create(lab: &Lab, name: &str, kind: VolumeKind, size: &str, snapshot: Option<&str>) -> Result<Volume> {
    let refused = |message: String| Err(Error::refused(format!("volume-create: {message}")));
    let size_gib = parse_size_gib("volume-create", size)?;
    check_display_name("volume-create", name)?;
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    if let Some(same) = records.volumes.iter().find(|volume| !name.is_empty() && volume.name == name) {
        return refused(format!("volume {name} exists already, with id {}", same.id));
    }
    let snapshot = snapshot
        .map(|wanted| records.snapshot("volume-create: --snapshot-id", wanted).cloned())
        .transpose()?;
    if let Some(snapshot) = snapshot.as_ref().filter(|snapshot| snapshot.size_gib > size_gib) {
        return refused(format!(
            "snapshot {} has {} GB, which a volume of {size_gib} GB cannot hold",
            snapshot.display_name(),
            snapshot.size_gib
        ));
    }
    let id = Uuid::new_v4();
    let seed = id.as_u64_pair().0;
    let volume = Volume {
        id,
        name: name.to_owned(),
        size_gib,
        kind,
        seed,
        attachment: None,
        faults: Vec::new(),
        generation: 0,
    };
    match snapshot {
        None => disk::create(lab, id, size_gib)?,
        Some(snapshot) => {
            sparse_copy::copy(&lab.snapshot_file(snapshot.id), &lab.volume_file(id))?;
            if let Err(error) = disk::extend(lab, &volume, size_gib) {
                // Report the original error.
                let _ = disk::remove(lab, id);
                return Err(error);
            }
        }
    }
    records.volumes.push(volume.clone());
    records.save(lab, &lock)?;
    Ok(volume)
}

/// Deletes a volume. Fails if it is attached or has snapshots.
pub fn delete(lab: &Lab, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let volume = records.volume("volume-delete", wanted)?.clone();
    if let Some(attachment) = &volume.attachment {
        return Err(Error::refused(format!(
            "volume-delete: volume {} is attached to server {} as /dev/{}; detach it first",
            volume.display_name(),
            server_name(&records, attachment),
            attachment.device
        )));
    }
    let snapshots: Vec<String> = (records.snapshots.iter())
        .filter(|snapshot| snapshot.volume == volume.id)
        .map(Snapshot::display_name)
        .collect();
    if !snapshots.is_empty() {
        return Err(Error::refused(format!(
            "volume-delete: volume {} has snapshots ({}); delete them first",
            volume.display_name(),
            snapshots.join(", ")
        )));
    }
    records.volumes.retain(|other| other.id != volume.id);
    records.save(lab, &lock)?;
    store::close(lab, volume.id)?;
    disk::remove(lab, volume.id)
}

/// Grows a volume. A running server sees the new size at once; partitions are unchanged.
pub fn extend(lab: &Lab, wanted: &str, size: &str) -> Result<()> {
    let size_gib = parse_size_gib("volume-extend", size)?;
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let volume = records.volume("volume-extend", wanted)?.clone();
    if size_gib <= volume.size_gib {
        return Err(Error::refused(format!(
            "volume-extend: volume {} has {} GB; the new size must be more, {size_gib} GB is not",
            volume.display_name(),
            volume.size_gib
        )));
    }
    disk::extend(lab, &volume, size_gib)?;
    if let Some(record) = records.volumes.iter_mut().find(|record| record.id == volume.id) {
        record.size_gib = size_gib;
    }
    records.save(lab, &lock)
}

fn server_name(records: &Records, attachment: &Attachment) -> String {
    records.server_by_id(attachment.server).map_or_else(|| attachment.server.to_string(), |s| s.name.clone())
}

/// Validates a device path and returns its name below /dev. Rejects `xvda`, the server's root disk.
fn device_name(wanted: &str) -> Result<String> {
    let name = wanted.strip_prefix("/dev/").unwrap_or_default();
    let letter = ["xvd", "sd", "vd"].iter().find_map(|prefix| name.strip_prefix(prefix));
    match letter.map(str::as_bytes) {
        Some([b'b'..=b'z']) => Ok(name.to_owned()),
        Some([b'a']) => Err(Error::refused(format!(
            "volume-attach: {wanted} is the server's own root disk; use /dev/xvdb to /dev/xvdz, or auto"
        ))),
        _ => Err(Error::refused(format!(
            "volume-attach: {wanted:?} is not a valid device name; use /dev/xvdb to /dev/xvdz, or auto"
        ))),
    }
}

/// Attaches a volume to a running or stopped server. Returns the server's id and the updated volume.
pub fn attach(lab: &Lab, server: &str, volume: &str, device: &str) -> Result<(Uuid, Volume)> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let server = records.server("volume-attach", server)?.clone();
    let mut volume = records.volume("volume-attach", volume)?.clone();
    if let Some(attachment) = &volume.attachment {
        return Err(Error::refused(format!(
            "volume-attach: volume {} is attached to server {} as /dev/{} already",
            volume.display_name(),
            server_name(&records, attachment),
            attachment.device
        )));
    }
    let taken =
        |name: &str| records.volumes_of(server.id).find(|(_, d)| *d == name).map(|(v, _)| v.display_name());
    let device = if device == "auto" {
        let free = (b'b'..=b'z').map(|letter| format!("xvd{}", letter as char)).find(|n| taken(n).is_none());
        free.ok_or_else(|| Error::refused("volume-attach: no free device from /dev/xvdb to /dev/xvdz"))?
    } else {
        device_name(device)?
    };
    if let Some(other) = taken(&device) {
        return Err(Error::refused(format!(
            "volume-attach: /dev/{device} of server {} is taken by volume {other}",
            server.name
        )));
    }
    let attachment = Attachment { server: server.id, device: device.clone() };
    volume.attachment = Some(attachment.clone());
    if let Some(record) = records.volumes.iter_mut().find(|record| record.id == volume.id) {
        record.attachment = Some(attachment);
    }
    let Some(incarnation) = Incarnation::running(lab, server.id)? else {
        records.save(lab, &lock)?;
        return Ok((server.id, volume));
    };
    store::ensure_running(lab, &lock)?;
    let loop_device = disk::bind(lab, &volume)?;
    let mut with = incarnation.clone();
    with.disks.push(Disk { volume: volume.id, device, loop_index: loop_device.0 });
    let plugged = with.save(lab, server.id, &lock).and_then(|()| store::refresh(lab));
    if let Err(error) = plugged.and_then(|()| records.save(lab, &lock)) {
        // Roll back. Anything that remains is cleaned up when the server stops.
        incarnation.save(lab, server.id, &lock)?;
        let _ = store::refresh(lab);
        let _ = disk::unbind(&volume);
        return Err(error);
    }
    Ok((server.id, volume))
}

/// Detaches a volume. It must be unused unless `force` is set; a raw volume must always be unused.
pub fn detach(lab: &Lab, server: &str, volume: &str, force: bool) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let server = records.server("volume-detach", server)?.clone();
    let volume = records.volume("volume-detach", volume)?.clone();
    match &volume.attachment {
        Some(attachment) if attachment.server == server.id => {}
        other => {
            let place = other.as_ref().map_or("not attached".to_owned(), |attachment| {
                format!("attached to server {}", server_name(&records, attachment))
            });
            return Err(Error::refused(format!(
                "volume-detach: volume {} is {place}, not to server {}",
                volume.display_name(),
                server.name
            )));
        }
    }
    if let Some(mut incarnation) = Incarnation::running(lab, server.id)?
        && let Some(index) = incarnation.disks.iter().position(|disk| disk.volume == volume.id)
    {
        let disk = incarnation.disks[index].clone();
        let holder = disk::user_of(&incarnation, &disk);
        if force && volume.kind != VolumeKind::Raw {
            return force_detach(lab, &lock, &mut records, incarnation, &volume);
        }
        if let Some(holder) = holder {
            let hint = match volume.kind {
                VolumeKind::Raw if force => "; --force does not work for volumes of type raw",
                _ => "",
            };
            return Err(Error::refused(format!(
                "volume-detach: volume {} is in use on server {} as /dev/{}: {holder}{hint}",
                volume.display_name(),
                server.name,
                disk.device
            )));
        }
        if volume.hangs() {
            return Err(Error::refused(format!(
                "volume-detach: volume {} hangs, so its last writes cannot be flushed; heal it, or use \
                 --force",
                volume.display_name()
            )));
        }
        // Flush data that was written through the device node.
        LoopDevice(disk.loop_index)
            .open(true)
            .and_then(|node| node.sync_all())
            .context(|| format!("flush /dev/{}", disk.device))?;
        incarnation.disks.remove(index);
        incarnation.save(lab, server.id, &lock)?;
        store::refresh(lab)?;
    }
    disk::unbind(&volume)?;
    if let Some(record) = records.volumes.iter_mut().find(|record| record.id == volume.id) {
        record.attachment = None;
    }
    records.save(lab, &lock)
}

/// Forcibly detaches a volume from a running server. Its users get I/O errors, and unflushed data may be lost
/// as in a power cut. The generation is incremented, so the old loop device can never reach the volume again.
fn force_detach(
    lab: &Lab,
    lock: &LabLock,
    records: &mut Records,
    mut incarnation: Incarnation,
    volume: &Volume,
) -> Result<()> {
    let Some(attachment) = volume.attachment.clone() else { return Ok(()) };
    store::cut(lab, volume.id)?;
    incarnation.disks.retain(|disk| disk.volume != volume.id);
    incarnation.save(lab, attachment.server, lock)?;
    if let Some(record) = records.volumes.iter_mut().find(|record| record.id == volume.id) {
        record.attachment = None;
        record.generation += 1;
    }
    records.save(lab, lock)?;
    store::refresh(lab)?;
    disk::unbind_lazily(volume)
}

#[cfg(test)]
mod tests {
    use super::device_name;

    #[test]
    fn device_names() {
        assert_eq!(device_name("/dev/xvdf").expect("the tutorial's"), "xvdf");
        for wrong in ["xvdb", "/dev/xvda", "/dev/xvdb1", "/dev/../xvdb", "/dev/devicename", "/dev/", ""] {
            assert!(device_name(wrong).is_err(), "{wrong:?} was taken");
        }
    }
}
