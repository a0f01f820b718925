//! A session's write delegations. While an inode has buffered changes, its delegation is *pinned*, and the return of
//! its lease is postponed.

use std::collections::BTreeMap;
use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Lease, Reply, Request};
use gluster_format::iatt::Iatt;
use gluster_format::lease::Deferred;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard, write_delegation};

use super::{LeaseCoverage, LogicalTime, Session};
use crate::layout::LINK;
use crate::reply::RawReply;

/// An unused write delegation is given up after twice this time, because other clients would wait for it if this one died.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// A brick's copy or fragment of a file, when its delegation was pinned.
pub struct PinnedFile {
    pub attributes: Iatt,
    /// The size of the whole file, if this is the base file of a sharded one.
    pub sharded_size: Option<u64>,
}

#[derive(Debug, Default)]
struct Delegation {
    /// The number of calls in flight that request the delegation.
    requests: u32,
    is_granted: bool,
    is_pinned: bool,
    is_reclaimed: bool,
    is_return_due: bool,
    used_at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct WriteDelegations(BTreeMap<Gfid, Delegation>);

impl WriteDelegations {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn select(&self, is_selected: impl Fn(&Gfid, &Delegation) -> bool) -> Vec<Gfid> {
        self.0.iter().filter(|(gfid, it)| is_selected(gfid, it)).map(|(gfid, _)| *gfid).collect()
    }

    /// Adds the request for a wanted delegation to a WRITE, and notes that of a LEASE.
    pub fn add_request<'a>(&mut self, now: Duration, request: &Request<'a>) -> Option<(Gfid, Request<'a>)> {
        if let Request::Lease(lease) = request {
            let delegation = self.0.entry(lease.gfid).or_default();
            delegation.requests += 1;
            delegation.used_at = now;
            return Some((lease.gfid, request.clone()));
        }
        let Request::Write(write) = request else { return None };
        self.0.get_mut(&write.gfid).filter(|it| !it.is_granted && !it.is_pinned)?.requests += 1;
        let mut write = write.clone();
        write.xdata.push(write_delegation::KEY.as_bytes(), Value::Int(1));
        Some((write.gfid, Request::Write(write)))
    }

    /// Ends the use of a delegation whose lease is to be returned. Returns whether that must wait.
    pub fn postpones_return(&mut self, gfid: &Gfid) -> bool {
        let Some(delegation) = self.0.get_mut(gfid) else { return false };
        delegation.is_granted = false;
        delegation.is_return_due = delegation.is_pinned;
        delegation.is_pinned
    }
}

pub(crate) fn delegation_request(gfid: Gfid) -> Request<'static> {
    let xdata: Dict<'static> = Dict::from_iter([(write_delegation::KEY.as_bytes(), Value::Int(1))]);
    Request::Lease(Lease { gfid, xdata, ..Lease::default() })
}

impl Session {
    /// Pins the delegations that the brick has handed over in SETVOLUME. They count as recalled.
    #[must_use]
    pub fn with_reclaimed(mut self, files: &[Gfid]) -> Self {
        for gfid in files {
            let delegation = Delegation { is_pinned: true, is_reclaimed: true, ..Delegation::default() };
            self.writes.0.insert(*gfid, delegation);
            self.return_lease(*gfid);
        }
        self
    }

    /// Returns the reclaimed delegations that are no longer `needed`.
    pub fn end_reclaim(&mut self, needed: &[Gfid]) {
        let left = self.writes.select(|gfid, it| it.is_reclaimed && !needed.contains(gfid));
        left.iter().for_each(|gfid| _ = self.unpin(gfid));
    }

    /// Whether the inode is leased, and the brick can grant another write delegation.
    pub(crate) fn may_request_delegation(&self, gfid: &Gfid) -> bool {
        self.writes.0.len() < write_delegation::DELEGATIONS_MAX && self.cache.is_leased(gfid)
    }

