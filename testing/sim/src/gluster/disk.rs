//! A brick's disk in memory, which records every change and can lose what was not synced.
//!
//! It crashes like a journalling file system. Each system call is atomic. A power cut keeps a prefix of the metadata changes, at least up
//! to the last sync of any file. Each write that was not synced through its own file is kept or lost by itself.
//!
//! Permissions are not checked (all callers are root), files have no holes, and symbolic links are never followed.

mod descriptor;
mod image;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use gluster_brick::disk::Fd;
use parking_lot::{Mutex, MutexGuard};

use crate::rng::Rng;
use descriptor::Open;
use image::Change;
pub use image::{Image, Ino, Node, ROOT};

/// How much of a disk is free.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Space {
    #[default]
    Ample,
    /// Less than `storage.reserve`. All system calls still succeed.
    Reserve,
    /// Nothing: no inode can be created, and no write can extend a file.
    Exhausted,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Damage {
    FlippedBit,
    /// One more byte at the end.
    Growth,
}

/// A simulated file system. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Recording>>);

#[derive(Debug, Default)]
struct Recording {
    /// The simulated disk's current contents, including changes that have not been synced.
    image: Image,
    space: Space,
    /// Changes fail, and syncs have no effect.
    is_detached: bool,
    journal: Vec<Change>,
    /// How many entries of the simulated disk's log of changes survive a power cut. Data writes among them
    /// are still lost if they have not been synced.
    committed: usize,
    /// The simulated writes that a power cut may lose, each as the file and the write's index in the disk's
    /// log of changes.
    unsynced: Vec<(Ino, usize)>,
}

impl Recording {
    /// Makes a change, unless it needs space that the disk lacks.
    fn record_if_it_fits(&mut self, change: Change) -> rustix::io::Result<()> {
        let needs_space = match &change {
            Change::Make { .. } => true,
            Change::Write { file, offset, bytes } => {
                offset + bytes.len() > self.image.nodes[*file].data.len()
            }
            _ => false,
        };
        if self.is_detached {
            return Err(rustix::io::Errno::IO);
        }
        if needs_space && self.space == Space::Exhausted {
            return Err(rustix::io::Errno::NOSPC);
        }
        self.record(change);
        Ok(())
    }

    fn record(&mut self, change: Change) {
        self.image.apply(&change);
        if let Change::Write { file, .. } = change {
            self.unsynced.push((file, self.journal.len()));
        }
        self.journal.push(change);
    }

    /// Makes all metadata changes on the simulated disk durable, along with the data of the file `only`, or
    /// of all files if it is `None`.
    fn sync(&mut self, only: Option<Ino>) {
        if self.is_detached {
            return;
        }
        self.committed = self.journal.len();
        self.unsynced.retain(|(file, _)| only.is_some_and(|only| only != *file));
    }

    fn replay(&mut self) {
        self.image = Image::default();
        self.journal.iter().for_each(|change| self.image.apply(change));
    }
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock()
    }

    /// Opens the root directory of the simulated disk. Descriptors that were opened before a simulated crash
    /// must not be used after it.
    pub fn mount(&self) -> Fd {
        Open::root(self.clone())
    }

    /// Calls `look` with the simulated disk's current contents, including unsynced changes.
    pub fn inspect<T>(&self, look: impl FnOnce(&Image) -> T) -> T {
        look(&self.lock().image)
    }

    /// Runs the destructors of a killed process, which must leave no trace.
    pub fn detached(&self, destroy: impl FnOnce()) {
        self.lock().is_detached = true;
        destroy();
        self.lock().is_detached = false;
    }

    pub fn set_space(&self, space: Space) {
        self.lock().space = space;
    }

    /// The number of system calls that have modified the disk.
    pub fn changes(&self) -> usize {
        self.lock().journal.len()
    }

    /// Another disk with the same contents, all of which are synced.
    pub fn duplicate(&self) -> Self {
        let journal = self.lock().journal.clone();
        let mut copy = Recording { committed: journal.len(), journal, ..Recording::default() };
        copy.replay();
        Self(Arc::new(Mutex::new(copy)))
    }

    /// Discards all but the first `changes` modifications, as if the process had been killed at that point.
    pub fn rewind(&self, changes: usize) {
        let mut disk = self.lock();
        disk.journal.truncate(changes);
        disk.committed = disk.committed.min(changes);
        disk.unsynced.retain(|(_, at)| *at < changes);
        disk.replay();
    }

    /// Makes all changes on the simulated disk survive a power cut, as the kernel's periodic writeback would.
    pub fn write_back(&self) {
        self.lock().sync(None);
    }

    /// Changes a file's contents on the medium. They must have been synced.
    pub fn damage(&self, file: Ino, how: Damage, rng: &mut Rng) {
        let mut disk = self.lock();
        let data = &disk.image.nodes[file].data;
        let offset = if how == Damage::Growth { data.len() } else { rng.below(data.len() as u64) as usize };
        let bytes = vec![data.get(offset).unwrap_or(&0) ^ 0x40];
        disk.record(Change::Write { file, offset, bytes });
        disk.sync(Some(file));
    }

    /// Simulates a power failure: loses a random part of what was not synced.
    pub fn cut_power(&self, rng: &mut Rng) {
        let disk = &mut *self.lock();
        let any = rng.within(disk.committed as u64, disk.journal.len() as u64 + 1) as usize;
        let kept = rng.pick(&[disk.committed, any, any, disk.journal.len()]);
        disk.journal.truncate(kept);
        for &(file, at) in disk.unsynced.iter().rev().filter(|(_, at)| *at < kept) {
            match (rng.below(3), &disk.journal[at]) {
                // The new size was logged and the blocks were not written.
                (0, Change::Write { offset, bytes, .. }) => {
                    disk.journal[at] =
                        Change::Write { file, offset: offset + bytes.len(), bytes: Vec::new() };
                }
                (1, _) => drop(disk.journal.remove(at)),
                _ => {}
            }
        }
        disk.replay();
        disk.sync(None);
    }
}
