//! Deferred deletion of unlinked inodes. An inode may still be open, so it is freed only after the kernel has
//! sent its last FORGET.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use gfs2_fs::FileSystem;
use rustc_hash::FxHashSet;

/// The pause between scanning two resource groups for unlinked inodes left by an earlier mount or a failed
/// node.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// How long an unmount may scan for unlinked inodes and wait for other nodes to release them. After that, the
/// last node to release an inode deletes it.
const UNMOUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// Work for the thread that deletes unlinked inodes.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// The kernel sent a FORGET for this inode. It may have looked the inode up again since, so the thread
    /// must check.
    Forgotten(u64),
    /// This node was granted the iopen glock of this unlinked inode exclusively, which proves that no other
    /// node has the inode open.
    IopenGranted(u64),
    /// Rescan all resource groups, because a failed node may have left unlinked inodes.
    Rescan,
}

/// Tracks unlinked inodes until no process on any node has them open. One thread runs `run_delete_worker`;
/// the other methods queue work for it.
#[derive(Debug)]
pub struct UnlinkedInodes {
    inodes: Mutex<FxHashSet<u64>>,
    /// Inodes whose deletion waits for other nodes to release their iopen glock.
    referenced_elsewhere: Mutex<FxHashSet<u64>>,
    /// Held while an inode is taken from `inodes` and deleted, so that `delete_all` leaves no deletion in
    /// progress.
    freeing: Mutex<()>,
    /// The channel to the delete worker; `None` once the mount is ending.
    tasks: Mutex<Option<Sender<Task>>>,
    all_freed: OnceLock<()>,
}

impl UnlinkedInodes {
    /// Creates an empty tracker of unlinked inodes, and the task channel to pass to `run_delete_worker`.
    pub fn new() -> (Self, Receiver<Task>) {
        let (tasks, receiver) = channel();
        let tasks = Mutex::new(Some(tasks));
        (
            Self {
                inodes: Mutex::default(),
                referenced_elsewhere: Mutex::default(),
                freeing: Mutex::default(),
                tasks,
                all_freed: OnceLock::new(),
            },
            receiver,
        )
    }

    fn inodes(&self) -> MutexGuard<'_, FxHashSet<u64>> {
        self.inodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an inode that has lost its last link but is still referenced by the kernel.
    pub fn add(&self, ino: u64) {
        self.inodes().insert(ino);
    }

    fn queue(&self, task: Task) {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // The receiver outlives the sender, so this cannot fail.
        let _ = tasks.as_ref().map(|tasks| tasks.send(task));
    }

    /// Handles a FORGET: queues the inode for deletion if it is unlinked.
    pub fn forgotten(&self, ino: u64) {
        if self.inodes().contains(&ino) {
            self.queue(Task::Forgotten(ino));
        }
    }

    /// Queues an inode for deletion after its exclusive iopen glock was granted.
    pub fn iopen_granted(&self, ino: u64) {
        self.queue(Task::IopenGranted(ino));
    }

    /// Starts a new scan for unlinked inodes after another node has failed.
    pub fn rescan(&self) {
        self.queue(Task::Rescan);
    }

    /// Stops the delete worker on unmount, and waits until it has deleted all remaining inodes.
    pub fn shut_down(&self) {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.all_freed.wait();
    }

    /// Deletes unlinked inodes, including those left by earlier mounts, until `shut_down`. `is_known` asks
    /// the kernel whether it still references an inode.
    pub fn run_delete_worker(
        &self,
        fs: &FileSystem,
        receiver: &Receiver<Task>,
        is_known: impl Fn(u64) -> bool,
    ) {
        let mut is_scanning = true;
        loop {
            let next = if is_scanning {
                receiver.recv_timeout(SCAN_INTERVAL)
            } else {
                receiver.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };
            match next {
                Ok(Task::Rescan) => is_scanning = true,
                Ok(Task::IopenGranted(ino)) => self.delete(fs, ino),
                Ok(Task::Forgotten(ino)) => {
                    if !is_known(ino) {
                        let _freeing = self.freeing.lock();
                        if self.inodes().remove(&ino) {
                            self.delete(fs, ino);
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    let inodes = fs.scan_next_rgrp_for_unlinked().unwrap_or(None);
                    is_scanning = inodes.is_some();
                    for ino in inodes.into_iter().flatten() {
                        // Add the inode before asking the kernel, so that a concurrent FORGET is not missed.
                        self.add(ino);
                        if !is_known(ino) && self.inodes().remove(&ino) {
                            self.delete(fs, ino);
                        }
                    }
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.delete_all(fs);
        let deadline = Instant::now() + UNMOUNT_TIMEOUT;
        // A node may have failed just before the unmount.
        while Instant::now() < deadline
            && let Some(inodes) = fs.scan_next_rgrp_for_unlinked().unwrap_or(None)
        {
            inodes.into_iter().for_each(|ino| self.delete(fs, ino));
        }
        while Instant::now() < deadline && !self.referenced_elsewhere().is_empty() {
            std::thread::sleep(UNMOUNT_TIMEOUT / 100);
            let inodes = self.referenced_elsewhere().clone();
            inodes.into_iter().for_each(|ino| self.delete(fs, ino));
        }
        self.all_freed.get_or_init(|| ());
    }

    /// Deletes all tracked inodes immediately. The caller must ensure that none of them is open on this node.
    pub fn delete_all(&self, fs: &FileSystem) {
        let _freeing = self.freeing.lock();
        let all = std::mem::take(&mut *self.inodes());
        all.into_iter().for_each(|ino| self.delete(fs, ino));
    }

    fn delete(&self, fs: &FileSystem, ino: u64) {
        match fs.delete_unlinked(ino) {
            Ok(true) => drop(self.referenced_elsewhere().remove(&ino)),
            Ok(false) => drop(self.referenced_elsewhere().insert(ino)),
            Err(why) => {
                tracing::warn!(ino, %why, "cannot delete an unlinked inode; the next mount will free its space")
            }
        }
    }

    fn referenced_elsewhere(&self) -> MutexGuard<'_, FxHashSet<u64>> {
        self.referenced_elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
