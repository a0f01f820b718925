//! Background heals, which a mount starts when a lookup finds a stale copy (`afr_throttled_selfheal`). The
//! application does not wait for them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};

use gluster_format::Gfid;

use super::locked;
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

/// The inodes that a mount is healing or has queued for healing. Both sets are bounded, and each running
/// inode has one task.
#[derive(Debug, Default)]
struct HealQueue {
    running: BTreeSet<Gfid>,
    queued: VecDeque<Gfid>,
}

impl HealQueue {
    /// Registers a heal of `gfid`, and returns whether the caller should start it now. If the queue is full
    /// too, the heal is left to the self-heal daemon.
    fn admit(&mut self, gfid: Gfid, running_max: usize, queued_max: usize) -> bool {
        if self.running.len() < running_max {
            return self.running.insert(gfid);
        }
        let has_room = running_max > 0 && self.queued.len() < queued_max;
        if has_room && !self.running.contains(&gfid) && !self.queued.contains(&gfid) {
            self.queued.push_back(gfid);
        }
        false
    }

    /// Marks `done` as finished, and moves the next queued inode to the running set.
    fn next_after(&mut self, done: Gfid) -> Option<Gfid> {
        self.running.remove(&done);
        let next = self.queued.pop_front();
        self.running.extend(next);
        next
    }
}

impl Replicate {
    /// Starts or queues a background self-heal of the inode `gfid`. Does nothing if the volume's options
    /// allow a mount to heal neither data, metadata nor entries.
    pub(super) fn heal_in_background(&self, gfid: Gfid) {
        let options = &self.self_heal.options;
        if options.from_mount.contains(&true)
            && let Some(this) = self.self_heal.background.replica_set.upgrade()
            && locked(&self.self_heal.background.queue).admit(
                gfid,
                options.background_max,
                options.queued_max,
            )
        {
            self.transport.spawn(Box::pin(this.run_heal_queue(gfid)));
        }
    }

    async fn run_heal_queue(self: Arc<Self>, first: Gfid) {
        let mut next = Some(first);
        while let Some(gfid) = next {
            // After a failure the inode stays in the bricks' indices, for the self-heal daemon.
            let _ = self.heal(gfid, self.self_heal.options.from_mount).await;
            next = locked(&self.self_heal.background.queue).next_after(gfid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heals_are_bounded_and_not_doubled() {
        let mut background = HealQueue::default();
        let started = [1, 1, 2, 2, 3, 3, 4, 5].map(|n| background.admit([n; 16], 2, 2));
        assert_eq!(started, [true, false, true, false, false, false, false, false]);
        let next = [1, 2, 3].map(|n| background.next_after([n; 16]));
        assert_eq!(next, [Some([3; 16]), Some([4; 16]), None]);
    }
}
