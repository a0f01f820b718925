//! Leases on inodes (docs/gluster-leases.md). Every request from every client passes through this module.
//!
//! Invariants:
//! - An inode is changed only while no other client holds a lease on it, and locked only while it is not
//!   delegated to another client.
//! - An inode is read only while no other client has a write delegation for it, unless that client has stalled.
//! - A lease is granted before the brick reads anything that the client may cache under it.
//! - No application sees a holder's change of names or attributes while that holder's kernel may still show
//!   the old state.

mod compound;
mod statement;
mod table;
mod write_delegations;
mod writing_mounts;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gluster_format::fop::{Effect, Footprint, Request};
use gluster_format::lease::{Deferred, Grant, Statement};
use gluster_format::{Gfid, quota};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::{Errno, Result};

pub use compound::{CompoundError, PreludeSequencer};
use table::LeaseTable;
pub use table::ParkedCall;

use crate::admission::error_response;
use crate::quota::VolumeUsage;
use crate::striped_locks::StripedLocks;
use crate::{Brick, Call, Client, ClientId, PendingReply, Response, Upcall};

/// The interval at which the server must call [`Brick::tick`].
pub const TICK: Duration = Duration::from_millis(250);

/// A brick's lease table and the locks that keep it consistent with the file system.
#[derive(Debug, Default)]
pub struct Leases {
    table: Mutex<LeaseTable>,
    /// Locked per parent directory, so that a name refers to the same inode from its resolution until its
    /// change.
    directories: StripedLocks,
    /// An AFR changelog update that a client had postponed, assuming success, has failed. The brick then
    /// grants no more lock delegations, so clients wait for the replies to their updates.
    has_failed: AtomicBool,
    writing_mounts: writing_mounts::WritingMounts,
}

impl Leases {
    fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock()
    }

    pub fn is_held(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.table().is_held(client, gfid)
    }

    pub fn recall_all(&self) {
        self.table().recall_all();
    }

    /// Takes the recalls that have not been sent yet.
    pub fn take_upcalls(&self) -> Vec<Upcall> {
        self.table().take_upcalls()
    }
}

/// A request as received, with everything needed to suspend it until a lease is returned and then retry it.
pub struct Incoming<'a> {
    pub call: &'a Call<'a>,
    pub xid: u32,
    pub request: &'a Request<'a>,
    pub payload: &'a [u8],
    /// The request arrived in a compound call (Lockstep's RPC that adds lease handling to a file operation),
    /// so its client accepts leases.
    pub is_compound: bool,
}

impl Incoming<'_> {
    /// Copies the request, so that it can be retried later.
    pub fn parked(&self) -> ParkedCall {
        let &Self { call, xid, request, payload, is_compound } = self;
        ParkedCall {
            client: call.client.clone(),
            xid,
            call: Deferred::new(call.caller, request, payload),
            is_compound,
            survey: None,
        }
    }

    /// Recalls the conflicting leases and suspends the request until they are returned. Returns `None` if no
    /// lease conflicts.
    fn wait_for_recalls(&self, table: &mut LeaseTable, inodes: &[Gfid], effect: Effect) -> Option<Response> {
        let call = self.call;
        let conflicting: Vec<_> =
            inodes.iter().filter(|gfid| table.recall(call.client.id, **gfid, effect)).collect();
        Some(self.park(table, **conflicting.first()?))
    }

    fn park(&self, table: &mut LeaseTable, gfid: Gfid) -> Response {
        if table.park(gfid, self.parked()) {
            Response::default()
        } else {
            error_response(self.request, Errno::NOMEM)
        }
    }
}

impl Brick {
    /// Executes a request, or suspends it until other clients have returned conflicting leases. `payload` is
    /// the data that followed the request.
    pub fn serve(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        let translated = call.client.root.translate_root(request);
        let request = translated.as_ref().unwrap_or(request);
        let (mut answer, _) =
            self.serve_incoming(&Incoming { call, xid, request, payload, is_compound: false });
        answer.upcalls.extend(self.leases.take_upcalls());
        answer
    }

