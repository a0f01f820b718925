//! The client's side of a brick connection with leases (docs/dev/gluster-leases.md).
//!
//! The session sits below AFR and DHT, which make the same requests whether or not a brick has leases. It
//! answers a request from its cache if it can, and otherwise wraps it in a compound call.
//!
//! *Invariant:* the session gives only replies that the brick would give now.

mod activity;
mod cache;
mod fragments;
mod locks;
mod names;
mod packing;
mod replies;
mod sweep;
#[cfg(test)]
mod tests;
mod write_delegations;

use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Effect, Lease, Listing, OpenedFd, PrePost, Request, Values};
use gluster_format::lease::{
    Compound, Deferred, FIRST_CHOSEN_FD, FLUSH_ON_REUSE_KEY, Facts, Recall, Statement, Survey, TERM,
    TREE_REMOVAL_KEY,
};
use gluster_format::open_flags::O_ACCMODE;
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, Malformed};

use crate::keys::{BEFORE_POST_OP, DIRTY};
use crate::reply::RawReply;
use cache::Cache;
use locks::Locks;
use sweep::Sweep;
use write_delegations::WriteDelegations;

pub use activity::LogicalTime;
pub use cache::CachedDirEntry;
pub use names::NAME_BYTES_MAX;
pub use write_delegations::PinnedFile;
pub(crate) use write_delegations::delegation_request;

/// The limit on requests that the client has answered locally under a lease and holds back for its next call
/// to the brick. Locally granted locks that the brick must be told about do not count.
const DEFERRED_MAX: usize = 256;

/// The most evicted leases that one renewal returns.
const RETURNED_MAX: usize = 64 << 10;

/// A lock is granted locally only if the brick has answered a call that was sent this recently. Otherwise an outage may
/// have begun, in which the brick revokes the delegation, and the transaction would fail instead of waiting.
const FRESH_FOR: Duration = Duration::from_millis(500);

/// The main reason for a compound call, the RPC that a client with leases sends to a brick. Any such call
/// also carries the requests that the client has held back, and the leases that it gives back.
#[derive(Clone, Copy, Debug)]
pub enum CompoundPurpose<'a> {
    /// The caller appends any file data after the encoded arguments.
    Request(&'a Request<'a>),
    /// Fetches one page of a directory listing into the cache.
    Prefetch(&'a Survey),
    /// Only renews the lease term.
    Renewal,
}

/// A compound call in flight. Pass it to [`Session::receive`] with the reply.
#[derive(Debug)]
pub struct InFlightCall {
    time: Duration,
    moment: LogicalTime,
    is_change: bool,
    is_flushed_on_reuse: bool,
    /// The call may remove the last name of an inode that is not among `inodes`.
    removes_unknown_inode: bool,
    inodes: Vec<Gfid>,
    /// The directory entries that this call to a brick changes, each as parent gfid and name.
    names: Vec<(Gfid, Vec<u8>)>,
    lock: Option<locks::LockRequest>,
    /// The inode for which the call requests a write delegation.
    write_delegation: Option<Gfid>,
}

/// Whether leases guarantee that what a brick connection has reported about an inode is still valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LeaseCoverage {
    /// This brick connection has no lease on the inode, and has given no result that would need one.
    NotInvolved,
    /// What the connection has reported is valid until this time, unless the leases are recalled.
    Until(Duration),
    /// A lease was missing or has ended, so nothing may be cached.
    Uncovered,
}

/// The leases, delegated locks and deferred requests of one connection, all of which end with it.
///
/// The transport first offers each request to [`Self::try_reply_locally`]. Otherwise it encodes the call with
/// [`Self::send`] and passes the reply to [`Self::receive`]. Times come from a monotonic clock that keeps
/// running during suspend.
#[derive(Debug, Default)]
pub struct Session {
    cache: Cache,
    locks: Locks,
    sweep: Sweep,
    writes: WriteDelegations,
    deferred: Vec<Deferred<'static>>,
    returned: Vec<Gfid>,
    preludes: u64,
    opened: i64,
    valid_until: Duration,
}

impl Session {
    /// How often to send a [`CompoundPurpose::Renewal`], unless [`Session::is_idle`].
    pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

    /// How long a request that was answered locally may wait for another call.
    pub const LINGER: Duration = Duration::from_millis(20);

    pub fn set_cache_limit(&mut self, bytes: usize) {
        self.cache.bytes_max = bytes;
    }

