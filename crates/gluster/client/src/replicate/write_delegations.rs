//! An inode's write delegations on all bricks of a replica set.
//!
//! *Invariant:* while an inode has buffered changes, this client locks and changes it only on the bricks that have kept
//! the delegation. On any other brick, a later change of another client could be overwritten. That client could also
//! hold a lock there while it waits for the delegation.

use std::collections::BTreeSet;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::{Effect, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::Delegations;
use crate::session::delegation_request;
use crate::{CompoundPurpose, Result};

/// The inodes that have buffered changes.
#[derive(Debug, Default)]
pub(super) struct PinnedInodes(Mutex<BTreeSet<Gfid>>);

impl Delegations<'_> {
    /// Makes the next write to the file request a write delegation from each brick.
    pub fn want_write_delegation(self, gfid: Gfid) {
        self.leases.for_each_session(|session, now| session.want_write_delegation(now, gfid));
    }

    pub fn may_request_delegation(self, gfid: &Gfid) -> bool {
        self.leases.all_sessions(|session, _| session.may_request_delegation(gfid))
    }

    /// Whether the bricks are likely to grant the delegation.
    pub fn is_uncontended(self, gfid: &Gfid) -> bool {
        self.leases.all_sessions(|session, _| session.is_uncontended(gfid))
    }

    pub async fn request_delegation(self, gfid: Gfid) -> Result<()> {
        if self.has_write_delegation(&gfid) {
            return Ok(());
        }
        let replies =
            self.set.call(self.set.all(), &Caller::default(), &[], |_| delegation_request(gfid)).await;
        replies.errors().next().map_or(Ok(()), Err)
    }

    pub fn claim(self, gfid: Gfid) {
        self.leases.for_each_session(|session, now| session.claim(now, gfid));
    }

    pub fn has_write_delegation(self, gfid: &Gfid) -> bool {
        self.leases.all_sessions(|session, now| session.may_buffer(now, gfid))
    }

    /// Like [`Self::pin`], right after [`Self::has_write_delegation`].
    pub fn pin_granted(self, gfid: Gfid) {
        self.leases.for_each_session(|session, now| session.pin_granted(now, &gfid));
        self.confine(gfid);
    }

    pub fn pinned(self) -> Vec<Gfid> {
        self.set.pinned.0.lock().iter().copied().collect()
    }

    /// Whether no brick has been disconnected since the inode was pinned.
    pub fn is_undisturbed(self, gfid: &Gfid) -> bool {
        self.leases.all_sessions(|session, _| session.is_undisturbed(gfid))
    }

    pub fn end_write_delegation(self, gfid: Gfid) {
        self.leases.for_each_session(|session, _| session.end_write_delegation(gfid));
    }

    /// Gives up the delegations that are not pinned, so that no other client waits for them after an unmount.
    pub fn end_write_delegations(self) {
        self.leases.for_each_session(|session, _| session.end_idle_write_delegations(Duration::MAX));
    }

    /// Whether another change may be added to the buffered ones.
    pub fn may_buffer_more(self, gfid: &Gfid) -> bool {
        self.leases.all_sessions(|it, now| it.is_pinned(gfid) && it.may_buffer(now, gfid))
    }

    /// Keeps all bricks' write delegations until [`Self::unpin`], and returns the file's attributes.
    pub fn pin(self, gfid: Gfid) -> Option<Iatt> {
        let pin = |member: usize| self.leases.with_session(member, |session, now| session.pin(now, &gfid));
        let first = pin(0)?;
        let is_equal = |member: usize| {
            pin(member).is_some_and(|it| it.size == first.size || !self.set.data_bricks().contains(member))
        };
        if !(1..self.set.bricks.len()).all(is_equal) {
            self.unpin(&gfid);
            return None;
        }
        self.confine(gfid);
        Some(first)
    }

    /// Restricts the file's locks and changes to the bricks whose delegation is pinned.
    pub fn confine(self, gfid: Gfid) {
        self.set.pinned.0.lock().insert(gfid);
    }

    pub fn unpin(self, gfid: &Gfid) {
        self.set.pinned.0.lock().remove(gfid);
        for (member, brick) in self.set.bricks.iter().enumerate() {
            if self.leases.with_session(member, |session, _| Some(session.unpin(gfid))) == Some(true) {
                let caller = Caller::default();
                drop(self.set.transport.call_session(brick.number, &caller, CompoundPurpose::Renewal));
            }
        }
    }

    /// Whether a request must treat the brick as disconnected, because it has lost the file's delegation.
    pub(super) fn lacks_delegation(self, member: usize, request: &Request<'_>) -> bool {
        let reach = request.footprint().filter(|it| matches!(it.effect, Effect::Changes | Effect::Locks));
        reach.iter().flat_map(|reach| reach.inodes()).any(|gfid| {
            self.set.pinned.0.lock().contains(&gfid)
                && self.leases.with_session(member, |session, _| Some(session.is_pinned(&gfid))) != Some(true)
        })
    }
}