    /// Serves a request that has just arrived.
    fn serve_incoming(&self, incoming: &Incoming<'_>) -> (Response, Statement<'static>) {
        let (policy, fresh) = (self.policy(), VolumeUsage::new());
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

    /// Advances the lease clock by [`TICK`]. Returns the upcalls to send, and the clients to disconnect because an
    /// administrator has cleared their write delegations.
    pub fn tick(&self) -> (Vec<Upcall>, Vec<ClientId>) {
        let mut table = self.leases.table();
        table.advance(TICK);
        (table.take_upcalls(), table.take_evicted())
    }

    /// Ends the waits for silent holders that have lasted long enough. The server must call this periodically, and send
    /// the replies.
    pub fn expire_leases(&self) -> Vec<PendingReply> {
        let (parked, has_writers) = {
            let mut table = self.leases.table();
            let mut parked = table.expire_recalls();
            parked.extend(table.expire_writers());
            (parked, table.has_writers())
        };
        if has_writers {
            self.recall_writers_unless_ample();
        }
        self.record_writing_mounts();
        self.resume(parked)
    }

    /// Sets how long the client may be silent before others stop waiting for its changes.
    pub fn set_ping_timeout(&self, client: &Client, timeout: Duration) {
        self.leases.table().set_ping_timeout(client.id, timeout);
    }

    pub(crate) fn serve_with_leases(&self, incoming: &Incoming<'_>) -> (Response, Statement<'static>) {
        if let Some(parked) = self
            .wait_for_migration(incoming)
            .or_else(|| self.wait_for_writers(incoming))
            .or_else(|| self.leave_room_for_writers(incoming))
        {
            return (parked, Statement::default());
        }
        let done = match incoming.request.footprint() {
            Some(reach) if matches!(reach.effect, Effect::Changes | Effect::Locks) => {
                return self.break_leases(incoming, &reach);
            }
            Some(reach) if incoming.is_compound => {
                let client = incoming.call.client.id;
                let mut grants: Vec<_> = reach.inodes().map(|gfid| self.grant(client, gfid)).collect();
                grants.extend(self.resolve_names(&reach).map(|gfid| self.grant(client, gfid)));
                (self.run(incoming), self.build_statement(incoming, &reach, grants))
            }
            _ if matches!(incoming.request, Request::ReadDirP(_)) => {
                let response = self.list_after_writers(incoming);
                if response.reply.is_none() {
                    return (response, Statement::default());
                }
                (response, Statement::default())
            }
            _ => (self.run(incoming), Statement::default()),
        };
        self.park_if_lagging(incoming).map_or(done, |answer| (answer, Statement::default()))
    }

    /// Suspends a request that has just read metadata, if a client that holds a lease has changed that
    /// metadata and its own kernel may still show the old value. The check comes after the read, because a
    /// change could slip in between an earlier check and the read.
    fn park_if_lagging(&self, incoming: &Incoming<'_>) -> Option<Response> {
        // Self-heal and rebalance show nothing to applications.
        if incoming.call.caller.pid < 0 || !self.leases.table().has_lagging() {
            return None;
        }
        let inodes = match incoming.request {
            // The holder may itself be waiting for the answer of `quotad`, which shows nothing to applications.
            Request::Lookup(lookup) if lookup.name.is_empty() && lookup.xdata.contains(quota::SIZE) => {
                return None;
            }
            Request::ReadDir(listing) | Request::ReadDirP(listing) => vec![listing.gfid],
            request => {
                let reach = request.footprint().filter(|reach| reach.effect == Effect::Inspects)?;
                reach.inodes().chain(self.resolve_names(&reach)).collect()
            }
        };
        incoming.wait_for_recalls(&mut self.leases.table(), &inodes, Effect::Inspects)
    }

    fn run(&self, incoming: &Incoming<'_>) -> Response {
        let mut names = incoming.request.footprint().into_iter().flat_map(|reach| reach.names());
        if let Err(errno) = names.try_for_each(|(parent, name)| self.flush_removals(&parent, Some(name))) {
            return error_response(incoming.request, errno);
        }
        match self.policy().mandatory_locking {
            Some(policy) => self.execute_under_locks(policy, incoming),
            None => self.execute(incoming.call, incoming.xid, incoming.request, incoming.payload),
        }
    }

    /// Executes a modifying or locking request, or suspends it if leases must be recalled first.
    fn break_leases(&self, incoming: &Incoming<'_>, reach: &Footprint<'_>) -> (Response, Statement<'static>) {
        let &Incoming { call, is_compound, .. } = incoming;
        let client = call.client.id;
        let _directory_guards =
            self.leases.directories.lock_all(reach.names().map(|(directory, _)| directory));
        let mut inodes: Vec<Gfid> = reach.inodes().chain(self.resolve_names(reach)).collect();
        inodes.sort_unstable();
        inodes.dedup();
        let mut table = self.leases.table();
        if let Some(answer) = incoming.wait_for_recalls(&mut table, &inodes, reach.effect) {
            return (answer, Statement::default());
        }
        if reach.effect == Effect::Changes {
            if let Some(gfid) = inodes.iter().find(|gfid| table.is_revoked_delegate(client, gfid)) {
                return (incoming.park(&mut table, *gfid), Statement::default());
            }
            table.mark_lagging(client, &inodes);
        }
        table.begin_operation(client, &inodes);
        drop(table);
        let grants = is_compound.then(|| inodes.iter().map(|gfid| self.grant(client, *gfid)).collect());
        let answer = self.run(incoming);
        self.leases.table().end_operation(client, &inodes);
        (answer, grants.map(|grants| self.build_statement(incoming, reach, grants)).unwrap_or_default())
    }

    fn grant(&self, client: ClientId, gfid: Gfid) -> Grant<'static> {
        let mut table = self.leases.table();
        // Read under the table's lock, so that `recall_all` misses no lease.
        let policy = self.policy();
        if !policy.allows_leases() {
            return Grant { gfid, ..Grant::default() };
        }
        // A delegate does not wait for the reply to OPEN, so it would learn too late that it may not write.
        let refuses = policy.is_read_only || policy.is_worm || self.leases.has_failed.load(Ordering::Relaxed);
        table.grant(client, gfid, !refuses && !self.locks.has_other_clients(&gfid, client))
    }

