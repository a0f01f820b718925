//! Compound calls. Each carries a prelude (deferred requests and returned leases) and at most one ordinary
//! request.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use gluster_format::Malformed;
use gluster_format::fop::{Effect, OpenedFd, Reply, Request, Stat};
use gluster_format::lease::{Compound, Deferred, Statement};
use gluster_format::xdr::{Reader, Xdr};
use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

use super::Incoming;
use super::table::ParkedCall;
use crate::{Brick, Call, Client, Response};

/// How long a compound call waits for another thread to start on the deferred requests and returned leases of
/// an earlier call on the same connection.
const PRELUDE_START_TIMEOUT: Duration = Duration::from_secs(5);

/// A failure of a compound call, after which the client must be disconnected.
#[derive(Debug, thiserror::Error)]
pub enum CompoundError {
    /// The arguments cannot be decoded as a compound call.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// An earlier compound call on the connection never arrived, or it carried a request that the client had
    /// postponed under a lease and that request failed.
    #[error("a compound call is out of order")]
    OutOfOrder,
    /// A request that the client had postponed under a lease has failed, although the client has already
    /// assumed its success.
    #[error("a deferred request has failed: {0}")]
    Deferred(Errno),
    /// Other clients may have changed the inode while the client believed that it had locked it.
    #[error("it has granted itself a lock under a lease that was revoked while it was silent")]
    Revoked,
}

#[derive(Debug, Default)]
struct Progress {
    done: u64,
    is_running: bool,
    has_failed: bool,
    waiters: u32,
}

/// Makes the deferred requests and returned leases in one connection's compound calls run in the order sent,
/// although several threads serve the connection.
#[derive(Debug, Default)]
pub struct PreludeSequencer {
    progress: Mutex<Progress>,
    progressed: Condvar,
}

impl PreludeSequencer {
    /// Waits until the deferred requests and returned leases of all earlier compound calls on the connection
    /// have been processed, then calls `run` if this call has any.
    fn run_in_order(
        &self,
        compound: &Compound<'_>,
        run: impl FnOnce() -> Result<(), CompoundError>,
    ) -> Result<(), CompoundError> {
        let lock = || self.progress.lock();
        let mut progress = lock();
        while progress.done < compound.preludes_before && !progress.has_failed {
            progress.waiters += 1;
            let done = progress.done;
            let waited = self.progressed.wait_for(&mut progress, PRELUDE_START_TIMEOUT);
            progress.waiters -= 1;
            progress.has_failed |= waited.timed_out() && !progress.is_running && progress.done == done;
        }
        if progress.has_failed {
            return Err(CompoundError::OutOfOrder);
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
            self.progressed.notify_all();
        }
        outcome
    }
}

impl Brick {
    /// Executes a compound call and counts its parts in the statistics. The response's unblocked replies and
    /// upcalls must always be sent. If an error is also returned, the client must be disconnected.
    pub fn serve_compound(
        &self,
        call: &Call<'_>,
        xid: u32,
        arguments: &[u8],
    ) -> (Response, Option<CompoundError>) {
        let (mut answer, mut parked) = (Response::default(), Vec::new());
        let outcome = self.compound(call, xid, Reader::new(arguments), &mut answer, &mut parked);
        answer.unblocked.extend(self.resume(parked));
        answer.upcalls.extend(self.leases.take_upcalls());
        (answer, outcome.err())
    }

