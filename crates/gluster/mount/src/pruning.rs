//! Enforces `lru-limit`. Otherwise the kernel caches inodes until it runs short of memory, and the daemon
//! must keep them all too.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use fuse::{Device, Notifier};
use lru::LruCache;
use rustc_hash::FxBuildHasher;

/// The most node IDs in one prune notification.
const BATCH: usize = 512;

/// Asks the kernel to drop the least recently looked-up inodes. A name in use stays recent, because it is
/// looked up again after each timeout.
pub struct Pruning {
    limit: usize,
    order: LruCache<u64, (), FxBuildHasher>,
    batches: SyncSender<Vec<u64>>,
}

impl Pruning {
    /// Starts the thread that limits the kernel to `limit` unused inodes; 0 means no limit.
    pub fn start(limit: usize, notifier: Notifier<Arc<Device>>) -> std::io::Result<Self> {
        let (batches, queued) = sync_channel::<Vec<u64>>(1024);
        std::thread::Builder::new().name("pruning".to_owned()).spawn(move || {
            if let Err(why) = queued.into_iter().try_for_each(|batch| notifier.prune(&batch)) {
                tracing::info!(%why, "lru-limit needs Linux 6.18: this kernel forgets inodes when it needs their memory");
            }
        })?;
        Ok(Self { limit, order: LruCache::unbounded_with_hasher(FxBuildHasher), batches })
    }

    pub fn looked_up(&mut self, node: u64) {
        if self.limit > 0 && self.order.put(node, ()).is_none() && self.order.len() > self.limit {
            let count: usize = BATCH.min(self.limit.div_ceil(4));
            let oldest = std::iter::from_fn(|| Some(self.order.pop_lru()?.0)).take(count).collect();
            let _ = self.batches.try_send(oldest);
        }
    }

    pub fn forgotten(&mut self, node: u64) {
        self.order.pop(&node);
    }
}
