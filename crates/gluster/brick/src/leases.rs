//! Leases on inodes (docs/dev/gluster-leases.md).
//!
//! Invariants:
//! - An inode is changed only while no other client holds a lease on it, and locked only while it is not
//!   delegated to another client.
//! - An inode is read only while no other client has a write delegation for it, unless that client has stalled.
//! - A lease is granted before the brick reads anything that the client may cache under it.
//! - No application sees a holder's change of names or attributes while that holder's kernel may still show
//!   the old state.

mod table;
mod write_delegations;
mod writing_mounts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gluster_format::brick::ASKS_PRESENCE;
use gluster_format::fop::{Effect, Footprint, Request};
use gluster_format::lease::{Grant, Statement};
use gluster_format::{Gfid, quota};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use crate::callback::Upcall;
use crate::client::ClientId;
use crate::incoming::{Incoming, ParkedCall, Prefetch};
use crate::locks::Locks;
use crate::policy::CurrentPolicy;
use crate::response::{Response, error_response};
use crate::space::Space;
use crate::store::Store;
use crate::striped_locks::StripedLocks;
use table::LeaseTable;

/// The interval at which the server must call [`crate::Brick::tick`].
pub const TICK: Duration = Duration::from_millis(250);

/// A brick's lease table and the locks that keep it consistent with the file system.
#[derive(Debug)]
pub struct Leases {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    locks: Arc<Locks>,
    space: Arc<Space>,
    table: Mutex<LeaseTable>,
    /// Locked per parent directory, so that a name refers to the same inode from its resolution until its
    /// change.
    directories: StripedLocks,
    /// An AFR changelog update that a client had postponed, assuming success, has failed. The brick then
    /// grants no more lock delegations, so clients wait for the replies to their updates.
    has_failed: AtomicBool,
    /// The mounts with write delegations, as last written to the disk.
    recorded_mounts: Mutex<BTreeSet<u64>>,
}

/// The lookups of quotad, and of a client that deletes shards. They must not wait for a holder, which may itself be waiting
/// for their senders, and they show nothing to applications.
fn is_bookkeeping(request: &Request<'_>) -> bool {
    let Request::Lookup(lookup) = request else { return false };
    lookup.name.is_empty() && (lookup.xdata.contains(quota::SIZE) || lookup.xdata.contains(ASKS_PRESENCE))
}