    fn compound(
        &self,
        call: &Call<'_>,
        xid: u32,
        mut from: Reader<'_>,
        answer: &mut Response,
        parked: &mut Vec<ParkedCall>,
    ) -> Result<(), CompoundError> {
        let compound = Compound::read(&mut from)?;
        let request = compound.procedure.map(|procedure| Request::read(procedure, &mut from)).transpose()?;
        call.client.preludes.run_in_order(&compound, || {
            compound
                .deferred
                .0
                .iter()
                .try_for_each(|deferred| self.run_deferred(call.client, deferred, answer))?;
            let mut table = self.leases.table();
            parked.extend(
                compound.returned.0.iter().flat_map(|gfid| table.return_lease(call.client.id, *gfid)),
            );
            Ok(())
        })?;
        let (mut own, mut statement) = (Response::from(Vec::new()), Statement::default());
        if let Some(request) = &request {
            let started = Instant::now();
            let incoming = Incoming { call, xid, request, payload: from.rest(), is_compound: true };
            (own, statement) = self.serve_incoming(&incoming);
            self.record_call(request, &own, started.elapsed());
        } else {
            self.leases.table().note_renewal(call.client.id);
        }
        if let Some(survey) = compound.survey.as_ref().filter(|_| own.reply.is_some()) {
            // A call cannot wait without a request.
            let request =
                &request.unwrap_or(Request::Stat(Stat { gfid: survey.directory, ..Stat::default() }));
            let incoming = Incoming { call, xid, request, payload: &[], is_compound: true };
            own.reply = own.reply.filter(|_| self.survey(&incoming, survey, 0, &mut statement));
        }
        answer.unblocked.append(&mut own.unblocked);
        answer.upcalls.append(&mut own.upcalls);
        (answer.reply, answer.payload) =
            (own.reply.map(|reply| statement.encode_with_reply(&reply)), own.payload);
        Ok(())
    }

    /// Executes a request that a lease holder postponed and has now sent in a compound call. It must not wait
    /// for other clients' leases, because those clients may be waiting for the leases that the same call
    /// returns afterwards.
    fn run_deferred(
        &self,
        client: &Client,
        deferred: &Deferred<'_>,
        answer: &mut Response,
    ) -> Result<(), CompoundError> {
        let (caller, request, _) = deferred.unpack()?;
        if let Request::Lease(lease) = &request {
            return self.claim_or_end_delegation(client.id, lease).map_err(CompoundError::Deferred);
        }
        let mut locked = request
            .footprint()
            .filter(|it| it.effect == Effect::Locks)
            .into_iter()
            .flat_map(|it| it.inodes());
        if locked.any(|gfid| self.leases.table().is_revoked_delegate(client.id, &gfid)) {
            return Err(CompoundError::Revoked);
        }
        let marked = match (&request, request.footprint().map(|reach| reach.effect)) {
            (Request::FXattrOp(mark), _) => Some(mark.gfid),
            (_, Some(Effect::Changes)) => return Err(CompoundError::Deferred(Errno::INVAL)),
            _ => None,
        };
        if let Some(gfid) = marked {
            // Only the dirty mark changes here. The write that it announces does wait for the holders.
            let mut table = self.leases.table();
            table.recall(client.id, gfid, Effect::Changes);
            table.begin_operation(client.id, &[gfid]);
        }
        let started = Instant::now();
        let mut own = self.execute(&Call { caller: &caller, client }, 0, &request, &[]);
        self.record_call(&request, &own, started.elapsed());
        self.leases.table().end_operation(client.id, marked.as_slice());
        answer.unblocked.append(&mut own.unblocked);
        answer.upcalls.append(&mut own.upcalls);
        let reply = own.reply.ok_or(CompoundError::Deferred(Errno::AGAIN))?;
        let mut from = Reader::new(&reply);
        let Reply { result, errno, body: (), .. } = Reply::read(&mut from)?;
        let outcome = if result < 0 { Err(Errno::from_raw_os_error(errno)) } else { Ok(()) };
        match (&request, deferred.fd, outcome) {
            (Request::Open(_), Some(chosen), outcome) => {
                let OpenedFd { fd } = OpenedFd::read(&mut from)?;
                client.fd_table.alias(chosen, outcome.map(|()| fd)).map_err(CompoundError::Deferred)
            }
            (Request::Release(_), _, _) | (_, _, Ok(())) => Ok(()),
            // The file has been deleted.
            (Request::Fsync(_), _, Err(Errno::STALE | Errno::NOENT)) => Ok(()),
            // Every write that the mark covers will fail with the same error.
            (Request::FXattrOp(mark), _, Err(errno))
                if errno == Errno::ROFS
                    || self.inode_of_fd(&Call { caller: &caller, client }, mark.fd, &mark.gfid).is_err() =>
            {
                Ok(())
            }
            (_, _, Err(errno)) => {
                self.leases.has_failed.fetch_or(marked.is_some(), Ordering::Relaxed);
                Err(CompoundError::Deferred(errno))
            }
        }
    }
}
