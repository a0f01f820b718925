//! The client's side of a brick connection with leases (docs/gluster-leases.md).
//!
//! The session sits below AFR and DHT, which make the same requests whether or not a brick has leases. It
//! answers a request from its cache if it can, and otherwise wraps it in a compound call.
//!
//! *Invariant:* the session gives only replies that the brick would give now.

mod cache;
mod locks;
mod names;
mod replies;
#[cfg(test)]
mod tests;
mod traffic;

use std::time::Duration;

use gluster_format::fop::{Effect, Listing, OpenedFd, PrePost, Request, Values};
use gluster_format::lease::{Compound, Deferred, FIRST_CHOSEN_FD, Statement, Survey, TERM};
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, Malformed};

use cache::Cache;
pub use cache::Listed;
use locks::Locks;
pub use traffic::Moment;

use crate::port::Answer;
use crate::replicate::BEFORE_POST_OP;

/// The mask `O_ACCMODE`. Its bits are zero for a read-only open.
const WRITES: u32 = 3;

/// The most deferred requests that one call carries, not counting locks that must be announced.
const DEFERRED_MAX: usize = 256;

/// The most evicted leases that one renewal returns.
const RETURNED_MAX: usize = 64 << 10;

/// The main content of a compound call, apart from its prelude.
#[derive(Clone, Copy, Debug)]
pub enum Errand<'a> {
    /// A file operation. The caller appends its payload after the arguments.
    Request(&'a Request<'a>),
    /// A prefetch of one page of a directory.
    Survey(&'a Survey),
    /// No request: the call only carries the prelude and renews the lease term.
    Renewal,
}

/// A compound call in flight. Pass it to [`Session::receive`] with the reply.
#[derive(Debug)]
pub struct Sent {
    time: Duration,
    moment: Moment,
    is_change: bool,
    inodes: Vec<Gfid>,
    /// The directory entries that the call changes.
    names: Vec<(Gfid, Vec<u8>)>,
    lock: Option<locks::Asked>,
}

/// Whether leases guarantee the results that a session has given for an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cover {
    /// The session has not dealt with the inode.
    Unconcerned,
    /// The results hold until this time, unless the lease is recalled.
    Until(Duration),
    /// A lease was missing or has ended, so the results must not be cached.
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
    deferred: Vec<Deferred<'static>>,
    returned: Vec<Gfid>,
    preludes: u64,
    opened: i64,
    valid_until: Duration,
}

impl Session {
    /// How often the transport should check [`Session::is_idle`], and send a [`CompoundPurpose::Renewal`] if
    /// it is false.
    pub const RENEWAL: Duration = Duration::from_secs(2);

    /// How long deferred requests may wait for another call to carry them.
    pub const LINGER: Duration = Duration::from_millis(20);

    /// Limits the memory used for cached names and attributes.
    pub fn limit(&mut self, bytes: usize) {
        self.cache.bytes_max = bytes;
    }

    /// Answers a request from the cache, or defers it and predicts the reply. Returns `None` if the brick
    /// must be called now.
    pub fn answer(&mut self, now: Duration, caller: &Caller<'_>, request: &Request<'_>) -> Option<Answer> {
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
        let reach = request.reach().filter(|_| now < self.valid_until)?;
        let gfid = reach.inodes().next()?;
        match (reach.effect, request) {
            (Effect::Inspects, _) => replies::from_cache(&mut self.cache, caller, request),
            (Effect::Locks, _) if self.cache.is_delegated(&gfid) => {
                self.locks.take(caller, request).then(|| replies::success(()))
            }
            (Effect::Reads, Request::Open(open))
                if open.flags & WRITES == 0 || self.cache.is_delegated(&gfid) =>
            {
                self.cache.facts_for(caller, &gfid)?;
                self.opened += 1;
                let fd = FIRST_CHOSEN_FD + self.opened;
                self.defer(caller, request, Some(fd)).map(|()| replies::success(OpenedFd { fd }))
            }
            (Effect::Changes, Request::FXattrOp(mark)) if self.deferred.len() < DEFERRED_MAX => {
                let values = self.cache.add_to_dirty_mark(mark)?;
                self.defer(caller, request, None)
                    .map(|()| replies::success(Values { values, ..Values::default() }))
            }
            _ => None,
        }
    }

