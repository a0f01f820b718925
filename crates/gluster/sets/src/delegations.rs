//! An inode's write delegations on all bricks of a subvolume.
//!
//! *Invariant:* while an inode has buffered changes, this client locks and changes it only on the bricks that have kept
//! the delegation. On any other brick, a later change of another client could be overwritten. That client could also
//! hold a lock there while it waits for the delegation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::fop::{Effect, Request};
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use crate::session::{PinnedFile, Session, delegation_request};
use crate::{CompoundPurpose, Payload, RawReply, Result, Transport};

pub struct Delegations {
    transport: Arc<dyn Transport>,
    /// The bricks' transport numbers.
    numbers: Vec<usize>,
    /// The inodes that have buffered changes.
    pinned: Mutex<BTreeSet<Gfid>>,
}

impl Delegations {
    pub fn new(transport: &Arc<dyn Transport>, numbers: Vec<usize>) -> Self {
        Self { transport: Arc::clone(transport), numbers, pinned: Mutex::default() }
    }

    /// Returns `None` if the brick is not connected with leases.
    fn with_session<T>(&self, number: usize, act: impl Fn(&mut Session, Duration) -> T) -> Option<T> {
        let mut seen: Option<T> = None;
        self.transport.with_session(number, &mut |session, now| seen = Some(act(session, now)));
        seen
    }

    fn all_sessions(&self, check: impl Fn(&mut Session, Duration) -> bool) -> bool {
        self.numbers.iter().all(|number| self.with_session(*number, &check) == Some(true))
    }

    fn for_each_session(&self, mut act: impl FnMut(&mut Session, Duration)) {
        self.numbers.iter().for_each(|number| self.transport.with_session(*number, &mut act));
    }

    /// Whether a connected brick grants leases, and so may have given a delegation to another client.
    pub fn are_offered(&self) -> bool {
        self.numbers.iter().any(|number| self.with_session(*number, |_, _| ()).is_some())
    }

    /// Makes the next write to the file request a write delegation from each brick.
    pub fn want_write_delegation(&self, gfid: Gfid) {
        self.for_each_session(|session, now| session.want_write_delegation(now, gfid));
    }

    /// Whether the bricks are likely to grant the delegation.
    pub fn is_uncontended(&self, gfid: &Gfid) -> bool {
        self.all_sessions(|session, _| session.is_uncontended(gfid))
    }

    pub async fn request_delegation(&self, gfid: Gfid) -> Result<()> {
        if self.has_write_delegation(&gfid) {
            return Ok(());
        }
        let request = delegation_request(gfid);
        let root = Caller::default();
        let payload = Payload::default();
        let call = |number: &usize| RawReply::receive(self.transport.call(*number, &root, &request, payload));
        join_all(self.numbers.iter().map(call)).await.into_iter().try_for_each(|reply| reply.map(drop))
    }

    pub fn has_write_delegation(&self, gfid: &Gfid) -> bool {
        self.all_sessions(|session, now| session.may_buffer(now, gfid))
    }

    /// The inodes that are pinned, if the brick with the transport number `brick` belongs to this subvolume.
    pub fn pinned_on(&self, brick: usize) -> Vec<Gfid> {
        if self.numbers.contains(&brick) { self.pinned.lock().iter().copied().collect() } else { Vec::new() }
    }

    pub fn end_write_delegation(&self, gfid: Gfid) {
        self.for_each_session(|session, _| session.end_write_delegation(gfid));
    }

    /// Gives up the delegations that are not pinned, so that no other client waits for them after an unmount.
    pub fn end_write_delegations(&self) {
        self.for_each_session(|session, _| session.end_idle_write_delegations(Duration::MAX));
    }

    /// Whether another change may be added to the buffered ones.
    pub fn may_buffer_more(&self, gfid: &Gfid) -> bool {
        self.all_sessions(|it, now| it.is_pinned(gfid) && it.may_buffer(now, gfid))
    }

    /// Keeps all bricks' write delegations until [`Self::unpin`], if `accept` can use what the bricks know of the file.
    pub fn pin<T>(&self, gfid: Gfid, accept: impl FnOnce(Vec<PinnedFile>) -> Option<T>) -> Option<T> {
        let pin = |number: &usize| self.with_session(*number, |session, now| session.pin(now, &gfid))?;
        let accepted = self.numbers.iter().map(pin).collect::<Option<Vec<PinnedFile>>>().and_then(accept);
        match accepted {
            Some(_) => self.confine(gfid),
            None => self.unpin(&gfid),
        }
        accepted
    }

    /// Restricts the file's locks and changes to the bricks whose delegation is pinned.
    pub fn confine(&self, gfid: Gfid) {
        self.pinned.lock().insert(gfid);
    }

    pub fn is_confined(&self, gfid: &Gfid) -> bool {
        self.pinned.lock().contains(gfid)
    }

    pub fn unpin(&self, gfid: &Gfid) {
        self.pinned.lock().remove(gfid);
        self.send_at_once_if(|session| session.unpin(gfid));
    }

    /// Has the bricks recall other clients' leases and delegations on a tree, without waiting for that.
    pub fn announce_tree_removal(&self, top: Gfid) {
        self.send_at_once_if(|session| session.announce_tree_removal(top));
    }

    /// Sends what `prepare` has added to a session's next call, if it returns true.
    fn send_at_once_if(&self, prepare: impl Fn(&mut Session) -> bool) {
        for &number in &self.numbers {
            if self.with_session(number, |session, _| prepare(session)) == Some(true) {
                drop(self.transport.call_session(number, &Caller::default(), CompoundPurpose::Renewal));
            }
        }
    }

    /// Whether a request must treat the subvolume's brick `member` as disconnected, because it has lost the file's delegation.
    pub fn lacks_delegation(&self, member: usize, request: &Request<'_>) -> bool {
        let reach = request.footprint().filter(|it| matches!(it.effect, Effect::Changes | Effect::Locks));
        reach.iter().flat_map(|reach| reach.inodes()).any(|gfid| {
            self.is_confined(&gfid)
                && self.with_session(self.numbers[member], |session, _| session.is_pinned(&gfid))
                    != Some(true)
        })
    }
}
