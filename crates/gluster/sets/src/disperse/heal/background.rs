//! The heals that a mount starts when it finds a stale fragment, or on request.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use gluster_format::Gfid;

use crate::disperse::DisperseSet;
use crate::disperse::fragment::METADATA;
use crate::disperse::health::Health;
use crate::heal_progress::HealOutcome;
use crate::{Errno, Result};

/// The pause before a requested heal tries again to exclude another healer.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Whether a connected brick has missed a finished change. Sizes and names also differ for a moment during a
/// change, so they do not count then. A brick that another healer is rebuilding is left to that healer.
fn has_sink(inode: &Health) -> bool {
    let outdated = inode.select(|it| it.version != inode.version()).difference(inode.healing());
    let is_missing = !inode.absent().is_empty() && inode.is_dirty(METADATA);
    let is_changing = inode.locks() > 0 && inode.is_dirty(METADATA);
    let is_damaged = !is_changing && inode.good().union(inode.healing()) != inode.present();
    !inode.good().is_empty() && (is_missing || is_damaged || !outdated.is_empty())
}

impl DisperseSet {
    /// Lets lookups start heals, up to `background-heals`.
    pub fn enable_background_heals(&self) {
        self.heals_on_lookup.store(true, Relaxed);
    }

    /// Starts or queues a heal if a lookup has found a brick that needs one.
    pub(in crate::disperse) fn heal_if_stale(self: &Arc<Self>, gfid: Gfid, inode: &Health) {
        if self.heals_on_lookup.load(Relaxed) && has_sink(inode) {
            let set = Arc::clone(self);
            self.background.submit(&*self.transport, gfid, move |gfid| {
                let set = Arc::clone(&set);
                // After a failure the inode stays in the bricks' indices, for the self-heal daemon.
                Box::pin(async move { _ = set.heal_inode(gfid, false).await })
            });
        }
    }

    /// Heals an inode now, after any other healer. Returns the bricks' states in the form of `trusted.ec.heal`.
    pub async fn heal_on_request(self: &Arc<Self>, gfid: Gfid) -> Result<String> {
        while self.heal_inode(gfid, true).await? == HealOutcome::InUse {
            self.transport.sleep(BUSY_PAUSE).await.map_err(|_| Errno::NOTCONN)?;
        }
        let good = self.health(gfid).await.good();
        Ok(format!("Good: {}, Bad: {}", self.mask(good), self.mask(self.all().difference(good))))
    }
}
