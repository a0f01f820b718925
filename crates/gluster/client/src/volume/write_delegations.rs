//! A mount's write delegations on all subvolumes, and their recovery after a disconnect.

use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::ping_timeout::RESUME_MARGIN;
use gluster_format::write_delegation::GRACE_MIN;
use gluster_sets::delegations::Delegations;
use gluster_sets::subvolume::Subvolume;
use parking_lot::Mutex;

use super::Health;
use crate::{Errno, Inode, Result, Transport};

const PAUSE: Duration = Duration::from_millis(10);

/// The transport's epoch in which a change has last waited in vain. The changes behind it do not wait again.
#[derive(Debug, Default)]
pub(super) struct LastingOutage(Mutex<Option<u64>>);

#[derive(Clone, Copy)]
pub struct WriteDelegations<'v> {
    pub(super) subvolumes: &'v [Subvolume],
    pub(super) transport: &'v dyn Transport,
    pub(super) health: Health<'v>,
    pub(super) lasting_outage: &'v LastingOutage,
}

impl<'v> WriteDelegations<'v> {
    fn sets(self) -> impl Iterator<Item = &'v Delegations> {
        self.subvolumes.iter().map(Subvolume::delegations)
    }

    /// The inodes whose write delegations a new connection to `brick` must reclaim.
    pub fn pinned_on(self, brick: usize) -> Vec<Gfid> {
        self.sets().flat_map(|set| set.pinned_on(brick)).collect()
    }

    /// Replays a dead process's changes to `inodes`, only on the bricks that have let this one reclaim the delegations.
    pub(crate) async fn confined<T>(self, inodes: &[Gfid], replay: impl Future<Output = T>) -> T {
        self.sets().for_each(|set| inodes.iter().for_each(|gfid| set.confine(*gfid)));
        let outcome = replay.await;
        self.sets().for_each(|set| inodes.iter().for_each(|gfid| set.unpin(gfid)));
        outcome
    }

    /// Gives up all that are not pinned, so that no other client waits for them after this one has gone.
    pub(crate) fn end_all(self) {
        self.sets().for_each(|set| set.end_write_delegations());
    }

    /// Heals a file that has buffered changes, after any background heal of this mount.
    pub(crate) async fn heal(self, file: &Inode) -> Result<()> {
        for _ in 0..GRACE_MIN.as_millis() / PAUSE.as_millis() {
            match self.subvolumes[file.subvolume()].healer().heal_members(file.gfid).await {
                Err(Errno::AGAIN) => _ = self.transport.sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
        Err(Errno::AGAIN)
    }

    /// Repeats an acknowledged change whenever a brick returns, for as long as bricks keep its delegations.
    pub(crate) async fn outlast_outage<T>(self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let retention = GRACE_MIN.max(self.transport.retention() + RESUME_MARGIN);
        let mut waited = Duration::ZERO;
        loop {
            let epoch = self.transport.epoch();
            let outcome = attempt().await;
            // Any other error may be a stale brick's, which hides the absence of a good one.
            let is_final = matches!(outcome, Ok(_) | Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG));
            if is_final || self.health.has_had_all_bricks_since(epoch) {
                return outcome;
            }
            while self.transport.epoch() == epoch {
                if waited >= retention || *self.lasting_outage.0.lock() == Some(epoch) {
                    *self.lasting_outage.0.lock() = Some(epoch);
                    return outcome;
                }
                let _ = self.transport.sleep(PAUSE).await;
                waited += PAUSE;
            }
        }
    }
}