    pub fn is_uncontended(&self, gfid: &Gfid) -> bool {
        self.may_request_delegation(gfid) && self.cache.is_delegated(gfid)
    }

    pub(crate) fn pin_granted(&mut self, now: Duration, gfid: &Gfid) {
        if let Some(delegation) = self.writes.0.get_mut(gfid).filter(|it| it.is_granted) {
            delegation.is_pinned = true;
            delegation.used_at = now;
        }
    }

    /// Makes the next WRITE to the file request a write delegation.
    pub fn want_write_delegation(&mut self, now: Duration, gfid: Gfid) {
        if self.is_uncontended(&gfid) {
            self.writes.0.entry(gfid).or_default().used_at = now;
        }
    }

    /// Handles the reply to a call that has requested a delegation. A recall may have overtaken it.
    pub(super) fn receive_write_delegation(&mut self, gfid: &Gfid, sent: LogicalTime, reply: &RawReply) {
        let is_granted = matches!(self.coverage(gfid, sent), LeaseCoverage::Until(_))
            && reply.decode::<Reply<'_, ()>>().is_ok_and(|(it, _)| it.xdata.contains(write_delegation::KEY));
        if let Some(delegation) = self.writes.0.get_mut(gfid) {
            delegation.requests -= 1;
            delegation.is_granted |= is_granted;
        }
    }

    /// Whether a change of the file may be buffered now.
    pub fn may_buffer(&self, now: Duration, gfid: &Gfid) -> bool {
        // The margin keeps a renewal on another thread from ending the delegation before it is pinned.
        let is_usable = |it: &Delegation| it.is_granted && (it.is_pinned || now < it.used_at + IDLE_MAX);
        now < self.valid_until
            && self.writes.0.get(gfid).is_some_and(is_usable)
            && self.cache.is_delegated(gfid)
    }

    /// Pins the delegation of a file that needs no healing, and returns what the brick has.
    pub fn pin(&mut self, now: Duration, gfid: &Gfid) -> Option<PinnedFile> {
        self.may_buffer(now, gfid).then_some(())?;
        // A change may have to wait for the end of a migration, which would wait for the delegation.
        let facts = self.cache.facts(gfid).filter(|facts| !facts.xattrs.contains(LINK))?;
        let counters = facts.xattrs.get(shard::FILE_SIZE).and_then(Value::as_bytes);
        let sharded_size = counters.and_then(<[u8]>::first_chunk).copied().map(u64::from_be_bytes);
        let file = PinnedFile { attributes: facts.attributes, sharded_size };
        self.pin_granted(now, gfid);
        Some(file)
    }

    /// Whether the file has buffered changes that this brick's delegation protects.
    pub fn is_pinned(&self, gfid: &Gfid) -> bool {
        self.writes.0.get(gfid).is_some_and(|delegation| delegation.is_pinned)
    }

    /// Returns whether this has returned a lease for which the brick is waiting.
    pub fn unpin(&mut self, gfid: &Gfid) -> bool {
        let Some(delegation) = self.writes.0.get_mut(gfid) else { return false };
        delegation.is_pinned = false;
        delegation.is_reclaimed = false;
        let is_due = delegation.is_return_due;
        if is_due {
            self.return_lease(*gfid);
        }
        is_due
    }

    /// Gives a write delegation up with the next call, unless it is in use. The lease stays.
    pub fn end_write_delegation(&mut self, gfid: Gfid) {
        if self.writes.0.get(&gfid).is_some_and(|it| !it.is_pinned && it.requests == 0) {
            self.writes.0.remove(&gfid);
            let request = Request::Lease(Lease { gfid, ..Lease::default() });
            self.deferred.push(Deferred::new(&Caller::default(), &request, &[]));
        }
    }

    pub(crate) fn end_idle_write_delegations(&mut self, now: Duration) {
        let idle = self.writes.select(|_, it| now > it.used_at + 2 * IDLE_MAX);
        idle.into_iter().for_each(|gfid| self.end_write_delegation(gfid));
    }
}
