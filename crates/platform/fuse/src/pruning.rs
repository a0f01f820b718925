//! Limits the inodes that the kernel caches. Otherwise it keeps them until it runs short of memory, and the server
//! must keep its state for all of them too.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use lru::LruCache;
use rustc_hash::FxBuildHasher;

use crate::{Device, Notifier};

/// The most node IDs in one prune notification.
const BATCH: usize = 512;

/// Asks the kernel to drop the least recently looked-up inodes. One that it keeps, such as an open file or a directory
/// with cached children, is offered again after all the others.
pub struct Pruning {
    limit: usize,
    order: LruCache<u64, (), FxBuildHasher>,
    /// The inodes that have been added above the limit since the last batch.
    added: usize,
    batches: SyncSender<Vec<u64>>,
}

impl Pruning {
    /// Starts the thread that limits the kernel to `limit` unused inodes; 0 means no limit.
    ///
    /// # Errors
    /// If the thread cannot start.
    pub fn start(limit: usize, notifier: Notifier<Arc<Device>>) -> io::Result<Self> {
        let (batches, queued) = sync_channel::<Vec<u64>>(1024);
        std::thread::Builder::new().name("pruning".to_owned()).spawn(move || {
            if let Err(why) = queued.into_iter().try_for_each(|batch| notifier.prune(&batch)) {
                tracing::info!(%why, "limiting cached inodes needs Linux 6.18: this kernel forgets inodes when it needs their memory");
            }
        })?;
        Ok(Self::new(limit, batches))
    }

    fn new(limit: usize, batches: SyncSender<Vec<u64>>) -> Self {
        Self { limit, order: LruCache::unbounded_with_hasher(FxBuildHasher), added: 0, batches }
    }

    pub fn looked_up(&mut self, node: u64) {
        if self.limit == 0 || self.order.put(node, ()).is_some() || self.order.len() <= self.limit {
            return;
        }
        let count = BATCH.min(self.limit.div_ceil(4));
        self.added += 1;
        // Four offers for each new inode make up for those that are in use.
        if self.added * 4 >= count {
            self.added = 0;
            let oldest: Vec<u64> = self.order.iter().rev().take(count).map(|(node, ())| *node).collect();
            oldest.iter().for_each(|node| _ = self.order.promote(node));
            let _ = self.batches.try_send(oldest);
        }
    }

    pub fn forgotten(&mut self, node: u64) {
        self.order.pop(&node);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn inodes_that_were_in_use_at_their_first_offer_do_not_accumulate() {
        let (batches, queued) = sync_channel(1);
        let mut pruning = Pruning::new(100, batches);
        let mut cached = HashSet::new();
        let mut offered = HashSet::new();
        for node in 0..10_000 {
            cached.insert(node);
            pruning.looked_up(node);
            for node in queued.try_iter().flatten().filter(|node| !offered.insert(*node)) {
                cached.remove(&node);
                pruning.forgotten(node);
            }
            assert!(cached.len() <= 150, "{} after {node}", cached.len());
        }
    }
}
