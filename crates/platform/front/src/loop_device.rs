//! A loop device with direct I/O on a backing file, available under a device node of the caller's choice.

mod handover;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use block::loop_ioctl::{self, LO_FLAGS_AUTOCLEAR, LO_FLAGS_DIRECT_IO, LO_FLAGS_READ_ONLY, LoopConfig};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use thiserror::Error;

use crate::extent::Access;
use crate::node::{StagedNode, reserve_node};

/// How many loop devices to try. Another process may take a free device before we bind it.
const ATTEMPTS_MAX: usize = 64;

/// The largest request that the backing FUSE file handles without splitting.
const MAX_REQUEST_KIB: u32 = 1024;

/// How long a release waits for udev to close the device.
const UDEV_TIMEOUT: Duration = Duration::from_secs(3);

const UDEV_POLL: Duration = Duration::from_millis(10);

/// The major number of loop devices.
const LOOP_MAJOR: u32 = 7;

/// Why binding, resuming or releasing a loop device failed.
#[derive(Debug, Error)]
pub enum LoopError {
    /// The device is open or mounted elsewhere. Nothing was changed.
    #[error("`{node}` is held open or mounted")]
    Busy { node: PathBuf },
    /// The kernel bound the loop device to its backing file, but did not enable direct I/O.
    #[error("the kernel does not support direct I/O on `{backing}`")]
    NoDirectIo { backing: PathBuf },
    /// The loop device behind an inherited descriptor is no longer bound.
    #[error("`{node}`: its loop device is no longer bound")]
    Unbound { node: PathBuf },
    /// The path for the loop device's node is occupied by something other than a block device.
    #[error("`{node}` exists and is not a block device")]
    NodeOccupied { node: PathBuf },
    /// Every free loop device was taken by another process first.
    #[error("no free loop device in {ATTEMPTS_MAX} attempts")]
    NoneFree,
    /// A system call failed.
    #[error("cannot {action} `{path}`: {source}")]
    Io {
        /// The operation that failed, as a verb phrase for the error message.
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LoopError {
    move |source| LoopError::Io { action, path: path.to_owned(), source }
}

/// The error from a failed attempt to unbind a loop device. It hands the still bound device back to the
/// caller.
#[derive(Debug, Error)]
#[error("{why}")]
pub struct ReleaseError {
    /// The loop device that could not be unbound. It is still usable.
    pub device: LoopDevice,
    #[source]
    pub why: LoopError,
}

/// A bound loop device. The kernel unbinds it (`LO_FLAGS_AUTOCLEAR`) when every copy of this descriptor and
/// every user has closed it.
///
/// If this process serves the backing file, no method may be called from the serving thread: binding reads
/// the file, and closing and releasing write to it.
#[derive(Debug)]
pub struct LoopDevice {
    device: File,
    number: u32,
    node: PathBuf,
    /// Whether the loop device may be released even if its final flush fails.
    ignores_flush_errors: bool,
}

impl LoopDevice {
    /// Binds a free loop device to the file `backing` and creates its device node at `node`, replacing any
    /// block device node there. The node appears only once the device is usable. `block_bytes` is the logical
    /// block size: a power of two from 512 to 4096.
    ///
    /// # Errors
    /// After any error, nothing is bound and `node` is unchanged.
    pub fn bind(backing: &Path, node: &Path, block_bytes: u32, access: Access) -> Result<Self, LoopError> {
        let staged = StagedNode::beside(node)?;
        let write = access == Access::ReadWrite;
        let file =
            OpenOptions::new().read(true).write(write).open(backing).map_err(failed("open", backing))?;
        let control = Path::new("/dev/loop-control");
        let control_fd =
            OpenOptions::new().read(true).write(true).open(control).map_err(failed("open", control))?;
        for _ in 0..ATTEMPTS_MAX {
            let number = loop_ioctl::free_device(&control_fd)
                .map_err(failed("find a free loop device through", control))?;
            match Self::bind_number(number, &file, &staged, block_bytes, access) {
                Ok(device) => {
                    let device = Self { device, number, node: node.to_owned(), ignores_flush_errors: false };
                    device.check_direct_io(backing)?;
                    // fuser(1) compares inodes. With the node that this process has open, it would list the process
                    // as a user of the device, and `fuser -k` would kill it.
                    staged.make(device_number(number))?;
                    staged.rename_to(node)?;
                    device.limit_queue();
                    return Ok(device);
                }
                Err(LoopError::Io { source, .. }) if is_taken(&source) => {}
                Err(why) => return Err(why),
            }
        }
        Err(LoopError::NoneFree)
    }

    fn bind_number(
        number: u32,
        file: &File,
        staged: &StagedNode,
        block_bytes: u32,
        access: Access,
    ) -> Result<File, LoopError> {
        let path = staged.path();
        staged.make(device_number(number))?;
        let device = open_device(path, access).map_err(failed("open the loop device", path))?;
        // A process that was killed during a release may have left the device read-only.
        block::set_read_only(&device, false).map_err(failed("clear the read-only flag of", path))?;
        let read_only = if access == Access::ReadOnly { LO_FLAGS_READ_ONLY } else { 0 };
        let flags = LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO | read_only;
        let config = LoopConfig::new(file.as_fd().as_raw_fd(), block_bytes, flags);
        loop_ioctl::configure(&device, &config).map_err(failed("bind the loop device", path))?;
        Ok(device)
    }

    fn check_direct_io(&self, backing: &Path) -> Result<(), LoopError> {
        let info = loop_ioctl::status(&self.device).map_err(failed("read the state of", &self.node))?;
        if info.lo_flags & LO_FLAGS_DIRECT_IO == 0 {
            return Err(LoopError::NoDirectIo { backing: backing.to_owned() });
        }
        Ok(())
    }

    /// Raises the queue limits, whose defaults would split large requests unevenly. Has no effect if /sys is
    /// not writable.
    fn limit_queue(&self) {
        let queue = PathBuf::from(format!("/sys/block/loop{}/queue", self.number));
        for (limit, value) in [("max_sectors_kb", MAX_REQUEST_KIB), ("read_ahead_kb", MAX_REQUEST_KIB)] {
            if let Err(why) = std::fs::write(queue.join(limit), value.to_string()) {
                tracing::debug!(node = %self.node.display(), limit, %why, "cannot set a queue limit; keeping the default");
            }
        }
    }

    /// Disables discards on kernels before 5.17, where
    /// [`FuseFile::block_discards`](crate::FuseFile::block_discards) has no effect. Does nothing if they are
    /// already disabled, because on later kernels the limit would outlast the binding.
    pub fn disable_discard(&self) {
        let limit = PathBuf::from(format!("/sys/block/loop{}/queue/discard_max_bytes", self.number));
        if std::fs::read_to_string(&limit).is_ok_and(|bytes| bytes.trim() != "0")
            && let Err(why) = std::fs::write(&limit, "0")
        {
            tracing::debug!(node = %self.node.display(), %why, "cannot disable discards");
        }
    }

    /// Resumes a device from its inherited descriptor and its [`handover_record`](Self::handover_record).
    ///
    /// # Errors
    /// `Io` with `InvalidData` if the record is malformed; `Unbound` if the device is no longer bound.
    pub fn resume(fd: OwnedFd, record: &[u8]) -> Result<Self, LoopError> {
        let (number, node) =
            handover::decode(record).map_err(failed("take over", Path::new("loop device")))?;
        let device = Self { device: File::from(fd), number, node, ignores_flush_errors: false };
        match loop_ioctl::status(&device.device) {
            Ok(_) => Ok(device),
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NXIO) => {
                Err(LoopError::Unbound { node: device.node.clone() })
            }
            Err(e) => Err(failed("read the state of", &device.node)(e)),
        }
    }

    /// Returns an object that can later update the device's size to that of the file `backing`.
    pub fn resizer(&self, backing: PathBuf) -> LoopResizer {
        LoopResizer { node: self.node.clone(), backing }
    }

    /// The descriptor that keeps the device bound.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.device.as_fd()
    }

