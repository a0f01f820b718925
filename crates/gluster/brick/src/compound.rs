//! Compound calls. Each carries a prelude (deferred requests and returned leases) and at most one ordinary
//! request.

use std::sync::Arc;
use std::time::Instant;

use gluster_format::fop::{Effect, OpenedFd, Reply, Request, Stat};
use gluster_format::lease::{Compound, Deferred, Statement, TREE_REMOVAL_KEY};
use gluster_format::xdr::{Reader, Xdr};
use rustix::io::Errno;

use crate::client::{Call, Client};
use crate::executor::Executor;
use crate::incoming::{Incoming, ParkedCall, Prefetch};
use crate::leases::Leases;
use crate::pipeline::Pipeline;
use crate::prelude::CompoundError;
use crate::response::Response;
use crate::statement::Statements;
use crate::statistics::Statistics;
use crate::store::Store;

#[derive(Debug)]
pub struct CompoundCalls {
    store: Arc<Store>,
    statistics: Arc<Statistics>,
    leases: Arc<Leases>,
    statements: Arc<Statements>,
    executor: Arc<Executor>,
    pipeline: Arc<Pipeline>,
}

impl CompoundCalls {
    pub fn new(
        store: &Arc<Store>,
        statistics: &Arc<Statistics>,
        leases: &Arc<Leases>,
        statements: &Arc<Statements>,
        executor: &Arc<Executor>,
        pipeline: &Arc<Pipeline>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            statistics: Arc::clone(statistics),
            leases: Arc::clone(leases),
            statements: Arc::clone(statements),
            executor: Arc::clone(executor),
            pipeline: Arc::clone(pipeline),
        }
    }

    pub fn serve(&self, call: &Call<'_>, xid: u32, arguments: &[u8]) -> (Response, Option<CompoundError>) {
        let mut answer = Response::default();
        let mut parked = Vec::new();
        let outcome = self.compound(call, xid, Reader::new(arguments), &mut answer, &mut parked);
        answer.unblocked.extend(self.pipeline.resume(parked));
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
            parked.extend(self.leases.return_leases(call.client.id, &compound.returned.0));
            Ok(())
        })?;
        let mut own = Response::from(Vec::new());
        let mut statement = Statement::default();
        if let Some(request) = &request {
            let started = Instant::now();
            let incoming = Incoming { call, xid, request, payload: from.rest(), is_compound: true };
            (own, statement) = self.pipeline.serve(&incoming);
            self.statistics.record(request, &own, started.elapsed());
        }
        if let Some(page) = compound.survey
            && own.reply.is_some()
        {
            // A call cannot wait without a request.
            let request = &request.unwrap_or(Request::Stat(Stat { gfid: page.directory, ..Stat::default() }));
            let incoming = Incoming { call, xid, request, payload: &[], is_compound: true };
            own.reply = own.reply.filter(|_| {
                self.statements.prefetch(&incoming, &Prefetch { page, waits: 0 }, &mut statement)
            });
        }
        answer.unblocked.append(&mut own.unblocked);
        answer.upcalls.append(&mut own.upcalls);
        answer.reply = own.reply.map(|reply| statement.encode_with_reply(&reply));
        answer.payload = own.payload;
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
            if lease.xdata.contains(TREE_REMOVAL_KEY) {
                self.leases.recall_tree(client.id, lease.gfid);
                return Ok(());
            }
            return self.leases.end_delegation(client.id, lease).map_err(CompoundError::Deferred);
        }
        if self.leases.is_revoked_lock(client.id, &request) {
            return Err(CompoundError::Revoked);
        }
        let marked = match (&request, request.footprint().map(|reach| reach.effect)) {
            (Request::FXattrOp(mark), _) => Some(mark.gfid),
            (_, Some(Effect::Changes)) => return Err(CompoundError::Deferred(Errno::INVAL)),
            _ => None,
        };
        let mut own = self.leases.with_dirty_mark(client.id, marked, || {
            let started = Instant::now();
            let own = self.executor.execute(&Call { caller: &caller, client }, 0, &request, &[]);
            self.statistics.record(&request, &own, started.elapsed());
            own
        });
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
                    || self
                        .store
                        .inode_of_fd(&Call { caller: &caller, client }, mark.fd, &mark.gfid)
                        .is_err() =>
            {
                Ok(())
            }
            (_, _, Err(errno)) => {
                if marked.is_some() {
                    self.leases.stop_delegating();
                }
                Err(CompoundError::Deferred(errno))
            }
        }
    }
}
