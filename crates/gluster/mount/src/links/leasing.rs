//! The leases of a mount, on all its bricks together.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::{join_all, select};
use gluster_client::{Cover, Errand, Moment};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Links;
use crate::kernel::Kernel;
use crate::nodes::held;

/// How long a mount that ends waits for bricks to take its deferred requests.
const SETTLE_MAX: Duration = Duration::from_secs(2);

/// What a mount's sessions have in common.
pub struct Leasing {
    /// For names and attributes of all bricks.
    cache_bytes: usize,
    /// Set before the first request is answered.
    kernel: OnceLock<Arc<Kernel>>,
    /// When a brick was last connected or lost.
    changed: Mutex<Moment>,
}

impl Leasing {
    /// As [`Kernel::forget`].
    pub(super) fn forget(&self, gfid: Option<Gfid>, then: impl FnOnce() + Send + 'static) {
        match self.kernel.get() {
            Some(kernel) => kernel.forget(gfid, then),
            None => then(),
        }
    }
}

impl Links {
    /// Connections that are made from now on ask for leases.
    pub fn ask_for_leases(&self, cache_bytes: usize) {
        let _ = self.leasing.set(Arc::new(Leasing {
            cache_bytes,
            kernel: OnceLock::new(),
            changed: Mutex::default(),
        }));
    }

    /// This kernel is to forget what a lease covers before that is returned.
    pub fn recall_through(&self, kernel: &Arc<Kernel>) {
        self.leasing.get().map(|leasing| leasing.kernel.set(Arc::clone(kernel)));
    }

    /// Whether all connected bricks grant leases.
    pub fn has_leases(&self) -> bool {
        self.leased_until(&gluster_format::ROOT, Moment::default()).is_some()
    }

    /// A brick is connected, or about to be taken away.
    pub(super) fn share_out(&self) {
        let Some(leasing) = self.leasing.get() else { return };
        *held(&leasing.changed) = Moment::now();
        let all = self.connections();
        for connection in &all {
            connection.with_session(|session| session.limit(leasing.cache_bytes / all.len()));
        }
    }

    /// Until which [`super::uptime`] everything holds that bricks and sessions have said of an inode since a moment, unless it is
    /// recalled. None if a brick grants no leases.
    pub fn leased_until(&self, gfid: &Gfid, since: Moment) -> Option<Duration> {
        let leasing = self.leasing.get()?;
        let mut earliest = None;
        for link in &*self.links.read().unwrap_or_else(PoisonError::into_inner) {
            let Some(connection) = &*held(&link.current) else { continue };
            connection.has_leases().then_some(())?;
            let until = match connection.with_session(|session| session.cover(gfid, since)) {
                Some(Cover::Unconcerned) => continue,
                Some(Cover::Until(until)) => until,
                Some(Cover::Uncovered) | None => Duration::ZERO,
            };
            earliest = Some(until.min(earliest.unwrap_or(until)));
        }
        Some(earliest.filter(|_| *held(&leasing.changed) < since).unwrap_or_default())
    }

    /// Brings the bricks what is deferred: a post-op that never came would leave its file to be healed.
    pub async fn settle(&self) {
        let all = self.connections();
        let calls = all.iter().map(|connection| connection.call(&Caller::default(), Errand::Renewal, &[]));
        select(join_all(calls), self.reactor.after(SETTLE_MAX)).await;
    }
}
