//! The loop devices of the lab's volumes: finding them in sysfs, binding them, and waiting for their release.
//!
//! Unlike DRBD's frontend, the lab keeps no descriptor open: a device outlives the command that bound it, and
//! is identified by its number.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use block::loop_ioctl::{self, LO_FLAGS_DIRECT_IO, LO_FLAGS_PARTSCAN, LoopConfig};
use units::SectorRange;

/// How often to retry when another process takes the free loop device first.
const BIND_ATTEMPTS_MAX: u32 = 64;

/// A loop device on the host, identified by its number.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct LoopDevice(pub u32);

/// One binding of a loop device to a backing file.
///
/// A device with `LO_FLAGS_AUTOCLEAR` is unbound on its last close, and any process of the host may then bind the
/// same number. The kernel's disk sequence number tells the two bindings apart.
#[derive(Clone, Copy, Debug)]
pub struct Binding {
    device: LoopDevice,
    /// `None` before Linux 5.15, which has no sequence numbers.
    sequence: Option<u64>,
}

impl Binding {
    /// Identifies the device's current binding.
    pub fn of(device: LoopDevice) -> Self {
        Self { device, sequence: device.sequence() }
    }

    pub fn device(self) -> LoopDevice {
        self.device
    }

    /// Unbinds the device as [`LoopDevice::unbind`] does, unless this binding has ended already.
    pub fn release(self, timeout: Duration) -> io::Result<()> {
        let is_current = || self.device.sequence() == self.sequence;
        let Some(bound_to) = self.device.backing_file().filter(|_| is_current()) else { return Ok(()) };
        // An open device cannot be rebound, so the second check stays valid until the ioctl.
        let cleared = self
            .device
            .open(false)
            .and_then(|node| if is_current() { loop_ioctl::clear(&node) } else { Ok(()) });
        match cleared {
            Err(error) if error.raw_os_error() != Some(libc::ENXIO) => return Err(error),
            _ => {}
        }
        let deadline = Instant::now() + timeout;
        while is_current() && self.device.backing_file().as_ref() == Some(&bound_to) {
            if Instant::now() > deadline {
                return Err(io::Error::from(io::ErrorKind::ResourceBusy));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }
}

/// A partition that the kernel currently has on a device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct KernelPartition {
    /// The partition number, starting at 1.
    pub number: u32,
    pub sectors: SectorRange,
    /// The major and minor device number.
    pub device: (u32, u32),
}

impl LoopDevice {
    /// Lists all bound loop devices with the paths of their backing files.
    pub fn bound() -> Vec<(Self, PathBuf)> {
        fs::read_dir("/sys/block")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.strip_prefix("loop")?.parse().ok())
            .filter_map(|index| Some((Self(index), Self(index).backing_file()?)))
            .collect()
    }