    /// The record that [`resume`](Self::resume) needs in addition to the descriptor. Valid for the lifetime
    /// of the binding.
    pub fn handover_record(&self) -> Vec<u8> {
        handover::encode(self.number, &self.node)
    }

    /// The path of the device node given to [`bind`](Self::bind).
    pub fn node(&self) -> &Path {
        &self.node
    }

    /// The N in /dev/loopN.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Flushes the loop device, unbinds it and removes its device node.
    ///
    /// The kernel releases the backing file only when every other copy of the loop device's descriptor is
    /// closed too. Removing the copy that the supervisor process keeps therefore also waits for the backing
    /// file.
    ///
    /// # Errors
    /// `Busy` if the device is open or mounted elsewhere, `Io` if the flush fails. The device is then
    /// unchanged.
    pub fn release(self) -> Result<(), Box<ReleaseError>> {
        self.release_then(|node| drop(std::fs::remove_file(node)))
    }

    /// Like [`release`](Self::release), but leaves a placeholder node that cannot be opened (see
    /// [`reserve_node`]).
    pub fn release_and_reserve(self) -> Result<(), Box<ReleaseError>> {
        self.release_then(|node| {
            if matches!(reserve_node(node), Err(LoopError::Io { .. })) {
                drop(std::fs::remove_file(node));
            }
        })
    }

