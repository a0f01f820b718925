//! Volumes as block devices: backing files, their loop devices, and blocking writes during a power cut.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use uuid::Uuid;

use crate::error::{Context, Error, Result};
use crate::incarnation::{Disk, Incarnation};
use crate::layout::Lab;
use crate::loopdev::LoopDevice;
use crate::partition;
use crate::state::{Volume, VolumeKind};
use crate::store;
use crate::udev;
use block::mountinfo;

/// `EXT4_IOC_SHUTDOWN`, `_IOR('X', 125, __u32)`, which XFS, F2FS and GFS2 also implement.
const FS_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587D;

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: shut down without writing the journal.
const NOLOGFLUSH: u32 = 2;

/// How long to wait for the last user of a loop device to close it.
const UNBIND_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the sparse backing file of a new volume.
pub fn create(lab: &Lab, volume: Uuid, size_gib: u64) -> Result<()> {
    let path = lab.volume_file(volume);
    let make = || -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create_new(&path)?.set_len(size_gib << 30)
    };
    make().context(|| format!("create {}", path.display()))
}

/// Removes a volume's backing file, if it exists.
pub fn remove(lab: &Lab, volume: Uuid) -> Result<()> {
    let path = lab.volume_file(volume);
    clear_immutable(&path);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.context(|| format!("remove {}", path.display())),
    }
}

/// Binds a volume to a loop device. Unless the volume is raw, the lab's volume daemon must be running, and
/// direct I/O is used so that nothing is cached between the server's page cache and that daemon.
pub fn bind(lab: &Lab, volume: &Volume) -> Result<LoopDevice> {
    udev::hide_volumes();
    let path = match volume.kind {
        VolumeKind::Raw => lab.volume_file(volume.id),
        VolumeKind::Sata | VolumeKind::Ssd | VolumeKind::Volatile => store::file(lab, volume),
    };
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&path)
        .context(|| format!("open {}", path.display()))?;
    LoopDevice::bind(&file, volume.kind != VolumeKind::Raw)
        .context(|| format!("bind a loop device to {}", path.display()))
}

/// Returns the loop devices bound to the volume, except those left over from a forced detach. Matches by file
/// name, because the kernel reports the path relative to whichever mount it was opened from.
fn loop_devices(volume: &Volume) -> Vec<LoopDevice> {
    let name = store::file_name(volume);
    let bound = LoopDevice::bound().into_iter();
    bound.filter(|(_, path)| path.to_string_lossy().contains(&name)).map(|(device, _)| device).collect()
}

/// Removes a volume's partitions and unbinds its loop devices. Fails if one stays open.
pub fn unbind(volume: &Volume) -> Result<()> {
    for device in loop_devices(volume) {
        partition::clear(device);
        device.unbind(UNBIND_TIMEOUT).context(|| format!("unbind {}", device.node().display()))?;
    }
    Ok(())
}

/// Unbinds a volume's loop devices without waiting. One that is still open disappears on its last close;
/// until then the store fails its I/O.
pub fn unbind_lazily(volume: &Volume) -> Result<()> {
    for device in loop_devices(volume) {
        partition::clear(device);
        device.unbind_lazily().context(|| format!("unbind {}", device.node().display()))?;
    }
    Ok(())
}

/// Grows a volume's backing file and updates the size of its loop devices.
pub fn extend(lab: &Lab, volume: &Volume, size_gib: u64) -> Result<()> {
    let path = lab.volume_file(volume.id);
    let grow = || OpenOptions::new().write(true).open(&path)?.set_len(size_gib << 30);
    grow().context(|| format!("extend {}", path.display()))?;
    store::resize(lab, volume.id)?;
    for device in loop_devices(volume) {
        if volume.kind != VolumeKind::Raw {
            // A stat makes the kernel fetch the new size from the store.
            let file = store::file(lab, volume);
            fs::metadata(&file).context(|| format!("stat {}", file.display()))?;
        }
        device.update_size().context(|| format!("extend {}", device.node().display()))?;
    }
    Ok(())
}

