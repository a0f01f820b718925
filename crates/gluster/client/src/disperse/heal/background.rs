//! The heals that a mount starts when it finds a stale fragment, or on request.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use std::time::Duration;

use gluster_format::Gfid;

use super::Outcome;
use crate::Errno;
use crate::disperse::fragment::METADATA;
use crate::disperse::health::Health;
use crate::disperse::{DisperseSet, Healer};
use crate::heal_queue::HealQueue;
use crate::state::TranslatorState;

/// The pause before a requested heal tries again to exclude another healer.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// A mount's heals on one disperse set.
#[derive(Default)]
pub struct BackgroundHeals {
    /// Off for the daemons, and for `heal info`, which must not change what it reports.
    is_enabled: AtomicBool,
    queue: Mutex<HealQueue>,
}

/// Whether a connected brick has missed a finished change. Sizes and names also differ for a moment during a
/// change, so they do not count then. A brick that another healer is rebuilding is left to that healer.
fn has_sink(inode: &Health) -> bool {
    let outdated = inode.select(|it| it.version != inode.version()).difference(inode.healing());
    let is_missing = !inode.absent().is_empty() && inode.is_dirty(METADATA);
    let is_changing = inode.locks() > 0 && inode.is_dirty(METADATA);
    let is_damaged = !is_changing && inode.good().union(inode.healing()) != inode.present();
    !inode.good().is_empty() && (is_missing || is_damaged || !outdated.is_empty())
}

impl Healer<'_> {
    /// Lets lookups start heals, up to `background-heals`.
    pub fn enable_background_heals(self) {
        self.set.background.is_enabled.store(true, Relaxed);
    }

    /// Starts or queues a heal if a lookup has found a brick that needs one.
    pub(in crate::disperse) fn heal_if_stale(self, gfid: Gfid, inode: &Health) {
        let (running_max, queued_max) = self.set.options.background_heals();
        if self.set.background.is_enabled.load(Relaxed)
            && has_sink(inode)
            && self.set.background.queue.lock().admit(gfid, running_max, queued_max)
        {
            self.set.transport.spawn(Self::run_heal_queue(Arc::clone(self.set), gfid));
        }
    }

    /// Returns a boxed future, because a heal makes lookups, which leads back here.
    fn run_heal_queue(set: Arc<DisperseSet>, first: Gfid) -> crate::Task {
        Box::pin(async move {
            let mut next = Some(first);
            while let Some(gfid) = next {
                // After a failure the inode stays in the bricks' indices, for the self-heal daemon.
                let _ = set.healer().heal(gfid, false).await;
                next = set.background.queue.lock().next_after(gfid);
            }
        })
    }

    /// Heals an inode now, after any other healer. Returns the bricks' states in the form of `trusted.ec.heal`.
    pub async fn heal_on_request(self, gfid: Gfid) -> Result<String, Errno> {
        while self.heal(gfid, true).await? == Outcome::Busy {
            self.set.transport.sleep(BUSY_PAUSE).await.map_err(|_| Errno::NOTCONN)?;
        }
        let good = self.set.health(gfid).await.good();
        Ok(format!("Good: {}, Bad: {}", self.set.mask(good), self.set.mask(self.set.all().difference(good))))
    }
}

impl DisperseSet {
    pub(in crate::disperse) fn add_background_state(&self, state: &mut TranslatorState) {
        let (running_max, queued_max) = self.options.background_heals();
        let (running, queued) = self.background.queue.lock().counts();
        state.add("background-heals", running_max);
        state.add("heal-wait-qlength", queued_max);
        state.add("healers", running);
        state.add("heal-waiters", queued);
    }
}