    fn defer(&mut self, caller: &Caller<'_>, request: &Request<'_>, fd: Option<i64>) -> Option<()> {
        let has_room = self.deferred.len() < DEFERRED_MAX;
        has_room.then(|| self.deferred.push(Deferred { fd, ..Deferred::new(caller, request, &[]) }))
    }

    /// Appends the arguments of a compound call to `to`. Calls must go on the wire in the order in which they
    /// were encoded.
    pub fn send(&mut self, now: Duration, caller: &Caller<'_>, errand: Errand<'_>, to: &mut Vec<u8>) -> Sent {
        let (request, survey) = match errand {
            Errand::Request(request @ Request::Lookup(lookup)) => {
                (Some(request), self.cache.missed_in(&lookup.parent))
            }
            Errand::Request(request) => (Some(request), None),
            Errand::Survey(survey) => (None, Some(survey.clone())),
            Errand::Renewal => {
                self.cache.spent(now, RETURNED_MAX).into_iter().for_each(|gfid| self.give_back(gfid));
                (None, None)
            }
        };
        let lock = request.and_then(|request| self.locks.ask(caller, request, &mut self.deferred));
        let compound = Compound {
            preludes_before: self.preludes,
            deferred: Listing(std::mem::take(&mut self.deferred)),
            returned: Listing(std::mem::take(&mut self.returned)),
            survey,
            procedure: request.map(Request::procedure),
        };
        self.preludes += u64::from(compound.has_prelude());
        compound.write(to);
        request.inspect(|request| request.write(to));
        let reach = request.and_then(Request::reach);
        let changed = reach.filter(|reach| reach.effect == Effect::Changes);
        let names = changed.iter().flat_map(|reach| reach.names());
        let mut sent = Sent {
            time: now,
            moment: Moment::now(),
            is_change: changed.is_some(),
            inodes: reach.iter().flat_map(|reach| reach.inodes()).collect(),
            names: names.map(|(directory, name)| (directory, name.to_vec())).collect(),
            lock,
        };
        self.cache.expect(&mut sent);
        sent
    }

    /// Caches the statement in a compound reply, and returns the reply to the request itself.
    ///
    /// # Errors
    /// If the reply is malformed. The connection must then be closed.
    pub fn receive(&mut self, now: Duration, sent: Sent, mut answer: Answer) -> Result<Answer, Malformed> {
        let mut from = Reader::new(&answer.record[answer.results..]);
        self.cache.learn(now, &sent, &Statement::take(&mut from)?);
        answer.results = answer.record.len() - from.rest().len();
        // Any recall that the brick sent before this call has arrived ahead of the reply.
        self.valid_until = self.valid_until.max(sent.time + TERM);
        if let Some(lock) = sent.lock {
            self.locks.answered(&lock, answer.outcome().is_ok());
        }
        Ok(answer)
    }

    /// Handles a lease recall. If it returns true, call [`Session::return_lease`] as soon as no cache above
    /// relies on earlier results.
    pub fn recall(&mut self, gfid: Gfid) -> bool {
        self.cache.recall(gfid)
    }

    /// Queues a lease for return with the next call, after the locks that were granted locally under it.
    pub fn give_back(&mut self, gfid: Gfid) {
        self.cache.give_back(gfid);
        self.locks.announce(&gfid, &mut self.deferred);
        self.returned.push(gfid);
    }

    /// Whether deferred requests or returned leases are waiting for the next call.
    pub fn has_prelude(&self) -> bool {
        !self.deferred.is_empty() || !self.returned.is_empty()
    }

    /// Whether the session has no leases to renew and nothing to send.
    pub fn is_idle(&self) -> bool {
        self.cache.is_empty() && !self.has_prelude()
    }

    /// The next page to fetch before the directory can be listed from the cache. `None` if the cache is
    /// complete or the directory is too large.
    pub fn next_page(&mut self, directory: &Gfid, is_first: bool) -> Option<Survey> {
        self.cache.next_page(directory, is_first)
    }

    /// All entries of a directory, if the cache has them all and the lease term has not expired.
    pub fn listing(&mut self, now: Duration, caller: &Caller<'_>, directory: &Gfid) -> Option<Vec<Listed>> {
        (now < self.valid_until).then(|| self.cache.listing(caller, directory))?
    }

    /// Whether leases guarantee the results given since `since` for an inode and its entries. This client's
    /// own changes do not end the guarantee.
    pub fn cover(&self, gfid: &Gfid, since: Moment) -> Cover {
        self.cache.cover(gfid, since, self.valid_until)
    }
}
