//! A mount's leases, combined across all its bricks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{join_all, select};
use gluster_client::{CompoundPurpose, LeaseCoverage, LogicalTime, Payload, Session};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::{BrickConnections, BrickLink};

/// How long an exiting daemon waits for the bricks to accept its deferred requests.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Receives the inodes of which the kernel no longer caches anything.
pub type Invalidated = Arc<dyn Fn(&[Gfid]) + Send + Sync>;

/// A cache above the client, such as the kernel's, that relies on the bricks' leases.
pub trait LeasedCache: Send + Sync {
    /// Invalidates the attributes, pages and dentries of `inodes` in the background, and passes each to `then`.
    fn invalidate(self: Arc<Self>, inodes: Vec<Gfid>, then: Invalidated);

    /// Invalidates all attributes and dentries in the background.
    fn invalidate_metadata(self: Arc<Self>);
}

/// The lease-related state that all brick connections of one GlusterFS mount share.
pub struct Leasing {
    /// The memory limit for cached names and attributes, summed over all bricks.
    cache_bytes: usize,
    /// The means to invalidate the kernel's FUSE caches when a brick recalls a lease. Set before the mount
    /// answers its first request.
    kernel: OnceLock<Arc<dyn LeasedCache>>,
    /// When a brick last connected or disconnected.
    changed: Mutex<LogicalTime>,
    /// The inodes whose write delegations a new connection must reclaim, until their changes have been replayed.
    reclaims: Mutex<Vec<Gfid>>,
}

impl Leasing {
    /// Calls [`LeasedCache::invalidate`], or only `then` if the volume is not mounted yet.
    pub(super) fn invalidate(&self, inodes: Vec<Gfid>, then: Invalidated) {
        match self.kernel.get() {
            Some(kernel) => Arc::clone(kernel).invalidate(inodes, then),
            None => then(&inodes),
        }
    }

    pub(super) fn invalidate_all(&self) {
        if let Some(kernel) = self.kernel.get() {
            Arc::clone(kernel).invalidate_metadata();
        }
    }
}

impl BrickConnections {
    /// Makes future connections negotiate leases, with a total cache of `cache_bytes`.
    pub fn enable_leases(&self, cache_bytes: usize, reclaims: Vec<Gfid>) {
        let _ = self.leasing.set(Arc::new(Leasing {
            cache_bytes,
            kernel: OnceLock::new(),
            changed: Mutex::default(),
            reclaims: reclaims.into(),
        }));
    }

    /// The inodes whose write delegations this process or its predecessor has pinned on a brick.
    pub(super) fn reclaims(&self, link: &BrickLink) -> Vec<Gfid> {
        let mut inodes =
            self.leasing.get().map(|leasing| leasing.reclaims.lock().clone()).unwrap_or_default();
        let number = self.all().iter().position(|other| std::ptr::eq(&**other, link));
        inodes.extend(
            self.volume()
                .zip(number)
                .into_iter()
                .flat_map(|(volume, number)| volume.delegations().pinned_on(number)),
        );
        inodes.sort_unstable();
        inodes.dedup();
        inodes
    }

    /// Returns the reclaimed delegations whose changes have ended during the handshake.
    pub(super) fn return_needless_reclaims(&self, link: &BrickLink) {
        let Some(connection) = link.current.lock().clone() else { return };
        let needed = self.reclaims(link);
        let end = |session: &mut Session| {
            session.end_reclaim(&needed);
            session.has_prelude()
        };
        if connection.with_session(end) == Some(true) {
            drop(connection.call(&Caller::default(), CompoundPurpose::Renewal, Payload::default()));
        }
    }

    /// Called when the predecessor's changes have been replayed.
    pub fn end_reclaim(&self) {
        self.leasing.get().inspect(|leasing| leasing.reclaims.lock().clear());
        self.all().iter().for_each(|link| self.return_needless_reclaims(link));
    }

    /// Sets the kernel cache that must be invalidated before a lease is returned.
    pub fn set_kernel_cache(&self, kernel: Arc<dyn LeasedCache>) {
        self.leasing.get().map(|leasing| leasing.kernel.set(kernel));
    }

    /// Whether all connected bricks grant leases.
    pub fn has_leases(&self) -> bool {
        self.leased_until(&gluster_format::ROOT, LogicalTime::default()).is_some()
    }

    /// Divides the mount's memory limit for cached names and attributes equally among the connected bricks.
    /// Called after a brick has connected or disconnected.
    pub(super) fn divide_cache(&self) {
        let Some(leasing) = self.leasing.get() else { return };
        *leasing.changed.lock() = LogicalTime::now();
        let all = self.open_connections();
        for connection in &all {
            connection.with_session(|session| session.set_cache_limit(leasing.cache_bytes / all.len()));
        }
    }

    /// The time, on the `CLOCK_BOOTTIME` clock, until which leases guarantee all results about an inode that
    /// were obtained after `since`, unless they are recalled. `None` if a brick grants no leases.
    pub fn leased_until(&self, gfid: &Gfid, since: LogicalTime) -> Option<Duration> {
        let leasing = self.leasing.get()?;
        let mut earliest = None;
        for link in &*self.links.read() {
            let Some(connection) = &*link.current.lock() else { continue };
            connection.has_leases().then_some(())?;
            let until = match connection.with_session(|session| session.coverage(gfid, since)) {
                Some(LeaseCoverage::NotInvolved) => continue,
                Some(LeaseCoverage::Until(until)) => until,
                Some(LeaseCoverage::Uncovered) | None => Duration::ZERO,
            };
            earliest = Some(until.min(earliest.unwrap_or(until)));
        }
        Some(earliest.filter(|_| *leasing.changed.lock() < since).unwrap_or_default())
    }

    /// Sends all deferred requests and waits for the replies. A lost post-op would leave its file marked for
    /// healing.
    pub async fn flush_deferred(&self) {
        let all = self.open_connections();
        let calls = all.iter().map(|connection| {
            connection.call(&Caller::default(), CompoundPurpose::Renewal, Payload::default())
        });
        select(join_all(calls), self.reactor.after(FLUSH_TIMEOUT)).await;
    }
}
