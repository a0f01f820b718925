//! Listings and counts of locks, for `dlm_tool` and `lockstep status`.

use std::collections::BTreeMap;

use cluster_api::dlm::admin::{LockStatus, PlockStatus, ResourceStatus};

use super::{Lockspace, Master};

impl Lockspace {
    /// Every resource on which this node knows a lock, for `dlm_tool lockdebug`.
    pub fn resources(&self) -> Vec<ResourceStatus> {
        let mut locks: BTreeMap<&[u8], Vec<LockStatus>> = BTreeMap::new();
        for (number, lkb) in &self.locks {
            let Some(lock) = self.state(*number, lkb) else { continue };
            locks.entry(&lkb.name).or_default().push(LockStatus {
                id: *number,
                node: lkb.owner,
                remote_id: lkb.remote_id,
                granted: lock.granted,
                requested: lock.requested,
            });
        }
        let resources = locks.into_iter().map(|(name, locks)| {
            let rsb = self.rsbs.get(name);
            let master = rsb.and_then(|rsb| match rsb.master {
                Master::At(node) => Some(node),
                Master::LookupPending { .. } => None,
            });
            let lvb = rsb.and_then(|rsb| rsb.queues.lvb()).copied();
            ResourceStatus { name: name.to_vec(), master, lvb, locks }
        });
        resources.collect()
    }

    /// The number of local locks, and how many of them wait for a grant.
    pub fn lock_counts(&self) -> (usize, usize) {
        // Avoid a lookup by name for each lock: locking is blocked while this runs.
        let own = || self.locks.values().filter(|lkb| lkb.owner == self.me);
        let elsewhere = own().filter_map(|lkb| lkb.process_copy.as_ref()?.requested).count();
        let here: usize = self.rsbs.values().map(|rsb| rsb.queues.waiting_count(self.me)).sum();
        (own().count(), elsewhere + here)
    }

    /// The number of locks and resources that this node knows, including those of other nodes.
    pub fn size(&self) -> usize {
        self.locks.len() + self.rsbs.len()
    }

    /// The POSIX locks that this node knows, for `dlm_tool plocks`.
    pub fn plock_status(&self) -> Vec<PlockStatus> {
        self.plocks.status()
    }
}