    /// Tries to answer a request without waiting for the brick: either from data cached under a lease, or by
    /// predicting the reply and sending the request with a later call. Returns `None` if the brick must be
    /// called now.
    pub fn try_reply_locally(
        &mut self,
        now: Duration,
        caller: &Caller<'_>,
        request: &Request<'_>,
    ) -> Option<RawReply> {
        if self.locks.release(caller, request) {
            return Some(replies::success(()));
        }
        if let Request::Release(release) = request {
            // If the OPEN is still deferred, it and this RELEASE cancel out.
            if self.deferred.pop_if(|last| last.fd == Some(release.fd)).is_none() {
                self.cache.is_delegated(&release.gfid).then_some(())?;
                self.defer(caller, request, None)?;
            }
            return Some(replies::success(()));
        }
        if let Request::Fsync(flush) = request
            && flush.xdata.contains(BEFORE_POST_OP)
            && self.cache.is_delegated(&flush.gfid)
        {
            return self.defer(caller, request, None).map(|()| replies::success(PrePost::default()));
        }
        if now >= self.valid_until {
            return None;
        }
        let footprint = request.footprint()?;
        let gfid = footprint.inodes().next()?;
        match (footprint.effect, request) {
            (Effect::Inspects, _) => replies::from_cache(&mut self.cache, caller, request),
            (Effect::Locks, _)
                if self.cache.is_delegated(&gfid) && now + TERM <= self.valid_until + FRESH_FOR =>
            {
                self.locks.try_grant_locally(caller, request).then(|| replies::success(()))
            }
            (Effect::Reads, Request::Open(open))
                if (!open.flags.intersects(O_ACCMODE) || self.cache.is_delegated(&gfid))
                    && !self.cache.is_removing_unknown_inode() =>
            {
                replies::usable(self.cache.facts_for(caller, &gfid), caller, request)?;
                self.opened += 1;
                let fd = FIRST_CHOSEN_FD + self.opened;
                self.defer(caller, request, Some(fd)).map(|()| replies::success(OpenedFd { fd }))
            }
            (Effect::Changes, Request::FXattrOp(mark)) if self.deferred.len() < DEFERRED_MAX => {
                let values = self.cache.add_to_dirty_mark(mark)?;
                // The mark only reads the pending counters, and the session discards the reply to a
                // deferred call.
                let mut mark = mark.clone();
                mark.values.pairs.retain(|(key, _)| **key == *DIRTY.as_bytes());
                self.defer(caller, &Request::FXattrOp(mark), None)
                    .map(|()| replies::success(Values { values, ..Values::default() }))
            }
            _ => None,
        }
    }

    fn defer(&mut self, caller: &Caller<'_>, request: &Request<'_>, fd: Option<i64>) -> Option<()> {
        let has_room = self.deferred.len() < DEFERRED_MAX;
        has_room.then(|| self.deferred.push(Deferred { fd, ..Deferred::new(caller, request, &[]) }))
    }

