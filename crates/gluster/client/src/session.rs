//! The client's side of one connection on which leases are agreed (docs/gluster-leases.md).
//!
//! It sits below replication and distribution, which make the same requests of every brick. A session answers those whose answers it
//! knows, and wraps the others into compound calls. *Invariant:* it answers only what the brick would answer now.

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

/// `O_ACCMODE`
const WRITES: u32 = 3;

/// Deferred requests that one call carries at most, beside the locks that it has to announce.
const DEFERRED_MAX: usize = 256;

/// Leases that one call returns unasked at most.
const RETURNED_MAX: usize = 64 << 10;

/// What a compound call is made for.
#[derive(Clone, Copy, Debug)]
pub enum Errand<'a> {
    /// A request; its payload is to follow the arguments.
    Request(&'a Request<'a>),
    /// A page of a directory.
    Survey(&'a Survey),
    /// Only to carry what is deferred, and to renew the term.
    Renewal,
}

/// A call that is on its way; to be handed to [`Session::receive`] with its answer.
#[derive(Debug)]
pub struct Sent {
    time: Duration,
    moment: Moment,
    is_change: bool,
    inodes: Vec<Gfid>,
    /// Those that it changes.
    names: Vec<(Gfid, Vec<u8>)>,
    lock: Option<locks::Asked>,
}

/// How far what a session has answered about an inode may be relied on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cover {
    /// It was not asked.
    Unconcerned,
    /// Until this time, or a recall.
    Until(Duration),
    /// Not at all.
    Uncovered,
}

/// Leases, delegated locks and deferred requests of one connection; they end with it. Times are of a monotonic clock that goes on
/// while the machine is suspended.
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
    /// How often [`Session::is_idle`] is to be asked, and an [`Errand::Renewal`] sent if it is not.
    pub const RENEWAL: Duration = Duration::from_secs(2);

    /// How long what is deferred is to wait for a call that takes it along.
    pub const LINGER: Duration = Duration::from_millis(20);

    /// Bounds the memory for names and attributes.
    pub fn limit(&mut self, bytes: usize) {
        self.cache.bytes_max = bytes;
    }

    /// The answer to a request, if the brick need not be called for it now.
    pub fn answer(&mut self, now: Duration, caller: &Caller<'_>, request: &Request<'_>) -> Option<Answer> {
        if self.locks.release(caller, request) {
            return Some(replies::success(()));
        }
        if let Request::Release(release) = request {
            // A file that is closed before the brick has heard of it was never open.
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

    /// Appends the arguments of a compound call. Calls have to go on the wire in the order in which they are made here.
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

    /// Takes in what the brick has stated, and gives the answer to the request itself.
    ///
    /// # Errors
    /// If it is no answer to a compound call: the connection has to end.
    pub fn receive(&mut self, now: Duration, sent: Sent, mut answer: Answer) -> Result<Answer, Malformed> {
        let mut from = Reader::new(&answer.record[answer.results..]);
        self.cache.learn(now, &sent, &Statement::take(&mut from)?);
        answer.results = answer.record.len() - from.rest().len();
        // Every recall from before that time has come ahead of this answer.
        self.valid_until = self.valid_until.max(sent.time + TERM);
        if let Some(lock) = sent.lock {
            self.locks.answered(&lock, answer.outcome().is_ok());
        }
        Ok(answer)
    }

    /// The brick recalls a lease. If this is true, [`Session::give_back`] is to follow as soon as nothing relies on earlier answers.
    pub fn recall(&mut self, gfid: Gfid) -> bool {
        self.cache.recall(gfid)
    }

    /// Returns a lease with the next call, behind the locks that were taken under it.
    pub fn give_back(&mut self, gfid: Gfid) {
        self.cache.give_back(gfid);
        self.locks.announce(&gfid, &mut self.deferred);
        self.returned.push(gfid);
    }

    /// Whether something waits for the next call.
    pub fn has_prelude(&self) -> bool {
        !self.deferred.is_empty() || !self.returned.is_empty()
    }

    /// Whether there is nothing to renew or to send.
    pub fn is_idle(&self) -> bool {
        self.cache.is_empty() && !self.has_prelude()
    }

    /// The page that is to be fetched next before a directory can be listed from here; none if nothing is missing, or it is too large.
    pub fn next_page(&mut self, directory: &Gfid, is_first: bool) -> Option<Survey> {
        self.cache.next_page(directory, is_first)
    }

    /// All that is in a directory, if all of it is known.
    pub fn listing(&mut self, now: Duration, caller: &Caller<'_>, directory: &Gfid) -> Option<Vec<Listed>> {
        (now < self.valid_until).then(|| self.cache.listing(caller, directory))?
    }

    /// How far the answers about an inode, or about names in it, hold that were given since a moment. The client's own changes do not
    /// count.
    pub fn cover(&self, gfid: &Gfid, since: Moment) -> Cover {
        self.cache.cover(gfid, since, self.valid_until)
    }
}
