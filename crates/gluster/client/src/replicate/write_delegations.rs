//! A file's write delegations on all bricks of a replica set.
//!
//! *Invariant:* while a file has buffered changes, this client locks and changes it only on the bricks that have kept
//! the delegation. On any other brick, a later change of another client could be overwritten. That client could also
//! hold a lock there while it waits for the delegation.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gluster_format::Gfid;
use gluster_format::fop::{Effect, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Replicate;
use crate::CompoundPurpose;

/// The files that have buffered changes.
#[derive(Debug, Default)]
pub(super) struct PinnedFiles(Mutex<BTreeSet<Gfid>>);

impl Replicate {
    fn pinned_files(&self) -> MutexGuard<'_, BTreeSet<Gfid>> {
        self.pinned.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the next write to the file request a write delegation from each brick.
    pub fn want_write_delegation(&self, gfid: Gfid) {
        for brick in &self.bricks {
            self.transport
                .with_session(brick.number, &mut |session, now| session.want_write_delegation(now, gfid));
        }
    }

    pub fn end_write_delegation(&self, gfid: Gfid) {
        for brick in &self.bricks {
            self.transport.with_session(brick.number, &mut |session, _| session.end_write_delegation(gfid));
        }
    }

    /// Whether another change may be added to the buffered ones.
    pub fn may_buffer_more(&self, gfid: &Gfid) -> bool {
        self.all().iter().all(|member| {
            self.with_session(member, |it, now| Some(it.is_pinned(gfid) && it.may_buffer(now, gfid)))
                == Some(true)
        })
    }

    /// Keeps all bricks' write delegations until [`Self::unpin`], and returns the file's attributes.
    pub fn pin(&self, gfid: Gfid) -> Option<Iatt> {
        let pin = |member: usize| self.with_session(member, |session, now| session.pin(now, &gfid));
        let first: Iatt = pin(0)?;
        let is_equal = |member: usize| {
            pin(member).is_some_and(|it| it.size == first.size || !self.data_bricks().contains(member))
        };
        if !(1..self.bricks.len()).all(is_equal) {
            self.unpin(&gfid);
            return None;
        }
        self.confine(gfid);
        Some(first)
    }

    /// Restricts the file's locks and changes to the bricks whose delegation is pinned.
    pub fn confine(&self, gfid: Gfid) {
        self.pinned_files().insert(gfid);
    }

    fn is_confined(&self, gfid: &Gfid) -> bool {
        self.pinned_files().contains(gfid)
    }

    pub fn unpin(&self, gfid: &Gfid) {
        self.pinned_files().remove(gfid);
        for (member, brick) in self.bricks.iter().enumerate() {
            if self.with_session(member, |session, _| Some(session.unpin(gfid))) == Some(true) {
                drop(self.transport.call_session(brick.number, &Caller::default(), CompoundPurpose::Renewal));
            }
        }
    }

    /// Whether a request must treat the brick as disconnected, because it has lost the file's delegation.
    pub(super) fn lacks_delegation(&self, member: usize, request: &Request<'_>) -> bool {
        let reach = request.footprint().filter(|it| matches!(it.effect, Effect::Changes | Effect::Locks));
        reach.iter().flat_map(|reach| reach.inodes()).any(|gfid| {
            self.is_confined(&gfid)
                && self.with_session(member, |session, _| Some(session.is_pinned(&gfid))) != Some(true)
        })
    }
}