    /// Binds a free loop device to `file`.
    pub fn bind(file: &File, direct_io: bool) -> io::Result<Self> {
        let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
        // The lab reads partition tables itself, with a timeout. A scan by the kernel would block on a hung
        // disk.
        let partscan = if partitions_need_partscan() { LO_FLAGS_PARTSCAN } else { 0 };
        let flags = partscan | if direct_io { LO_FLAGS_DIRECT_IO } else { 0 };
        let config = LoopConfig::new(file.as_raw_fd(), 512, flags);
        let mut attempts: u32 = 0;
        loop {
            let device = Self(loop_ioctl::free_device(&control)?);
            let bound = device.open(true).and_then(|node| loop_ioctl::configure(&node, &config));
            attempts += 1;
            match bound {
                Ok(()) => return Ok(device),
                Err(error) if error.raw_os_error() == Some(libc::EBUSY) && attempts < BIND_ATTEMPTS_MAX => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the path of the device node on the host.
    pub fn node(self) -> PathBuf {
        PathBuf::from(format!("/dev/loop{}", self.0))
    }

    fn sysfs(self) -> PathBuf {
        PathBuf::from(format!("/sys/block/loop{}", self.0))
    }

    pub fn open(self, write: bool) -> io::Result<File> {
        OpenOptions::new().read(true).write(write).open(self.node())
    }

    /// Returns the major and minor number of the whole disk.
    pub fn device(self) -> io::Result<(u32, u32)> {
        device_number(&self.sysfs().join("dev"))
    }

    /// Returns the path of the backing file, or `None` if the device is unbound.
    pub fn backing_file(self) -> Option<PathBuf> {
        let path = fs::read_to_string(self.sysfs().join("loop/backing_file")).ok()?;
        Some(PathBuf::from(path.trim_end_matches('\n')))
    }

    /// Returns the kernel's disk sequence number, which changes whenever the device is bound or unbound.
    fn sequence(self) -> Option<u64> {
        fs::read_to_string(self.sysfs().join("diskseq")).ok()?.trim().parse().ok()
    }

    /// Returns the `st_dev` of the file system that holds the backing file.
    pub fn backing_device(self) -> io::Result<u64> {
        Ok(loop_ioctl::status(&self.open(false)?)?.lo_device)
    }

    /// Sets `LO_FLAGS_PARTSCAN`, without which the `BLKRRPART` at the end of fdisk(8) fails. Blocks on disk
    /// I/O. Does nothing unless the device is bound to `volume`.
    pub fn enable_partscan(self, volume: uuid::Uuid) -> io::Result<()> {
        // An open device cannot be rebound, so the check below stays valid.
        let node = self.open(false)?;
        let file = self.backing_file().unwrap_or_default();
        if !file.to_string_lossy().contains(&volume.to_string()) {
            return Ok(());
        }
        let mut info = loop_ioctl::status(&node)?;
        if info.lo_flags & LO_FLAGS_PARTSCAN != 0 {
            return Ok(());
        }
        info.lo_flags |= LO_FLAGS_PARTSCAN;
        loop_ioctl::set_status(&node, &info)
    }

    /// Whether neither the device nor any of its partitions is mounted or otherwise opened exclusively.
    pub fn is_unclaimed(self) -> bool {
        let nodes = self.partitions().into_iter().map(|p| format!("/dev/loop{}p{}", self.0, p.number));
        nodes.chain([self.node().display().to_string()]).all(|node| {
            let opened = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(node);
            !opened.is_err_and(|error| error.raw_os_error() == Some(libc::EBUSY))
        })
    }

    /// Unbinds the device and waits until its last user has closed it and its page cache is dropped.
    ///
    /// # Errors
    /// `ResourceBusy` if it is still open after the timeout. It is then unbound on its last close.
    pub fn unbind(self, timeout: Duration) -> io::Result<()> {
        Binding::of(self).release(timeout)
    }

    /// Marks the device to be unbound on its last close, without waiting.
    pub fn unbind_lazily(self) -> io::Result<()> {
        match loop_ioctl::clear(&self.open(false)?) {
            Err(error) if error.raw_os_error() == Some(libc::ENXIO) => Ok(()),
            cleared => cleared,
        }
    }

    /// Updates the device's size from its backing file.
    pub fn update_size(self) -> io::Result<()> {
        loop_ioctl::update_capacity(&self.open(false)?)
    }

    /// Lists the device's partitions from sysfs.
    pub fn partitions(self) -> Vec<KernelPartition> {
        let number = |directory: &Path, file: &str| -> Option<u64> {
            fs::read_to_string(directory.join(file)).ok()?.trim().parse().ok()
        };
        fs::read_dir(self.sysfs())
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| {
                let directory = entry.path();
                Some(KernelPartition {
                    number: u32::try_from(number(&directory, "partition")?).ok()?,
                    sectors: SectorRange::new(number(&directory, "start")?, number(&directory, "size")?),
                    device: device_number(&directory.join("dev")).ok()?,
                })
            })
            .collect()
    }

    /// Adds a partition. Fails if it overlaps another or its number is in use.
    pub fn add_partition(self, number: u32, sectors: SectorRange) -> io::Result<()> {
        loop_ioctl::add_partition(&self.open(false)?, number, sectors)
    }

    /// Removes a partition. Fails with `ResourceBusy` while it is open.
    pub fn remove_partition(self, number: u32) -> io::Result<()> {
        loop_ioctl::remove_partition(&self.open(false)?, number)
    }
}

/// Whether the kernel is older than 5.19, where a loop device can have partitions only with
/// `LO_FLAGS_PARTSCAN`.
fn partitions_need_partscan() -> bool {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < (5, 19)
}

/// Reads `MAJOR:MINOR` from a `dev` file of sysfs.
fn device_number(path: &Path) -> io::Result<(u32, u32)> {
    let text = fs::read_to_string(path)?;
    let numbers = text.trim().split_once(':').and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    numbers.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {text:?}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_binding_leaves_the_next_user_of_its_number_alone() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let Ok(device) = LoopDevice::bind(&file, false) else {
            return eprintln!(
                "skip an_ended_binding_leaves_the_next_user_of_its_number_alone: no loop devices"
            );
        };
        let current = Binding::of(device);
        let ended = Binding { sequence: Some(0), ..current };
        ended.release(Duration::from_secs(10)).unwrap();
        let survived = device.backing_file().is_some();
        current.release(Duration::from_secs(10)).unwrap();
        assert!(survived);
    }
}
