//! The inode table.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fuse::Errno;
use fuse::abi::ROOT_ID;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::entries::Entries;
use crate::node::{Body, Node, State};

/// Number of independently locked parts of the inode table, to reduce contention.
const SHARDS: usize = 64;

type Shard = HashMap<u64, Arc<Node>>;

#[derive(Debug)]
pub struct Table {
    shards: [RwLock<Shard>; SHARDS],
    last: AtomicU64,
}

impl Table {
    pub fn new() -> Self {
        let table =
            Self { shards: std::array::from_fn(|_| RwLock::default()), last: AtomicU64::new(ROOT_ID - 1) };
        table.insert(State::new(Body::Directory(Entries::default(), ROOT_ID), 0o040_755, 0, 0));
        table
    }

    fn read(&self, ino: u64) -> RwLockReadGuard<'_, Shard> {
        self.shards[ino as usize % SHARDS].read()
    }

    fn write(&self, ino: u64) -> RwLockWriteGuard<'_, Shard> {
        self.shards[ino as usize % SHARDS].write()
    }

    /// Returns the inode with number `ino`.
    ///
    /// # Errors
    /// ESTALE if the inode no longer exists.
    pub fn get(&self, ino: u64) -> Result<Arc<Node>, Errno> {
        self.read(ino).get(&ino).cloned().ok_or(Errno::STALE)
    }

    pub fn insert(&self, state: State) -> Arc<Node> {
        let ino = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let node = Arc::new(Node::new(ino, state));
        self.write(ino).insert(ino, node.clone());
        node
    }

    /// Handles a FORGET of `count` lookups, dropping the inode if it is then unused.
    pub fn forget(&self, ino: u64, count: u64) {
        let Ok(node) = self.get(ino) else { return };
        let mut state = node.lock();
        state.lookups = state.lookups.saturating_sub(count);
        self.drop_unused(ino, &state);
    }

    /// Drops the inode if it has neither links nor kernel lookups.
    pub fn drop_unused(&self, ino: u64, state: &State) {
        if state.lookups == 0 && state.nlink == 0 {
            self.write(ino).remove(&ino);
        }
    }

    /// The number of inodes that exist in this in-memory file system.
    pub fn len(&self) -> u64 {
        (0..SHARDS as u64).map(|shard| self.read(shard).len() as u64).sum()
    }
}
