//! Compound calls. Each carries a prelude (deferred requests and returned leases) and at most one ordinary
//! request.

use std::sync::atomic::Ordering;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use gluster_format::Malformed;
use gluster_format::fop::{Effect, OpenedFd, Reply, Request};
use gluster_format::lease::{Compound, Deferred, Statement};
use gluster_format::xdr::{Reader, Xdr};
use rustix::io::Errno;

use super::Asked;
use super::table::Parked;
use crate::{Answer, Brick, Call, Client};

/// How long a call waits for another thread to start an earlier call's prelude.
const BEGIN_MAX: Duration = Duration::from_secs(5);

/// A failure of a compound call, after which the client must be disconnected.
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// The arguments cannot be decoded as a compound call.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// An earlier prelude on the connection never arrived, or failed.
    #[error("a compound call is out of order")]
    Order,
    /// A deferred request failed, and the client has already assumed its success.
    #[error("a deferred request has failed: {0}")]
    Deferred(Errno),
}

#[derive(Debug, Default)]
struct Progress {
    done: u64,
    is_running: bool,
    has_failed: bool,
    waiters: u32,
}

/// Runs the preludes of one connection in order, although several threads serve the connection.
#[derive(Debug, Default)]
pub struct Preludes {
    progress: Mutex<Progress>,
    moved: Condvar,
}

impl Preludes {
    /// Waits until all earlier preludes have run, then calls `run` if this call has a prelude.
    fn in_turn(
        &self,
        compound: &Compound<'_>,
        run: impl FnOnce() -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let lock = || self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let mut progress = lock();
        while progress.done < compound.preludes_before && !progress.has_failed {
            progress.waiters += 1;
            let (done, waited);
            done = progress.done;
            (progress, waited) =
                self.moved.wait_timeout(progress, BEGIN_MAX).unwrap_or_else(PoisonError::into_inner);
            progress.waiters -= 1;
            progress.has_failed |= waited.timed_out() && !progress.is_running && progress.done == done;
        }
        if progress.has_failed {
            return Err(Broken::Order);
        }
        if !compound.has_prelude() {
            return Ok(());
        }
        progress.is_running = true;
        drop(progress);
        let outcome = run();
        let mut progress = lock();
        progress.done += 1;
        progress.is_running = false;
        progress.has_failed |= outcome.is_err();
        if progress.waiters > 0 {
            self.moved.notify_all();
        }
        outcome
    }
}

impl Brick {
    /// Executes a compound call and counts its parts in the statistics. The response's unblocked replies and
    /// upcalls must always be sent. If an error is also returned, the client must be disconnected.
    pub fn serve_compound(&self, call: &Call<'_>, xid: u32, arguments: &[u8]) -> (Answer, Option<Broken>) {
        let (mut answer, mut parked) = (Answer::default(), Vec::new());
        let outcome = self.compound(call, xid, Reader::new(arguments), &mut answer, &mut parked);
        answer.turns.extend(self.resume(parked));
        answer.notices.append(&mut self.leases.table().notices);
        (answer, outcome.err())
    }

    fn compound(
        &self,
        call: &Call<'_>,
        xid: u32,
        mut from: Reader<'_>,
        answer: &mut Answer,
        parked: &mut Vec<Parked>,
    ) -> Result<(), Broken> {
        let compound = Compound::read(&mut from)?;
        let request = compound.procedure.map(|procedure| Request::read(procedure, &mut from)).transpose()?;
        call.client.preludes.in_turn(&compound, || {
            compound
                .deferred
                .0
                .iter()
                .try_for_each(|deferred| self.catch_up(call.client, deferred, answer))?;
            let mut table = self.leases.table();
            parked.extend(compound.returned.0.iter().flat_map(|gfid| table.take_back(call.client.id, *gfid)));
            Ok(())
        })?;
        let (mut own, mut statement) = (Answer::from(Vec::new()), Statement::default());
        if let Some(request) = &request {
            let begun = Instant::now();
            (own, statement) =
                self.pass(&Asked { call, xid, request, payload: from.rest(), is_compound: true });
            self.count(request, &own, begun.elapsed());
        }
        if let Some(survey) = compound.survey.as_ref().filter(|_| own.reply.is_some()) {
            self.survey(call, survey, &mut statement);
        }
        answer.turns.append(&mut own.turns);
        answer.notices.append(&mut own.notices);
        (answer.reply, answer.payload) = (own.reply.map(|reply| statement.before(&reply)), own.payload);
        Ok(())
    }

    /// Executes a deferred request. It must not be parked, because the lease returns that other clients wait
    /// for follow it.
    fn catch_up(&self, client: &Client, deferred: &Deferred<'_>, answer: &mut Answer) -> Result<(), Broken> {
        let (caller, request, _) = deferred.unpack()?;
        let marked = match (&request, request.reach().map(|reach| reach.effect)) {
            (Request::FXattrOp(mark), _) => Some(mark.gfid),
            (_, Some(Effect::Changes)) => return Err(Broken::Deferred(Errno::INVAL)),
            _ => None,
        };
        if let Some(gfid) = marked {
            // Only the dirty mark changes here. The write that it announces does wait for the holders.
            let mut table = self.leases.table();
            table.recall(client.id, gfid, Effect::Changes);
            table.enter(client.id, &[gfid]);
        }
        let begun = Instant::now();
        let mut own = self.execute(&Call { caller: &caller, client }, 0, &request, &[]);
        self.count(&request, &own, begun.elapsed());
        self.leases.table().leave(client.id, marked.as_slice());
        answer.turns.append(&mut own.turns);
        answer.notices.append(&mut own.notices);
        let reply = own.reply.ok_or(Broken::Deferred(Errno::AGAIN))?;
        let mut from = Reader::new(&reply);
        let Reply { result, errno, body: (), .. } = Reply::read(&mut from)?;
        let outcome = if result < 0 { Err(Errno::from_raw_os_error(errno)) } else { Ok(()) };
        match (&request, deferred.fd, outcome) {
            (Request::Open(_), Some(chosen), outcome) => {
                let OpenedFd { fd } = OpenedFd::read(&mut from)?;
                client.files.alias(chosen, outcome.map(|()| fd)).map_err(Broken::Deferred)
            }
            (Request::Release(_), _, _) | (_, _, Ok(())) => Ok(()),
            // The file has been deleted.
            (Request::Fsync(_), _, Err(Errno::STALE | Errno::NOENT)) => Ok(()),
            // Every write that the mark covers will fail with the same error.
            (Request::FXattrOp(mark), _, Err(errno))
                if errno == Errno::ROFS
                    || self.inode_of(&Call { caller: &caller, client }, mark.fd, &mark.gfid).is_err() =>
            {
                Ok(())
            }
            (_, _, Err(errno)) => {
                self.leases.has_failed.fetch_or(marked.is_some(), Ordering::Relaxed);
                Err(Broken::Deferred(errno))
            }
        }
    }
}
