//! What happens when the disk gets full.
//!
//! The kernel collects writes: a program is told that its bytes are written before we see them, and might never learn that they
//! did not fit. So while little room is left
//!
//! - a file that is opened to be written is written past the kernel's cache: what does not fit is refused at once;
//! - of a file that was open before, the kernel's idea of its attributes is outdated by each write that arrives, so it asks for
//!   them before it takes the next one. Then it first hands over what it has collected, and the program is told if that did not fit.
//!
//! The same helps where limits hold since a remount: the kernel has been told to collect writes, and that cannot be taken back.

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

/// The handle of a file that is written through the kernel's cache.
const COLLECTED: u64 = 1;

/// The kernel collects writes in a fifth of the memory.
const MEMORY_PARTS: u64 = 5;

/// Where a hundredth of that is less, the kernel is to collect about so much for this file system alone.
const COLLECTED_BYTES_MIN: u64 = 16 << 20;

/// The share that the kernel may collect for one file system, in hundredths, and what that is in bytes. A hundredth is what it
/// gives to any in user space.
pub fn collected() -> (u64, u64) {
    let memory = rustix::system::sysinfo();
    let all_bytes = (memory.totalram * u64::from(memory.mem_unit) / MEMORY_PARTS).max(1);
    let hundredths = (COLLECTED_BYTES_MIN * 100 / all_bytes).clamp(1, 50);
    (hundredths, all_bytes * hundredths / 100)
}

#[derive(Debug)]
pub struct Room {
    notifier: Notifier<Arc<Device>>,
    little_bytes: u64,
    /// The kernel collects writes.
    collects: bool,
    /// Limits hold although it does.
    has_limits: AtomicBool,
    /// Questions that wait for writes, to a thread that serves none; none when the mount has ended.
    questions: Mutex<Option<Sender<Call>>>,
    /// Inodes with collected writes that were refused, until somebody is told.
    refused: Mutex<FxHashMap<u64, Errno>>,
}

impl Room {
    /// With what its thread answers.
    pub fn new(notifier: Notifier<Arc<Device>>, collects: bool) -> (Self, Receiver<Call>) {
        let (questions, to_answer) = channel();
        // By when it is known how much fits, more has been collected.
        let little_bytes = 4 * collected().1.max(COLLECTED_BYTES_MIN);
        let questions = Mutex::new(Some(questions));
        let has_limits = AtomicBool::new(false);
        (
            Self { notifier, little_bytes, collects, has_limits, questions, refused: Mutex::default() },
            to_answer,
        )
    }

    /// From now on, limits hold or do not.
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

    /// How a file is opened.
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

    /// A file that `open` had given this handle is closed.
    pub fn closed(&self, ino: u64, handle: u64) {
        if handle == COLLECTED {
            self.refused().remove(&ino);
        }
    }

    /// A write to `node`, which is `ino`, has come to this end.
    pub fn written(&self, fs: &FileSystem, node: u64, ino: u64, write: &WriteIn, done: &Result<(), Error>) {
        if write.write_flags & WRITE_CACHE == 0 || !self.is_little(fs) {
            return;
        }
        if let Err(error) = done {
            self.refused().insert(ino, error.errno());
            // The kernel believes that the file is so long.
            let end = write.offset + u64::from(write.size);
            if fs.attributes(ino).is_ok_and(|inode| inode.size < end) {
                // Where not even that is possible, it stays shorter.
                let _ = fs.resize(ino, end);
            }
        }
        // Attributes alone take no lock that this request's caller may hold.
        let _ = self.notifier.invalidate_inode(node, -1, 0);
    }

    /// Whether this question comes before a write and has to wait for earlier ones.
    pub fn is_before_write(&self, fs: &FileSystem, asked: &GetattrIn) -> bool {
        self.collects && asked.getattr_flags & GETATTR_FH != 0 && asked.fh == COLLECTED && self.is_little(fs)
    }

    /// Takes such a question.
    pub fn take(&self, question: Call) {
        let questions = self.questions.lock().unwrap_or_else(PoisonError::into_inner);
        // Without a thread the mount has ended, and the question fails.
        let _ = questions.as_ref().map(|questions| questions.send(question));
    }

    /// No more questions.
    pub fn end(&self) {
        self.questions.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// The kernel hands over what it has collected for `node`, which is `ino`; an error if some of it was refused.
    pub fn collect(&self, node: u64, ino: u64) -> Result<(), Errno> {
        self.notifier.invalidate_inode(node, 0, 0).map_err(|_| Errno::IO)?;
        self.refused().remove(&ino).map_or(Ok(()), Err)
    }
}