/// Describes what is using a disk in a running server, or returns `None` if it can be detached.
pub fn user_of(incarnation: &Incarnation, disk: &Disk) -> Option<String> {
    let device = LoopDevice(disk.loop_index);
    let mut numbers: Vec<(u32, u32)> = device.partitions().iter().map(|p| p.device).collect();
    numbers.extend(device.device());
    let mounts = mountinfo::of(incarnation.init.pid).unwrap_or_default();
    if let Some(mount) = mounts.iter().find(|mount| numbers.contains(&mount.device)) {
        return Some(format!("it is mounted on {}", mount.point));
    }
    if let Some((pid, name)) = find_opener(&numbers) {
        return Some(format!("process {pid} ({name}) has it open"));
    }
    (!device.is_unclaimed()).then(|| "the kernel has it in use (swap, a loop device or a mapping)".to_owned())
}

/// Returns the id and name of a process that has one of these block devices open.
fn find_opener(numbers: &[(u32, u32)]) -> Option<(i32, String)> {
    let processes = fs::read_dir("/proc").ok()?.flatten();
    for pid in processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()) {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        let open = |path: &Path| {
            fs::metadata(path).is_ok_and(|file| {
                let device = (rustix::fs::major(file.rdev()), rustix::fs::minor(file.rdev()));
                file.mode() & libc::S_IFMT == libc::S_IFBLK && numbers.contains(&device)
            })
        };
        if descriptors.map(|entry| entry.path()).any(|path| open(&path)) {
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            return Some((pid, name.trim().to_owned()));
        }
    }
    None
}

/// Stops all further writes from reaching the volume. This is the first step of a power cut.
///
/// # Errors
/// The volume may still accept writes.
pub fn block_writes(lab: &Lab, incarnation: &Incarnation, volume: &Volume, disk: &Disk) -> Result<()> {
    if volume.kind != VolumeKind::Raw {
        return store::cut(lab, volume.id);
    }
    let path = lab.volume_file(volume.id);
    let frozen = set_immutable(&path);
    let mut numbers: Vec<(u32, u32)> =
        LoopDevice(disk.loop_index).partitions().iter().map(|p| p.device).collect();
    numbers.extend(LoopDevice(disk.loop_index).device());
    let mounts = mountinfo::of(incarnation.init.pid).unwrap_or_default();
    for mount in mounts.iter().filter(|mount| numbers.contains(&mount.device)) {
        let shut = shut_down(&incarnation.host_path(&mount.point));
        if let (Err(error), Err(_)) = (&shut, &frozen) {
            return Err(Error::refused(format!(
                "volume {} of type raw: neither its file nor the {} on {} could be stopped: {error}",
                volume.display_name(),
                mount.kind,
                mount.point
            )));
        }
    }
    Ok(())
}

/// Sets the immutable flag. File systems that check it on each write, such as ext4, then also reject writes
/// through open descriptors.
fn set_immutable(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    Ok(ioctl_setflags(&file, ioctl_getflags(&file)? | IFlags::IMMUTABLE)?)
}

/// Shuts a mounted file system down at once, without writing its journal.
fn shut_down(mount_point: &Path) -> io::Result<()> {
    let directory = File::open(mount_point)?;
    let flags = NOLOGFLUSH;
    // SAFETY: the request takes a pointer to a u32, which lives through the call.
    let rc = unsafe { libc::ioctl(directory.as_raw_fd(), FS_IOC_SHUTDOWN, &raw const flags) };
    if rc < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Clears the immutable flag that a power cut sets on a raw volume's backing file.
pub fn clear_immutable(path: &Path) {
    let thaw = || -> io::Result<()> {
        let file = File::open(path)?;
        let flags = ioctl_getflags(&file)?;
        if flags.contains(IFlags::IMMUTABLE) {
            ioctl_setflags(&file, flags - IFlags::IMMUTABLE)?;
        }
        Ok(())
    };
    // If the file system has no such flag, it was never set.
    let _ = thaw();
}
