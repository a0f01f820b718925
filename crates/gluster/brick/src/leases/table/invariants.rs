//! Checks the lease table under debug assertions. Each check looks only at the inode or the client that a step has
//! touched.

use gluster_format::Gfid;
use gluster_format::fop::Effect;
use uuid::Uuid;

use super::{LeaseTable, RECOVERY, Usage};
use crate::client::ClientId;

impl LeaseTable {
    pub(super) fn check_inode(&self, gfid: &Gfid) {
        if !cfg!(debug_assertions) {
            return;
        }
        let inode = Uuid::from_bytes(*gfid);
        let writer = self.writer(gfid);
        let entry = self.holders.get(gfid);
        let holders = entry.map_or(&[][..], Vec::as_slice);
        assert!(entry.is_none() || !holders.is_empty(), "{inode} has an empty list of holders");
        assert!(holders.iter().filter(|it| it.is_delegate).count() <= 1, "{inode} has two delegates");
        assert!(entry.is_some() || !self.lagging.contains_key(gfid), "{inode} lags without a holder");
        if let Some(writer) = writer {
            let is_alone = matches!(holders, [only] if only.client == writer && only.is_delegate);
            assert!(is_alone, "the writer of {inode} is not its only holder: {holders:?}");
        }
        // The grace period takes the place of a disconnected writer's recall.
        let is_in_grace = writer.is_some() && !self.has_connected_writer(gfid);
        for holder in holders {
            let can_expire = is_in_grace || self.recalls.contains_key(&(holder.client, *gfid));
            assert_eq!(holder.is_recalled, can_expire, "{holder:?} of {inode} disagrees with the recalls");
        }
        if let Some(last) = self.parked.get(gfid).and_then(|calls| calls.last()) {
            let will_resume = holders.iter().any(|holder| holder.is_recalled)
                || self.is_revoked_delegate(last.client.id, gfid)
                || *gfid == RECOVERY && self.is_recovering();
            assert!(will_resume, "a call waits for {inode}, but no lease on it is being recalled");
        }
    }

    /// Checks that no other client has a lease that the change or lock would have to recall.
    pub fn check_operation(&self, client: ClientId, inodes: &[Gfid], effect: Effect) {
        if !cfg!(debug_assertions) {
            return;
        }
        for gfid in inodes {
            for other in self.holders.get(gfid).into_iter().flatten().filter(|it| it.client != client) {
                let is_compatible = effect == Effect::Locks && !other.is_delegate;
                assert!(is_compatible, "{client:?} overrides {other:?} of {}", Uuid::from_bytes(*gfid));
            }
        }
    }

    /// Checks that a departing client is not charged for leases or calls that have ended. It can hold more than it is
    /// charged for if it is released twice, because its write delegations outlast the first release.
    pub(super) fn check_usage(&self, client: ClientId, usage: &Usage) {
        if !cfg!(debug_assertions) {
            return;
        }
        let held = self.holders.values().flatten().filter(|holder| holder.client == client).count();
        assert!(usage.leases <= held, "{client:?} is charged for {} leases, but has {held}", usage.leases);
        let calls = self.parked.values().flatten().filter(|parked| parked.client.id == client);
        let bytes: usize = calls.map(|parked| parked.call.call.len()).sum();
        assert_eq!(usage.parked_bytes, bytes, "the parked bytes of {client:?} have drifted");
    }
}
