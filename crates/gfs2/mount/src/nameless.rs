//! Inodes that have lost their last name. One is freed when the kernel knows it no more: until then somebody may have it open.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use gfs2_fs::FileSystem;
use rustc_hash::FxHashSet;

/// Between two resource groups that are looked through for inodes that an earlier mount has left.
const PAUSE: Duration = Duration::from_millis(100);

/// So long it may take, when the mount ends, to look for what is left, and others to let go of what they know. Whoever of them knows it last frees it then.
const PARTING: Duration = Duration::from_millis(500);

/// What its thread has to do.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// The kernel forgets an inode. It may have been told of it again since, so that is no proof.
    Forgotten(u64),
    /// No other node knows one any more.
    Unknown(u64),
    /// Others may have left some.
    Sweep,
}

#[derive(Debug)]
pub struct Nameless {
    inodes: Mutex<FxHashSet<u64>>,
    /// Those that are freed when nobody on another node knows them any more.
    known_elsewhere: Mutex<FxHashSet<u64>>,
    /// One is taken from `inodes` and freed at a time, so that who has this knows the rest to be there.
    freeing: Mutex<()>,
    /// To the thread that frees them; none when the mount has ended.
    tasks: Mutex<Option<Sender<Task>>>,
    all_freed: OnceLock<()>,
}

impl Nameless {
    /// With what its thread `free`s.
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

    /// An inode has lost its last name; the kernel knows it still.
    pub fn add(&self, ino: u64) {
        self.inodes().insert(ino);
    }

    fn tell(&self, task: Task) {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // Its thread is there as long as this is.
        let _ = tasks.as_ref().map(|tasks| tasks.send(task));
    }

    /// The kernel forgets an inode.
    pub fn forgotten(&self, ino: u64) {
        if self.inodes().contains(&ino) {
            self.tell(Task::Forgotten(ino));
        }
    }

    /// No other node knows an inode any more that this one wanted to free.
    pub fn is_unknown(&self, ino: u64) {
        self.tell(Task::Unknown(ino));
    }

    /// Another node has died, and may have left some.
    pub fn sweep(&self) {
        self.tell(Task::Sweep);
    }

    /// The kernel knows nothing any more. Returns when everything is freed.
    pub fn end(&self) {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.all_freed.wait();
    }

    /// Frees inodes until `end`, those that an earlier mount has left among them. `is_known` asks the kernel.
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
                        // Named first, so that a FORGET after the question finds it.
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
        // A node may have died just now.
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

    /// Frees all at once, where nobody can have any of them open. Returns when everything is freed.
    pub fn free_all(&self, fs: &FileSystem) {
        let _freeing = self.freeing.lock();
        let all = std::mem::take(&mut *self.inodes());
        all.into_iter().for_each(|ino| self.free_one(fs, ino));
    }

    fn free_one(&self, fs: &FileSystem, ino: u64) {
        match fs.free(ino) {
            Ok(true) => drop(self.known_elsewhere().remove(&ino)),
            Ok(false) => drop(self.known_elsewhere().insert(ino)),
            Err(why) => tracing::warn!(ino, %why, "not freed; whoever mounts it next does that"),
        }
    }

    fn known_elsewhere(&self) -> MutexGuard<'_, FxHashSet<u64>> {
        self.known_elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
