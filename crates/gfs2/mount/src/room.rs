//! Reports ENOSPC and EDQUOT to applications despite the kernel's writeback cache.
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

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fuse::abi::{
    FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FOPEN_NOFLUSH, GETATTR_FH, GetattrIn, OpenOut, WRITE_CACHE, WriteIn,
};
use fuse::{Call, Device, Errno, Notifier};
use gfs2_fs::{Error, FileSystem};
use rustc_hash::FxHashMap;

/// The file handle that marks a file as written through the writeback cache.
const COLLECTED: u64 = 1;

/// The kernel lets dirty pages use about one fifth of the memory.
const MEMORY_PARTS: u64 = 5;

/// The dirty page allowance to request for this mount if the default of one percent would be smaller.
const COLLECTED_BYTES_MIN: u64 = 16 << 20;

/// This mount's share of the kernel's dirty page limit, in percent and in bytes. The default for FUSE is one
/// percent.
pub fn collected() -> (u64, u64) {
    let memory = rustix::system::sysinfo();
    let all_bytes = (memory.totalram * u64::from(memory.mem_unit) / MEMORY_PARTS).max(1);
    let hundredths = (COLLECTED_BYTES_MIN * 100 / all_bytes).clamp(1, 50);
    (hundredths, all_bytes * hundredths / 100)
}

/// Detects low free space, and makes refused writeback visible to the writing application.
#[derive(Debug)]
pub struct Room {
    notifier: Notifier<Arc<Device>>,
    little_bytes: u64,
    /// The FUSE writeback cache is enabled.
    collects: bool,
    /// Quotas are enforced while the writeback cache is enabled, which is treated like low space.
    has_limits: AtomicBool,
    /// Sends deferred GETATTR requests to a thread outside the FUSE server; `None` once the mount has ended.
    questions: Mutex<Option<Sender<Call>>>,
    /// The error of each inode's refused writeback, until it is reported.
    refused: Mutex<FxHashMap<u64, Errno>>,
}

impl Room {
    /// Creates the state, and the receiver to pass to `Handler::answer_deferred_getattrs`.
    pub fn new(notifier: Notifier<Arc<Device>>, collects: bool) -> (Self, Receiver<Call>) {
        let (questions, to_answer) = channel();
        // Leave a margin: the kernel caches more data while earlier writes are still being allocated.
        let little_bytes = 4 * collected().1.max(COLLECTED_BYTES_MIN);
        let questions = Mutex::new(Some(questions));
        let has_limits = AtomicBool::new(false);
        (
            Self { notifier, little_bytes, collects, has_limits, questions, refused: Mutex::default() },
            to_answer,
        )
    }

    /// Records whether quota limits are enforced.
    pub fn set_limits(&self, hold: bool) {
        self.has_limits.store(hold && self.collects, Relaxed);
    }

    fn refused(&self) -> MutexGuard<'_, FxHashMap<u64, Errno>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_little(&self, fs: &FileSystem) -> bool {
        self.has_limits.load(Relaxed)
            || fs.totals().is_ok_and(|totals| totals.free * u64::from(totals.block_bytes) < self.little_bytes)
    }

    /// Chooses the caching mode for an open file: direct I/O if it is opened for writing while space is low.
    pub fn open(&self, fs: &FileSystem, writes: bool) -> OpenOut {
        let open_flags = FOPEN_KEEP_CACHE | FOPEN_NOFLUSH;
        match writes {
            true if self.is_little(fs) => {
                OpenOut { open_flags: open_flags | FOPEN_DIRECT_IO, ..OpenOut::default() }
            }
            true => OpenOut { open_flags, fh: COLLECTED, ..OpenOut::default() },
            false => OpenOut { open_flags, ..OpenOut::default() },
        }
    }

    /// Discards an unreported writeback error when a file that used the writeback cache is closed.
    pub fn closed(&self, ino: u64, handle: u64) {
        if handle == COLLECTED {
            self.refused().remove(&ino);
        }
    }

    /// Handles the result of a WRITE. For writeback while space is low, records any error and invalidates the
    /// attributes.
    pub fn written(&self, fs: &FileSystem, node: u64, ino: u64, write: &WriteIn, done: &Result<(), Error>) {
        if write.write_flags & WRITE_CACHE == 0 || !self.is_little(fs) {
            return;
        }
        if let Err(error) = done {
            self.refused().insert(ino, error.errno());
            // The kernel assumes that the file has this size.
            let end = write.offset + u64::from(write.size);
            if fs.attributes(ino).is_ok_and(|inode| inode.size < end) {
                // If even that fails, the file stays shorter.
                let _ = fs.resize(ino, end);
            }
        }
        // Invalidating only attributes takes no kernel lock that this request's caller may hold.
        let _ = self.notifier.invalidate_inode(node, -1, 0);
    }

    /// Returns whether this GETATTR precedes a cached write while space is low, and so must wait for
    /// writeback.
    pub fn is_before_write(&self, fs: &FileSystem, asked: &GetattrIn) -> bool {
        self.collects && asked.getattr_flags & GETATTR_FH != 0 && asked.fh == COLLECTED && self.is_little(fs)
    }

    /// Queues a GETATTR request to be answered after writeback.
    pub fn take(&self, question: Call) {
        let questions = self.questions.lock().unwrap_or_else(PoisonError::into_inner);
        // Without the thread, the mount has ended, and dropping the request fails it.
        let _ = questions.as_ref().map(|questions| questions.send(question));
    }

    /// Closes the channel of deferred requests, which ends its thread.
    pub fn end(&self) {
        self.questions.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Makes the kernel write back the inode's dirty pages. Fails if any writeback of the inode was refused
    /// since the last call.
    pub fn collect(&self, node: u64, ino: u64) -> Result<(), Errno> {
        self.notifier.invalidate_inode(node, 0, 0).map_err(|_| Errno::IO)?;
        self.refused().remove(&ino).map_or(Ok(()), Err)
    }
}
