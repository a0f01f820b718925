//! A mount's write delegations on all subvolumes, and their recovery after a disconnect.

use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::ping_timeout::RESUME_MARGIN;
use gluster_format::write_delegation::GRACE_MIN;
use parking_lot::Mutex;

use super::Volume;
use crate::{Errno, Inode};

const PAUSE: Duration = Duration::from_millis(10);

/// The transport's epoch in which a change has last waited in vain. The changes behind it do not wait again.
#[derive(Debug, Default)]
pub(super) struct LastingOutage(Mutex<Option<u64>>);

impl Volume {
    /// The inodes whose write delegations a new connection to `brick` must reclaim.
    pub fn pinned_on(&self, brick: usize) -> Vec<Gfid> {
        self.replica_sets()
            .filter(|set| set.brick_numbers().contains(&brick))
            .flat_map(|set| set.delegations().pinned())
            .collect()
    }

    pub(crate) fn end_write_delegation(&self, gfid: Gfid) {
        self.replica_sets().for_each(|set| set.delegations().end_write_delegation(gfid));
    }

    /// Heals a file that has buffered changes, after any background heal of this mount.
    pub(crate) async fn heal_delegated(&self, file: &Inode) -> Result<(), Errno> {
        for _ in 0..GRACE_MIN.as_millis() / PAUSE.as_millis() {
            match self.subvolumes[file.subvolume()].healer().heal_members(file.gfid).await {
                Err(Errno::AGAIN) => _ = self.transport.sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
        Err(Errno::AGAIN)
    }

    /// Repeats an acknowledged change whenever a brick returns, for as long as bricks keep its delegations.
    pub(crate) async fn outlast_outage<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let retention = GRACE_MIN.max(self.transport.retention() + RESUME_MARGIN);
        let mut waited = Duration::ZERO;
        loop {
            let epoch = self.transport.epoch();
            let outcome = attempt().await;
            // Any other error may be a stale brick's, which hides the absence of a good one.
            let is_final = matches!(outcome, Ok(_) | Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG));
            if is_final || self.health().has_had_all_bricks_since(epoch) {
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