    fn release_then(self, withdraw: impl FnOnce(&Path)) -> Result<(), Box<ReleaseError>> {
        match self.unbind() {
            Ok(()) => {
                // Closing the last descriptor unbinds the device. Remove the node first, before the number
                // can be reused.
                withdraw(&self.node);
                Ok(())
            }
            Err(why) => Err(Box::new(ReleaseError { device: self, why })),
        }
    }

    /// Allows the loop device to be unbound even if its final flush fails. Used when I/O to the backing file
    /// is being failed on purpose.
    pub fn ignore_flush_errors(&mut self) {
        self.ignores_flush_errors = true;
    }

    fn flush(&self) -> Result<(), LoopError> {
        match self.device.sync_all() {
            Err(why) if !self.ignores_flush_errors => Err(failed("flush", &self.node)(why)),
            _ => Ok(()),
        }
    }

    fn unbind(&self) -> Result<(), LoopError> {
        self.check_unclaimed()?;
        self.wait_for_udev();
        self.flush()?;
        // Refuse writes until the device is unbound or found busy. Otherwise data written to the page cache
        // after the flush would be lost, because an unbinding device accepts no writes.
        let was_read_only =
            block::is_read_only(&self.device).map_err(failed("read the state of", &self.node))?;
        block::set_read_only(&self.device, true).map_err(failed("set the read-only flag of", &self.node))?;
        let unbound = self.unbind_read_only();
        if !was_read_only {
            // The flag belongs to the device, not the binding. If it stayed set, the next binding would be
            // read-only.
            block::set_read_only(&self.device, false)
                .map_err(failed("clear the read-only flag of", &self.node))?;
        }
        unbound
    }

    fn unbind_read_only(&self) -> Result<(), LoopError> {
        self.flush()?;
        loop_ioctl::clear(&self.device).map_err(failed("unbind", &self.node))?;
        // If the device is open elsewhere, the kernel only marks it for autoclear, which is already set.
        match loop_ioctl::status(&self.device) {
            Ok(_) => Err(LoopError::Busy { node: self.node.clone() }),
            Err(e) if Errno::from_io_error(&e) == Some(Errno::NXIO) => Ok(()),
            Err(e) => Err(failed("read the state of", &self.node)(e)),
        }
    }

    /// udev keeps a loop device open while it handles an event, with a shared lock on the kernel's node.
    fn wait_for_udev(&self) {
        let Ok(node) = File::open(format!("/dev/loop{}", self.number)) else { return };
        let began = Instant::now();
        while rustix::fs::flock(&node, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
            && began.elapsed() < UDEV_TIMEOUT
        {
            std::thread::sleep(UDEV_POLL);
        }
    }

    /// Fails if a mounted file system or a volume manager has claimed the loop device. A release checks this
    /// before it makes the device read-only, so that such a user never sees it read-only.
    fn check_unclaimed(&self) -> Result<(), LoopError> {
        match OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&self.node) {
            Err(e) if Errno::from_io_error(&e) == Some(Errno::BUSY) => {
                Err(LoopError::Busy { node: self.node.clone() })
            }
            // A missing node does not prevent the release.
            _ => Ok(()),
        }
    }
}

/// Updates a loop device's size to the current size of its backing file.
#[derive(Clone, Debug)]
pub struct LoopResizer {
    node: PathBuf,
    backing: PathBuf,
}

impl LoopResizer {
    /// Makes the loop device adopt the backing file's size. Must not be called from the thread that serves
    /// the file.
    ///
    /// # Errors
    /// If the file or the device cannot be accessed.
    pub fn update_size(&self) -> Result<(), LoopError> {
        // The loop driver uses the kernel's cached file size, so refresh that first.
        std::fs::metadata(&self.backing).map_err(failed("stat", &self.backing))?;
        let device = File::open(&self.node).map_err(failed("open the loop device", &self.node))?;
        loop_ioctl::update_capacity(&device).map_err(failed("set the size of", &self.node))
    }
}

fn is_taken(source: &io::Error) -> bool {
    matches!(Errno::from_io_error(source), Some(Errno::BUSY | Errno::NXIO))
}

fn open_device(path: &Path, access: Access) -> io::Result<File> {
    OpenOptions::new().read(true).write(access == Access::ReadWrite).open(path)
}

/// The `dev_t` of loop device `number`. Read from /sys, because minors are spaced out if the module was
/// loaded with `max_part`.
fn device_number(number: u32) -> u64 {
    let from_sysfs = std::fs::read_to_string(format!("/sys/block/loop{number}/dev")).ok().and_then(|dev| {
        let (major, minor) = dev.trim().split_once(':')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    });
    let (major, minor) = from_sysfs.unwrap_or((LOOP_MAJOR, number));
    rustix::fs::makedev(major, minor)
}