    /// Looks up the directory entries that a request refers to, and returns the gfids of those that currently
    /// exist on the brick.
    fn resolve_names(&self, reach: &Footprint<'_>) -> impl Iterator<Item = Gfid> {
        reach.names().filter_map(|(directory, name)| self.resolve(&directory, name).ok()?)
    }

    /// Resolves a name to its gfid. Returns `None` if the directory exists but the name does not.
    pub(crate) fn resolve(&self, directory: &Gfid, name: &[u8]) -> Result<Option<Gfid>> {
        match self.tree.entry(&*self.parent(directory, name)?, name) {
            Err(Errno::NOENT) => Ok(None),
            found => found?.1.map(Some).ok_or(Errno::NODATA),
        }
    }

    /// Retries calls that were suspended until a lease ended. Returns their replies, and those of the calls
    /// that they unblock.
    fn resume(&self, parked: Vec<ParkedCall>) -> Vec<PendingReply> {
        self.resume_with(parked, |incoming| self.serve_with_leases(incoming))
    }

    /// Retries suspended calls by passing each to `serve`, and encodes their replies.
    pub(crate) fn resume_with(
        &self,
        parked: Vec<ParkedCall>,
        serve: impl Fn(&Incoming<'_>) -> (Response, Statement<'static>),
    ) -> Vec<PendingReply> {
        let mut unblocked = Vec::new();
        for ParkedCall { client, xid, call, is_compound, survey } in parked {
            let (caller, request, payload) = call.unpack().expect("the brick encoded this call itself");
            let call = &Call { caller: &caller, client: &client };
            let incoming = &Incoming { call, xid, request: &request, payload, is_compound };
            let (mut answer, mut statement) = serve(incoming);
            if let Some((survey, waits)) = survey {
                answer.reply = answer.reply.filter(|_| self.survey(incoming, &survey, waits, &mut statement));
            }
            self.leases.table().defer_upcalls(answer.upcalls);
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

    /// Gives up on the buffered changes of the client that has stalled with the inode's write delegation. Returns the
    /// replies that this unblocks, or `None` if there is no such client.
    pub(crate) fn evict_stalled_writer(&self, gfid: &Gfid) -> Option<Vec<PendingReply>> {
        let parked = self.leases.table().evict_stalled_writer(gfid)?;
        Some(self.resume(parked))
    }

    /// Ends all leases of a client. Returns the replies to the calls that waited for them.
    pub(crate) fn release_leases(&self, client: &Client) -> Vec<PendingReply> {
        let parked = self.leases.table().remove_client(client.id);
        self.resume(parked)
    }
}