impl Leases {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        locks: &Arc<Locks>,
        space: &Arc<Space>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            locks: Arc::clone(locks),
            space: Arc::clone(space),
            table: Mutex::default(),
            directories: StripedLocks::default(),
            has_failed: AtomicBool::default(),
            recorded_mounts: Mutex::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock()
    }

    pub fn is_held(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.table().is_held(client, gfid)
    }

    pub fn recall_all(&self) {
        self.table().recall_all();
    }

    /// Recalls the leases on an inode whose state has changed without a request.
    pub fn recall_from_all(&self, gfid: Gfid) {
        self.table().recall_from_all(gfid);
    }

    pub fn recall_tree(&self, client: ClientId, directory: Gfid) {
        self.table().recall_tree(client, directory);
    }

    /// Takes the recalls that have not been sent yet.
    pub fn take_upcalls(&self) -> Vec<Upcall> {
        self.table().take_upcalls()
    }

    pub fn is_busy(&self, gfid: &Gfid) -> bool {
        self.table().is_busy(gfid)
    }

    /// Queues the upcalls of a retried call, which has no response that could carry them.
    pub fn defer_upcalls(&self, upcalls: Vec<Upcall>) {
        self.table().defer_upcalls(upcalls);
    }

    /// Advances the clock by [`TICK`]. Returns the upcalls to send and the clients to disconnect.
    pub fn tick(&self) -> (Vec<Upcall>, Vec<ClientId>) {
        let mut table = self.table();
        table.advance(TICK);
        (table.take_upcalls(), table.take_evicted())
    }

    /// Ends the waits for silent holders that have lasted long enough, and returns the calls to retry.
    pub fn expire(&self) -> Vec<ParkedCall> {
        let (parked, has_writers) = {
            let mut table = self.table();
            let mut parked = table.expire_recalls();
            parked.extend(table.expire_writers());
            (parked, table.has_writers())
        };
        if has_writers {
            self.recall_writers_unless_ample();
        }
        self.record_writing_mounts();
        parked
    }

    pub fn set_ping_timeout(&self, client: ClientId, timeout: Duration) {
        self.table().set_ping_timeout(client, timeout);
    }

    pub fn note_renewal(&self, client: ClientId) -> Vec<Upcall> {
        self.table().note_renewal(client)
    }

    /// Ends a client's leases on these inodes, and returns the calls to retry.
    pub fn return_leases(&self, client: ClientId, inodes: &[Gfid]) -> Vec<ParkedCall> {
        let mut table = self.table();
        inodes.iter().flat_map(|gfid| table.return_lease(client, *gfid)).collect()
    }

    /// Ends all leases of a client, and returns the calls to retry.
    pub fn remove_client(&self, client: ClientId) -> Vec<ParkedCall> {
        self.table().remove_client(client)
    }

    /// Whether the request announces a lock that the client has granted itself under a revoked delegation.
    pub fn is_revoked_lock(&self, client: ClientId, request: &Request<'_>) -> bool {
        let mut locked = request
            .footprint()
            .filter(|it| it.effect == Effect::Locks)
            .into_iter()
            .flat_map(|it| it.inodes());
        locked.any(|gfid| self.table().is_revoked_delegate(client, &gfid))
    }

    /// Runs a deferred request, which may set the dirty mark of the inode `marked`. It recalls other clients' leases
    /// without waiting for them. The write that the mark announces does wait.
    pub fn with_dirty_mark(
        &self,
        client: ClientId,
        marked: Option<Gfid>,
        run: impl FnOnce() -> Response,
    ) -> Response {
        if let Some(gfid) = marked {
            let mut table = self.table();
            table.recall(client, gfid, Effect::Changes);
            table.begin_operation(client, &[gfid]);
        }
        let response = run();
        self.table().end_operation(client, marked.as_slice());
        response
    }

    /// Stops granting lock delegations, after a deferred changelog update has failed.
    pub fn stop_delegating(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Recalls the inodes whose leases a prefetch was refused because another client has just changed them. Returns
    /// whether the call has been suspended until they are returned.
    pub fn recall_refused(&self, incoming: &Incoming<'_>, prefetch: &Prefetch, grants: &[Grant<'_>]) -> bool {
        let is_listing = matches!(incoming.request, Request::Stat(_));
        let table = &mut self.table();
        let mut refused: Vec<Gfid> = grants.iter().filter(|it| !it.is_leased).map(|it| it.gfid).collect();
        refused.retain(|gfid| {
            (is_listing || table.writer(gfid).is_none())
                && table.recall(incoming.call.client.id, *gfid, Effect::Inspects)
        });
        refused.last().is_some_and(|gfid| {
            let prefetch = Some(Prefetch { page: prefetch.page.clone(), waits: prefetch.waits + 1 });
            table.park(*gfid, ParkedCall { prefetch, ..incoming.parked() })
        })
    }

    /// Suspends a request that has just read metadata, if a client that holds a lease has changed that
    /// metadata and its own kernel may still show the old value. The check comes after the read, because a
    /// change could slip in between an earlier check and the read.
    pub fn park_if_lagging(&self, incoming: &Incoming<'_>) -> Option<Response> {
        // Self-heal and rebalance show nothing to applications.
        if incoming.call.caller.pid < 0 || !self.table().has_lagging() {
            return None;
        }
        let inodes = match incoming.request {
            request if is_bookkeeping(request) => return None,
            Request::ReadDir(listing) | Request::ReadDirP(listing) => vec![listing.gfid],
            request => {
                let reach = request.footprint().filter(|reach| reach.effect == Effect::Inspects)?;
                reach.inodes().chain(self.store.resolve_names(&reach)).collect()
            }
        };
        wait_for_recalls(&mut self.table(), incoming, &inodes, Effect::Inspects)
    }

    /// Executes a modifying or locking request by calling `run`, or suspends it if leases must be recalled first. For
    /// a compound call, `build_statement` then gets the grants, while the request's names are still locked.
    pub fn break_leases(
        &self,
        incoming: &Incoming<'_>,
        reach: &Footprint<'_>,
        run: impl FnOnce() -> Response,
        build_statement: impl FnOnce(Vec<Grant<'static>>) -> Statement<'static>,
    ) -> (Response, Statement<'static>) {
        let &Incoming { call, is_compound, .. } = incoming;
        let client = call.client.id;
        let _directory_guards = self.directories.lock_all(reach.names().map(|(directory, _)| directory));
        let mut inodes: Vec<Gfid> = reach.inodes().chain(self.store.resolve_names(reach)).collect();
        inodes.sort_unstable();
        inodes.dedup();
        let mut table = self.table();
        if let Some(answer) = wait_for_recalls(&mut table, incoming, &inodes, reach.effect) {
            return (answer, Statement::default());
        }
        if reach.effect == Effect::Changes {
            if let Some(gfid) = inodes.iter().find(|gfid| table.is_revoked_delegate(client, gfid)) {
                return (park(&mut table, incoming, *gfid), Statement::default());
            }
            table.mark_lagging(client, &inodes);
        }
        table.check_operation(client, &inodes, reach.effect);
        table.begin_operation(client, &inodes);
        drop(table);
        let grants = is_compound.then(|| inodes.iter().map(|gfid| self.grant(client, *gfid)).collect());
        let answer = run();
        self.table().end_operation(client, &inodes);
        (answer, grants.map(build_statement).unwrap_or_default())
    }

    pub fn grant(&self, client: ClientId, gfid: Gfid) -> Grant<'static> {
        let mut table = self.table();
        // Read under the table's lock, so that `recall_all` misses no lease.
        let policy = self.policy.get();
        if !policy.allows_leases() {
            return Grant { gfid, ..Grant::default() };
        }
        // A delegate does not wait for the reply to OPEN, so it would learn too late that it may not write.
        let refuses = policy.is_read_only || policy.is_worm || self.has_failed.load(Ordering::Relaxed);
        table.grant(client, gfid, !refuses && !self.locks.has_other_clients(&gfid, client))
    }
}

/// Recalls the conflicting leases and suspends the request until they are returned. Returns `None` if no
/// lease conflicts.
fn wait_for_recalls(
    table: &mut LeaseTable,
    incoming: &Incoming<'_>,
    inodes: &[Gfid],
    effect: Effect,
) -> Option<Response> {
    let call = incoming.call;
    let conflicting: Vec<_> =
        inodes.iter().filter(|gfid| table.recall(call.client.id, **gfid, effect)).collect();
    Some(park(table, incoming, **conflicting.first()?))
}

fn park(table: &mut LeaseTable, incoming: &Incoming<'_>, gfid: Gfid) -> Response {
    if table.park(gfid, incoming.parked()) {
        Response::default()
    } else {
        error_response(incoming.request, Errno::NOMEM)
    }
}
