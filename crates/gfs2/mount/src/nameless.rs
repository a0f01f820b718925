//! Deferred deletion of unlinked inodes. An inode may still be open, so it is freed only after the kernel has
//! sent its last FORGET.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use gfs2_fs::FileSystem;
use rustc_hash::FxHashSet;

/// The pause between scanning two resource groups for unlinked inodes left by an earlier mount or a failed
/// node.
const PAUSE: Duration = Duration::from_millis(100);

/// How long an unmount may scan for unlinked inodes and wait for other nodes to release them. After that, the
/// last node to release an inode deletes it.
const PARTING: Duration = Duration::from_millis(500);

/// Work for the thread that deletes unlinked inodes.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// The kernel sent a FORGET for this inode. It may have looked the inode up again since, so the thread
    /// must check.
    Forgotten(u64),
    /// No other node references this inode any more.
    Unknown(u64),
    /// Rescan all resource groups, because a failed node may have left unlinked inodes.
    Sweep,
}

/// Tracks unlinked inodes until no process on any node has them open. One thread runs `run_delete_worker`;
/// the other methods queue work for it.
#[derive(Debug)]
pub struct Nameless {
    inodes: Mutex<FxHashSet<u64>>,
    /// Inodes whose deletion waits for other nodes to release their iopen glock.
    known_elsewhere: Mutex<FxHashSet<u64>>,
    /// Held while an inode is taken from `inodes` and deleted, so that `delete_all` leaves no deletion in
    /// progress.
    freeing: Mutex<()>,
    /// The channel to the delete worker; `None` once the mount is ending.
    tasks: Mutex<Option<Sender<Task>>>,
    all_freed: OnceLock<()>,
}

impl Nameless {
    /// Creates the tracker, and the receiver to pass to `run_delete_worker`.
    pub fn new() -> (Self, Receiver<Task>) {
        let (tasks, to_do) = channel();
        let tasks = Mutex::new(Some(tasks));
        (
            Self {
                inodes: Mutex::default(),
                known_elsewhere: Mutex::default(),
                freeing: Mutex::default(),
                tasks,
                all_freed: OnceLock::new(),
            },
            to_do,
        )
    }

    fn inodes(&self) -> MutexGuard<'_, FxHashSet<u64>> {
        self.inodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an inode that has lost its last link but is still referenced by the kernel.
    pub fn add(&self, ino: u64) {
        self.inodes().insert(ino);
    }

    fn tell(&self, task: Task) {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // The receiver outlives the sender, so this cannot fail.
        let _ = tasks.as_ref().map(|tasks| tasks.send(task));
    }

    /// Handles a FORGET: queues the inode for deletion if it is unlinked.
    pub fn forgotten(&self, ino: u64) {
        if self.inodes().contains(&ino) {
            self.tell(Task::Forgotten(ino));
        }
    }

    /// Queues an inode for deletion after its exclusive iopen glock was granted.
    pub fn is_unknown(&self, ino: u64) {
        self.tell(Task::Unknown(ino));
    }

    /// Starts a new scan for unlinked inodes after another node has failed.
    pub fn sweep(&self) {
        self.tell(Task::Sweep);
    }

    /// Stops the delete worker on unmount, and waits until it has deleted all remaining inodes.
    pub fn end(&self) {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.all_freed.wait();
    }

    /// Deletes unlinked inodes, including those left by earlier mounts, until `shut_down`. `is_known` asks
    /// the kernel whether it still references an inode.
    pub fn free(&self, fs: &FileSystem, to_do: &Receiver<Task>, is_known: impl Fn(u64) -> bool) {
        let mut has_left = true;
        loop {
            let next = if has_left {
                to_do.recv_timeout(PAUSE)
            } else {
                to_do.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };
            match next {
                Ok(Task::Sweep) => has_left = true,
                Ok(Task::Unknown(ino)) => self.free_one(fs, ino),
                Ok(Task::Forgotten(ino)) => {
                    if !is_known(ino) {
                        let _freeing = self.freeing.lock();
                        if self.inodes().remove(&ino) {
                            self.free_one(fs, ino);
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    let left = fs.next_nameless().unwrap_or(None);
                    has_left = left.is_some();
                    for ino in left.into_iter().flatten() {
                        // Add the inode before asking the kernel, so that a concurrent FORGET is not missed.
                        self.add(ino);
                        if !is_known(ino) && self.inodes().remove(&ino) {
                            self.free_one(fs, ino);
                        }
                    }
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.free_all(fs);
        let patience_ends = Instant::now() + PARTING;
        // A node may have failed just before the unmount.
        while Instant::now() < patience_ends
            && let Some(left) = fs.next_nameless().unwrap_or(None)
        {
            left.into_iter().for_each(|ino| self.free_one(fs, ino));
        }
        while Instant::now() < patience_ends && !self.known_elsewhere().is_empty() {
            std::thread::sleep(PARTING / 100);
            let left = self.known_elsewhere().clone();
            left.into_iter().for_each(|ino| self.free_one(fs, ino));
        }
        self.all_freed.get_or_init(|| ());
    }

    /// Deletes all tracked inodes immediately. The caller must ensure that none of them is open on this node.
    pub fn free_all(&self, fs: &FileSystem) {
        let _freeing = self.freeing.lock();
        let all = std::mem::take(&mut *self.inodes());
        all.into_iter().for_each(|ino| self.free_one(fs, ino));
    }

    fn free_one(&self, fs: &FileSystem, ino: u64) {
        match fs.free(ino) {
            Ok(true) => drop(self.known_elsewhere().remove(&ino)),
            Ok(false) => drop(self.known_elsewhere().insert(ino)),
            Err(why) => tracing::warn!(ino, %why, "cannot delete an unlinked inode; the next mount will free its space"),
        }
    }

    fn known_elsewhere(&self) -> MutexGuard<'_, FxHashSet<u64>> {
        self.known_elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