    /// Encodes a call to the brick into `to`, bundled with the requests that were held back and the leases
    /// that are being returned. Calls must go on the wire in the order in which they were encoded.
    pub fn send(
        &mut self,
        now: Duration,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
        to: &mut Vec<u8>,
    ) -> InFlightCall {
        let (request, prefetch) = match purpose {
            CompoundPurpose::Request(request @ Request::Lookup(lookup)) => {
                (Some(request), self.cache.note_miss(now, &lookup.parent))
            }
            CompoundPurpose::Request(request) => (Some(request), None),
            CompoundPurpose::Prefetch(prefetch) => (None, Some(prefetch.clone())),
            CompoundPurpose::Renewal => {
                self.end_idle_write_delegations(now);
                self.cache.returnable(now, RETURNED_MAX).into_iter().for_each(|gfid| self.return_lease(gfid));
                (None, None)
            }
        };
        let lock = request.and_then(|request| self.locks.note_request(caller, request, &mut self.deferred));
        let compound = Compound {
            preludes_before: self.preludes,
            deferred: Listing(std::mem::take(&mut self.deferred)),
            returned: Listing(std::mem::take(&mut self.returned)),
            survey: prefetch,
            procedure: request.map(Request::procedure),
        };
        self.preludes += u64::from(compound.has_prelude());
        compound.write(to);
        let (write_delegation, extended): (Option<Gfid>, Option<Request<'_>>) =
            request.and_then(|request| self.writes.add_request(now, request)).unzip();
        extended.as_ref().or(request).inspect(|request| request.write(to));
        let footprint = request.and_then(Request::footprint);
        let changed = footprint.filter(|footprint| footprint.effect == Effect::Changes);
        let names = changed.iter().flat_map(|footprint| footprint.names());
        let is_unknown = |(directory, name)| self.cache.steady_name(&directory, name).is_none();
        let mut sent = InFlightCall {
            time: now,
            moment: LogicalTime::now(),
            is_change: changed.is_some(),
            is_flushed_on_reuse: matches!(request, Some(Request::RmDir(it)) if it.xdata.contains(FLUSH_ON_REUSE_KEY)),
            removes_unknown_inode: matches!(request, Some(Request::Unlink(_) | Request::Rename(_)))
                && changed.iter().flat_map(|footprint| footprint.names()).any(is_unknown),
            inodes: footprint.iter().flat_map(|footprint| footprint.inodes()).collect(),
            names: names.map(|(directory, name)| (directory, name.to_vec())).collect(),
            lock,
            write_delegation,
        };
        self.cache.note_call(&mut sent);
        sent
    }

    /// Handles a brick's reply to a call from [`Session::send`]: caches the leases and metadata that precede
    /// the result, and returns the result of the request itself.
    ///
    /// # Errors
    /// If the reply is malformed. The connection must then be closed.
    pub fn receive(
        &mut self,
        now: Duration,
        sent: InFlightCall,
        mut answer: RawReply,
    ) -> Result<RawReply, Malformed> {
        let mut from = Reader::new(&answer.record[answer.results..]);
        self.cache.apply_statement(now, &sent, &Statement::take(&mut from)?);
        answer.results = answer.record.len() - from.rest().len();
        // Any recall that the brick sent before this call has arrived ahead of the reply.
        self.valid_until = self.valid_until.max(sent.time + TERM);
        if let Some(gfid) = sent.write_delegation {
            self.receive_write_delegation(&gfid, sent.moment, &answer);
        }
        if let Some(lock) = sent.lock {
            self.locks.note_reply(&lock, answer.status().is_ok());
        }
        Ok(answer)
    }

    /// Makes the next lookup of a directory reach the brick. The lease stays.
    pub fn forget_attributes(&mut self, directory: &Gfid) {
        self.cache.forget_facts(directory);
    }

    /// Makes the next call tell the brick that this client is removing a tree. Returns whether the request was deferred.
    pub fn announce_tree_removal(&mut self, gfid: Gfid) -> bool {
        let xdata = Dict::from_iter([(TREE_REMOVAL_KEY.as_bytes(), Value::Int(1))]);
        let request = Request::Lease(Lease { gfid, xdata, ..Lease::default() });
        self.defer(&Caller::default(), &request, None).is_some()
    }

    /// Handles a brick's recall, and returns the leases to give back. Call [`Session::return_lease`] for each as
    /// soon as no other cache, such as the kernel's, relies on it.
    pub fn recall(&mut self, now: Duration, recall: Recall) -> Vec<Gfid> {
        let others = self.sweep.note_recall(now, recall);
        let mut ended: Vec<Gfid> = Vec::from_iter(self.end_lease(recall.gfid()));
        while others > 0
            && ended.len() <= others
            && let Some(next) = self.sweep.pop()
        {
            if self.cache.is_cheap_to_refetch(&next) {
                ended.extend(self.end_lease(next));
            }
        }
        ended
    }

    /// Stops using a lease. Returns `None` if it is already being returned.
    fn end_lease(&mut self, gfid: Gfid) -> Option<Gfid> {
        self.sweep.expect(self.cache.entries(&gfid));
        self.cache.recall(gfid).then_some(gfid)
    }

    /// Arranges for the next call to give the lease on `gfid` back to the brick. That call first tells the
    /// brick about the locks that this client granted locally while it held the lease. If the file has buffered
    /// changes, this happens after their flush.
    pub fn return_lease(&mut self, gfid: Gfid) {
        if self.writes.postpones_return(&gfid) {
            self.cache.recall(gfid);
            return;
        }
        self.cache.note_returned(gfid);
        self.locks.announce(&gfid, &mut self.deferred);
        self.returned.push(gfid);
    }

    /// Whether deferred requests or returned leases wait for the next call.
    pub fn has_prelude(&self) -> bool {
        !self.deferred.is_empty() || !self.returned.is_empty()
    }

    /// Whether this brick connection holds no leases to renew and has nothing waiting to be sent.
    pub fn is_idle(&self) -> bool {
        self.cache.is_empty() && self.writes.is_empty() && !self.has_prelude()
    }

    /// The next page to fetch before the directory can be listed from the cache. `None` if the cache is
    /// complete or the directory is too large.
    pub fn next_page(&mut self, directory: &Gfid, is_first: bool) -> Option<Survey> {
        self.cache.next_page(directory, is_first)
    }

    /// The first `count` entries whose names follow `after`. `None` if any is missing from the cache, or the leases have
    /// expired.
    pub fn listing(
        &mut self,
        now: Duration,
        caller: &Caller<'_>,
        directory: &Gfid,
        (after, count): (&[u8], usize),
    ) -> Option<Vec<CachedDirEntry>> {
        (now < self.valid_until).then(|| self.cache.listing(caller, directory, after, count))?
    }

    /// All names of a directory, if they are known.
    pub(crate) fn cached_names(&self, directory: &Gfid) -> Option<impl Iterator<Item = &[u8]>> {
        Some(self.cache.names(directory)?.all_after(b"")?.map(|(name, _)| name))
    }

    pub(crate) fn cached_facts(&mut self, gfid: &Gfid) -> Option<Facts<'_>> {
        self.cache.facts(gfid)
    }

    /// Whether no client, including this one, has changed the inode on this brick after `since`.
    pub fn is_unchanged_since(&self, now: Duration, gfid: &Gfid, since: LogicalTime) -> bool {
        matches!(self.coverage(gfid, since), LeaseCoverage::Until(until) if now < until)
            && self.cache.is_quiet_since(gfid, since)
    }

    /// Whether leases guarantee that what this session has reported about an inode and its entries, from the
    /// time `since` onwards, is still valid. This client's own changes do not end the guarantee.
    pub fn coverage(&self, gfid: &Gfid, since: LogicalTime) -> LeaseCoverage {
        self.cache.coverage(gfid, since, self.valid_until)
    }
}
