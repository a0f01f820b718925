//! Makes the removal of a directory durable before a client can reuse its name.
//!
//! A power cut could otherwise bring one subvolume's copy back with its contents, and DHT can discard only an empty
//! copy. A client looks a name up on all subvolumes before it creates it, so the flush can wait for that lookup. Most
//! names are never reused, and one flush covers all removals in a parent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_format::Gfid;
use parking_lot::Mutex;
use rustix::io::{Errno, Result};

use crate::disk::SyncScope;
use crate::store::Store;

const PARENTS_MAX: usize = 64;
const NAMES_PER_PARENT_MAX: usize = 1024;

type Names = BTreeSet<Vec<u8>>;

#[derive(Debug)]
pub struct RemovedDirectories {
    store: Arc<Store>,
    /// The names of removed directories, by the parent that has not been flushed since.
    parents: Mutex<BTreeMap<Gfid, Names>>,
}

impl RemovedDirectories {
    pub fn new(store: &Arc<Store>) -> Self {
        Self { store: Arc::clone(store), parents: Mutex::default() }
    }

    pub fn note_removed_directory(&self, parent: Gfid, name: &[u8], directory: &Gfid) -> Result<()> {
        let mut parents = self.parents.lock();
        parents.remove(directory);
        let names = parents.entry(parent).or_default();
        names.insert(name.to_vec());
        let excess = if names.len() > NAMES_PER_PARENT_MAX {
            Some(parent)
        } else {
            parents.keys().find(|other| **other != parent).filter(|_| parents.len() > PARENTS_MAX).copied()
        };
        drop(parents);
        excess.map_or(Ok(()), |parent| self.flush_removals(&parent, None))
    }

    /// Flushes `parent` if the directory `name` has been removed from it, or without a name, any directory.
    pub fn flush_removals(&self, parent: &Gfid, name: Option<&[u8]>) -> Result<()> {
        let is_due = |names: &&Names| name.is_none_or(|name| names.contains(name));
        let Some(flushed) = self.parents.lock().get(parent).filter(is_due).cloned() else {
            return Ok(());
        };
        match self.store.directory(parent) {
            Err(Errno::NOENT | Errno::STALE) => {}
            found => found?.fd.sync(SyncScope::Inode)?,
        }
        let mut parents = self.parents.lock();
        parents.entry(*parent).or_default().retain(|name| !flushed.contains(name));
        parents.retain(|_, names| !names.is_empty());
        Ok(())
    }
}
