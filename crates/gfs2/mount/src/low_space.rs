//! Reports ENOSPC and EDQUOT to applications on a mount that release 0.1.0 or 0.2.0 has made. Those negotiated the
//! kernel's writeback cache, which stays on until the unmount.
//!
//! With that cache, write(2) succeeds before the daemon sees the data, and the application might never learn
//! that it did not fit. So while free space is low:
//!
//! - Files opened for writing use direct I/O, so a write that does not fit fails immediately.
//! - For files opened earlier, each WRITE invalidates the attributes, so the kernel sends GETATTR before the
//!   next write(2). That request first forces writeback, and fails if any of it was refused.
//!
//! The same applies when a remount turns on quota enforcement, because the writeback cache cannot be turned
//! off.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};

use fuse::abi::{
    FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FOPEN_NOFLUSH, GETATTR_FH, GetattrIn, OpenOut, WRITE_CACHE, WriteIn,
};
use fuse::{Call, Device, Errno, Notifier};
use gfs2_fs::{Error, FileSystem};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// The FUSE file handle (`fh`) that OPEN returns for a file whose writes go through the kernel's writeback
/// cache, so that later requests on it can be recognized.
const WRITEBACK_HANDLE: u64 = 1;

/// The kernel lets dirty pages use about one fifth of the memory.
const DIRTY_MEMORY_DIVISOR: u64 = 5;

/// The dirty page allowance to request for this mount if the default of one percent would be smaller.
const DIRTY_BYTES_MIN: u64 = 16 << 20;

/// This mount's share of the kernel's dirty page limit, in percent and in bytes. The default for FUSE is one
/// percent.
pub fn dirty_share() -> (u64, u64) {
    let memory = rustix::system::sysinfo();
    let all_bytes = (memory.totalram * u64::from(memory.mem_unit) / DIRTY_MEMORY_DIVISOR).max(1);
    let percent = (DIRTY_BYTES_MIN * 100 / all_bytes).clamp(1, 50);
    (percent, all_bytes * percent / 100)
}

/// Detects low free space, and makes refused writeback visible to the writing application.
#[derive(Debug)]
pub struct LowSpace {
    notifier: Notifier<Arc<Device>>,
    low_bytes: u64,
    /// Quotas are enforced, which is treated like low space.
    enforces_quotas: AtomicBool,
    /// Sends deferred GETATTR requests to a thread outside the FUSE server; `None` once the mount has ended.
    deferred: Mutex<Option<Sender<Call>>>,
    /// For each inode whose cached writes the file system has refused, for example with ENOSPC, the error
    /// that has yet to be reported to the application.
    refused: Mutex<FxHashMap<u64, Errno>>,
}

impl LowSpace {
    /// Creates the detector of low free space, and the channel of deferred GETATTR requests to pass to
    /// `Handler::answer_deferred_getattrs`.
    pub fn new(notifier: Notifier<Arc<Device>>) -> (Self, Receiver<Call>) {
        let (deferred, receiver) = channel();
        // Leave a margin: the kernel caches more data while earlier writes are still being allocated.
        let low_bytes = 4 * dirty_share().1.max(DIRTY_BYTES_MIN);
        let deferred = Mutex::new(Some(deferred));
        let enforces_quotas = AtomicBool::new(false);
        (Self { notifier, low_bytes, enforces_quotas, deferred, refused: Mutex::default() }, receiver)
    }

    /// Records whether quota limits are enforced.
    pub fn set_enforces_quotas(&self, is_enforced: bool) {
        self.enforces_quotas.store(is_enforced, Relaxed);
    }

    fn is_low(&self, fs: &FileSystem) -> bool {
        self.enforces_quotas.load(Relaxed)
            || fs
                .statfs()
                .is_ok_and(|statistics| statistics.free * u64::from(statistics.block_bytes) < self.low_bytes)
    }

    /// Chooses the caching mode for an open file: direct I/O if it is opened for writing while space is low.
    pub fn open(&self, fs: &FileSystem, writes: bool) -> OpenOut {
        let open_flags = FOPEN_KEEP_CACHE | FOPEN_NOFLUSH;
        match writes {
            true if self.is_low(fs) => {
                OpenOut { open_flags: open_flags | FOPEN_DIRECT_IO, ..OpenOut::default() }
            }
            true => OpenOut { open_flags, fh: WRITEBACK_HANDLE, ..OpenOut::default() },
            false => OpenOut { open_flags, ..OpenOut::default() },
        }
    }

    /// Discards an unreported writeback error when a file that used the writeback cache is closed.
    pub fn closed(&self, ino: u64, handle: u64) {
        if handle == WRITEBACK_HANDLE {
            self.refused.lock().remove(&ino);
        }
    }

    /// Handles the result of a FUSE WRITE. If it came from the writeback cache while space is low, records
    /// any error for the application and invalidates the kernel's cached attributes of the file.
    pub fn written(&self, fs: &FileSystem, node: u64, ino: u64, write: &WriteIn, done: &Result<(), Error>) {
        if write.write_flags & WRITE_CACHE == 0 || !self.is_low(fs) {
            return;
        }
        if let Err(error) = done {
            self.refused.lock().insert(ino, error.errno());
            // The kernel assumes that the file has this size.
            let end = write.offset + u64::from(write.size);
            if fs.request().attributes(ino).is_ok_and(|inode| inode.size < end) {
                // If even that fails, the file stays shorter.
                let _ = fs.request().resize(ino, end);
            }
        }
        // Invalidating only attributes takes no kernel lock that this request's caller may hold.
        let _ = self.notifier.invalidate_inode(node, -1, 0);
    }

    /// Returns whether this GETATTR must wait until the kernel has written back the file's dirty pages. That
    /// is so if free space is low and the file is written through the writeback cache: the kernel then sends
    /// GETATTR before each write(2), which is the chance to report ENOSPC.
    pub fn must_defer(&self, fs: &FileSystem, getattr: &GetattrIn) -> bool {
        getattr.getattr_flags & GETATTR_FH != 0 && getattr.fh == WRITEBACK_HANDLE && self.is_low(fs)
    }

    /// Queues a GETATTR request to be answered after writeback.
    pub fn defer(&self, call: Call) {
        let deferred = self.deferred.lock();
        // Without the thread, the mount has ended, and dropping the request fails it.
        if let Some(deferred) = deferred.as_ref() {
            drop(deferred.send(call));
        }
    }

    /// Closes the channel of deferred GETATTR requests, which ends the thread that answers them.
    pub fn shut_down(&self) {
        self.deferred.lock().take();
    }

    /// Makes the kernel write back the inode's dirty pages. Fails if any writeback of the inode was refused
    /// since the last call.
    pub fn write_back(&self, node: u64, ino: u64) -> Result<(), Errno> {
        self.notifier.invalidate_inode(node, 0, 0).map_err(|_| Errno::IO)?;
        self.refused.lock().remove(&ino).map_or(Ok(()), Err)
    }
}
