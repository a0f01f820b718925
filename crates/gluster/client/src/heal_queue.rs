//! Limits the heals that a mount runs in the background on one replica set or disperse set.

use std::collections::{BTreeSet, VecDeque};

use gluster_format::Gfid;

/// The inodes that a mount is healing or has queued for healing. Both sets are bounded, and each running
/// inode has one task.
#[derive(Debug, Default)]
pub(crate) struct HealQueue {
    running: BTreeSet<Gfid>,
    queued: VecDeque<Gfid>,
}

impl HealQueue {
    /// Registers a heal of `gfid`, and returns whether the caller should start it now. If the queue is full
    /// too, the heal is left to the self-heal daemon.
    pub fn admit(&mut self, gfid: Gfid, running_max: usize, queued_max: usize) -> bool {
        if self.running.len() < running_max {
            return self.running.insert(gfid);
        }
        let has_room = running_max > 0 && self.queued.len() < queued_max;
        if has_room && !self.running.contains(&gfid) && !self.queued.contains(&gfid) {
            self.queued.push_back(gfid);
        }
        false
    }

    /// The numbers of running and of queued heals.
    pub fn counts(&self) -> (usize, usize) {
        (self.running.len(), self.queued.len())
    }

    /// Marks `done` as finished, and moves the next queued inode to the running set.
    pub fn next_after(&mut self, done: Gfid) -> Option<Gfid> {
        self.running.remove(&done);
        let next = self.queued.pop_front();
        self.running.extend(next);
        next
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
