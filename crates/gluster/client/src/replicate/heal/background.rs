//! Background heals, which a mount starts when a lookup finds a stale copy (`afr_throttled_selfheal`). The
//! application does not wait for them.

use std::sync::Weak;

use gluster_format::Gfid;
use parking_lot::Mutex;

use super::Healer;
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

impl Healer<'_> {
    /// Starts or queues a background self-heal of the inode `gfid`. Does nothing if the volume's options
    /// allow a mount to heal neither data, metadata nor entries.
    pub(in crate::replicate) fn heal_in_background(self, gfid: Gfid) {
        let options = &self.set.self_heal.options;
        if options.from_mount.contains(&true)
            && let Some(this) = self.set.self_heal.background.replica_set.upgrade()
            && self.set.self_heal.background.queue.lock().admit(
                gfid,
                options.background_max,
                options.queued_max,
            )
        {
            self.set.transport.spawn(Box::pin(async move { this.healer().run_heal_queue(gfid).await }));
        }
    }

    async fn run_heal_queue(self, first: Gfid) {
        let mut next = Some(first);
        while let Some(gfid) = next {
            if self.heal(gfid, self.set.self_heal.options.from_mount).await == Err(Errno::IO) {
                // Adding zero restores a lost index entry, so that `heal info` shows the split-brain.
                for member in self.set.up().iter() {
                    let _ = self.add_blame(member, gfid, &[], 0, BrickSet::NONE).await;
                }
            }
            next = self.set.self_heal.background.queue.lock().next_after(gfid);
        }
    }
}
