//! Sharding (`features/shard`): stores a large file as blocks that DHT places, and AFR heals, separately.
//!
//! The first block is in the *base file*, which has the file's names and attributes. Block N is the *shard*
//! `/.shard/GFID.N`. A missing or short block reads as zeros. The base file's xattrs hold the block size and the
//! size of the whole file.
//!
//! *Invariants:*
//! - A write is acknowledged only when every replica that is not blamed records a size that covers it.
//! - The size changes only under the *size lock*, an INODELK on the base file that upstream takes to unlink it.
//! - Data is written before the size covers it, and removed before the size shrinks.
//! - Shard N is created only once the size has reached its start, so the size tells which shards may exist. Those
//!   that a truncation has left beyond it are empty, and a marker records them.
//! - Shards within the size are deleted only when no brick has the base file, linked or open.

mod buffering;
mod deletion;
mod file;
mod format;
mod namespace;
mod quota;
mod read;
mod shards;
mod state;
mod sync;
mod truncate;
mod write;

use std::sync::Arc;

use gluster_sets::graph::ShardOptions;
use parking_lot::Mutex;

use crate::{Spawner, TranslatorState, Volume};

pub(crate) use buffering::Blocks;
pub(crate) use file::ShardedFile;

pub(crate) struct Sharding {
    volume: Arc<Volume>,
    options: ShardOptions,
    spawner: Spawner,
    cache: Mutex<shards::ShardCache>,
    deleter: Mutex<deletion::Deleter>,
    /// Held by the background task while it works.
    deleting: futures_util::lock::Mutex<()>,
    quota: Mutex<Option<quota::QuotaState>>,
}

impl Sharding {
    pub fn new(volume: Arc<Volume>, options: ShardOptions, spawner: Spawner) -> Self {
        let cache = shards::ShardCache::new(options.cached_max).into();
        Self {
            volume,
            options,
            spawner,
            cache,
            deleter: Mutex::default(),
            deleting: ().into(),
            quota: Mutex::default(),
        }
    }

    pub fn state(&self) -> TranslatorState {
        let mut state = TranslatorState::new("features/shard", &self.options.domain);
        state.add("shard-block-size", self.options.block_size);
        state.add("inode-count", self.cache.lock().shard_count());
        state.add("lru-max-limit", self.options.cached_max);
        state
    }

    pub fn cached_inodes(&self) -> usize {
        let cache = self.cache.lock();
        cache.shard_count() + cache.internal_directory_count()
    }
}
