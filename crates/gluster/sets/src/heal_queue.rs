//! The heals that a mount runs in the background on one replica set or disperse set.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use gluster_format::Gfid;
use parking_lot::Mutex;

use crate::transport::{Task, Transport};

pub(crate) struct HealQueue(Arc<Mutex<Inodes>>);

/// Each running inode has one task.
#[derive(Debug, Default)]
struct Inodes {
    running: BTreeSet<Gfid>,
    running_max: usize,
    queued: VecDeque<Gfid>,
    queued_max: usize,
}

impl HealQueue {
    pub fn new(running_max: usize, queued_max: usize) -> Self {
        Self(Arc::new(Inodes { running_max, queued_max, ..Inodes::default() }.into()))
    }

    /// Starts or queues a heal. If the queue is full, the inode is left to the self-heal daemon. A task that this
    /// starts goes on to `heal` queued inodes.
    pub fn submit(
        &self,
        transport: &dyn Transport,
        gfid: Gfid,
        heal: impl Fn(Gfid) -> Task + Send + 'static,
    ) {
        if self.0.lock().admit(gfid) {
            let inodes = Arc::clone(&self.0);
            let mut next = Some(gfid);
            transport.spawn(Box::pin(async move {
                while let Some(gfid) = next {
                    heal(gfid).await;
                    next = inodes.lock().next_after(gfid);
                }
            }));
        }
    }

    /// The numbers of running and of queued heals.
    pub fn counts(&self) -> (usize, usize) {
        let inodes = self.0.lock();
        (inodes.running.len(), inodes.queued.len())
    }
}

impl Inodes {
    /// Returns whether the caller must start the heal.
    fn admit(&mut self, gfid: Gfid) -> bool {
        if self.running.len() < self.running_max {
            return self.running.insert(gfid);
        }
        let has_room = self.running_max > 0 && self.queued.len() < self.queued_max;
        if has_room && !self.running.contains(&gfid) && !self.queued.contains(&gfid) {
            self.queued.push_back(gfid);
        }
        false
    }

    fn next_after(&mut self, done: Gfid) -> Option<Gfid> {
        self.running.remove(&done);
        let next = self.queued.pop_front();
        self.running.extend(next);
        debug_assert!(self.queued.is_empty() || self.running.len() == self.running_max, "{self:?}");
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heals_are_bounded_and_not_doubled() {
        let mut background = Inodes { running_max: 2, queued_max: 2, ..Inodes::default() };
        let started = [1, 1, 2, 2, 3, 3, 4, 5].map(|n| background.admit([n; 16]));
        assert_eq!(started, [true, false, true, false, false, false, false, false]);
        let next = [1, 2, 3].map(|n| background.next_after([n; 16]));
        assert_eq!(next, [Some([3; 16]), Some([4; 16]), None]);
    }
}
