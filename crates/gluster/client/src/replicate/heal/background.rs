//! Background heals, which a mount starts when a lookup finds a stale copy (`afr_throttled_selfheal`). The
//! application does not wait for them.

use std::sync::{Arc, Weak};

use gluster_format::Gfid;
use parking_lot::Mutex;

use crate::Errno;
use crate::brick_set::BrickSet;
use crate::heal_queue::HealQueue;
use crate::replicate::Replicate;

/// Runs a mount's background heals on one replica set.
pub(super) struct BackgroundHeals {
    /// The replica set to heal. Each background heal takes a strong reference, because it outlives the call
    /// that started it.
    replica_set: Weak<Replicate>,
    queue: Mutex<HealQueue>,
}

impl BackgroundHeals {
    pub fn new(replica_set: Weak<Replicate>) -> Self {
        Self { replica_set, queue: Mutex::default() }
    }
}

impl Replicate {
    /// Starts or queues a background self-heal of the inode `gfid`. Does nothing if the volume's options
    /// allow a mount to heal neither data, metadata nor entries.
    pub(in crate::replicate) fn heal_in_background(&self, gfid: Gfid) {
        let options = &self.self_heal.options;
        if options.from_mount.contains(&true)
            && let Some(this) = self.self_heal.background.replica_set.upgrade()
            && self.self_heal.background.queue.lock().admit(gfid, options.background_max, options.queued_max)
        {
            self.transport.spawn(Box::pin(this.run_heal_queue(gfid)));
        }
    }

    async fn run_heal_queue(self: Arc<Self>, first: Gfid) {
        let mut next = Some(first);
        while let Some(gfid) = next {
            if self.heal(gfid, self.self_heal.options.from_mount).await == Err(Errno::IO) {
                // Adding zero restores a lost index entry, so that `heal info` shows the split-brain.
                for member in self.up().iter() {
                    let _ = self.add_blame(member, gfid, &[], 0, BrickSet::NONE).await;
                }
            }
            next = self.self_heal.background.queue.lock().next_after(gfid);
        }
    }
}
