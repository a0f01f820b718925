//! The first stages of a request, fault injection and quota limits, and the retry of suspended calls.

use std::sync::Arc;
use std::time::Duration;

use gluster_format::fop::{Request, Write};
use gluster_format::lease::Statement;
use gluster_format::{Gfid, write_delegation};
use rustix::io::{Errno, Result};

use crate::client::{Call, Client};
use crate::debugging::Debugging;
use crate::incoming::{Incoming, ParkedCall};
use crate::lease_gate::LeaseGate;
use crate::leases::Leases;
use crate::ops::CloseOps;
use crate::policy::{CurrentPolicy, Policy};
use crate::quota::{Limits, QuotaReport, Verdict, VolumeUsage, WaitQueue};
use crate::response::{PendingReply, Response, error_response};
use crate::statement::Statements;

#[derive(Debug)]
pub struct Pipeline {
    policy: Arc<CurrentPolicy>,
    limits: Arc<Limits>,
    leases: Arc<Leases>,
    statements: Arc<Statements>,
    close: Arc<CloseOps>,
    debugging: Arc<Debugging>,
    gate: LeaseGate,
    quota_waiters: WaitQueue,
}

impl Pipeline {
    pub fn new(
        policy: &Arc<CurrentPolicy>,
        limits: &Arc<Limits>,
        leases: &Arc<Leases>,
        statements: &Arc<Statements>,
        close: &Arc<CloseOps>,
        debugging: Arc<Debugging>,
        gate: LeaseGate,
    ) -> Self {
        Self {
            policy: Arc::clone(policy),
            limits: Arc::clone(limits),
            leases: Arc::clone(leases),
            statements: Arc::clone(statements),
            close: Arc::clone(close),
            debugging,
            gate,
            quota_waiters: WaitQueue::default(),
        }
    }

    /// Serves a request that has just arrived.
    pub fn serve(&self, incoming: &Incoming<'_>) -> (Response, Statement<'static>) {
        let policy = self.policy.get();
        let fresh = VolumeUsage::new();
        if !policy.debugging.is_on() {
            return self.serve_within_limits(&policy, incoming, &fresh);
        }
        let mut statement = Statement::default();
        let response =
            self.debugging.intercept(&policy.debugging, incoming.call, incoming.request, |request| {
                let response: Response;
                (response, statement) =
                    self.serve_within_limits(&policy, &Incoming { request, ..*incoming }, &fresh);
                response
            });
        (response, statement)
    }

    /// Passes a request on to the leases if it fits the limits. Otherwise rejects, shortens or suspends it.
    fn serve_within_limits(
        &self,
        policy: &Policy,
        incoming: &Incoming<'_>,
        fresh: &VolumeUsage,
    ) -> (Response, Statement<'static>) {
        if !policy.quota.is_enforced {
            return self.gate.serve(incoming);
        }
        let verdict = self.limits.judge(&policy.quota, incoming.call, incoming.request, fresh);
        let tight = self.limits.take_tight();
        if !tight.is_empty() {
            // A limit must stop the write that exceeds it.
            self.leases.recall_writers_of(|file| self.limits.is_below(file, &tight));
        }
        let serve_unbuffered = |write: &Write<'_>, size: u32| {
            let mut write = Write { size, ..write.clone() };
            write.xdata.pairs.retain(|(key, _)| **key != *write_delegation::KEY.as_bytes());
            self.gate.serve(&Incoming { request: &Request::Write(write), ..*incoming })
        };
        let response = match (verdict, incoming.request) {
            (Verdict::AllowNearLimit, Request::Write(write)) => return serve_unbuffered(write, write.size),
            (Verdict::Shorten(size), Request::Write(write)) => return serve_unbuffered(write, size),
            (Verdict::AllowNearLimit, request @ Request::Lease(_)) => error_response(request, Errno::AGAIN),
            (Verdict::Allow | Verdict::AllowNearLimit | Verdict::Shorten(_), _) => {
                return self.gate.serve(incoming);
            }
            (Verdict::Reject(errno), request) => error_response(request, errno),
            (Verdict::Ask(directories), _) => self.quota_waiters.add(incoming, directories),
        };
        (response, Statement::default())
    }

    pub fn serve_quota_waiters(
        &self,
        timeout: Duration,
        ask: impl FnMut(&Gfid) -> Result<QuotaReport>,
        mut send: impl FnMut(Response),
    ) {
        let (calls, inodes) = self.quota_waiters.take(timeout);
        let fresh = self.limits.refresh(inodes, ask);
        // A client that is gone has lost its locks, so its write could overwrite a newer one.
        for call in calls.into_iter().filter(|call| !call.client.is_disconnected()) {
            let unblocked = self.resume_with(vec![call], |incoming| {
                self.serve_within_limits(&self.policy.get(), incoming, &fresh)
            });
            send(Response { unblocked, upcalls: self.leases.take_upcalls(), ..Response::default() });
        }
    }

    /// Retries calls that waited for a lock. The limits apply to them again.
    pub fn retry(&self, parked: Vec<ParkedCall>) -> Vec<PendingReply> {
        self.resume_with(parked, |incoming| {
            self.serve_within_limits(&self.policy.get(), incoming, &VolumeUsage::new())
        })
    }

    /// Retries calls that were suspended until a lease ended. Returns their replies, and those of the calls
    /// that they unblock.
    pub fn resume(&self, parked: Vec<ParkedCall>) -> Vec<PendingReply> {
        self.resume_with(parked, |incoming| self.gate.serve(incoming))
    }

    /// Retries suspended calls by passing each to `serve`, and encodes their replies.
    fn resume_with(
        &self,
        parked: Vec<ParkedCall>,
        serve: impl Fn(&Incoming<'_>) -> (Response, Statement<'static>),
    ) -> Vec<PendingReply> {
        let mut unblocked = Vec::new();
        for ParkedCall { client, xid, call, is_compound, prefetch } in parked {
            let (caller, request, payload) = call.unpack().expect("the brick encoded this call itself");
            let call = &Call { caller: &caller, client: &client };
            let incoming = &Incoming { call, xid, request: &request, payload, is_compound };
            let (mut answer, mut statement) = serve(incoming);
            if let Some(prefetch) = prefetch {
                answer.reply =
                    answer.reply.filter(|_| self.statements.prefetch(incoming, &prefetch, &mut statement));
            }
            self.leases.defer_upcalls(answer.upcalls);
            unblocked.append(&mut answer.unblocked);
            if client.is_disconnected() {
                // The client was released before this call took a lock or opened a file, so release it again.
                unblocked.extend(self.release_client(&client));
            } else if let Some(reply) = answer.reply {
                let failure = |_| error_response(&request, Errno::IO).reply.unwrap_or_default();
                let reply = answer.payload.append_to(reply).unwrap_or_else(failure);
                let reply = if is_compound { statement.encode_with_reply(&reply) } else { reply };
                unblocked.push(PendingReply { client: client.id, xid, reply });
            }
        }
        unblocked
    }

    /// Ends all that a client holds. Returns the replies to the calls that this unblocks.
    pub fn release_client(&self, client: &Client) -> Vec<PendingReply> {
        let mut unblocked = self.close.release_all(client);
        unblocked.extend(self.resume(self.leases.remove_client(client.id)));
        unblocked
    }
}
