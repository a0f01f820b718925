//! The lease table: holders, outstanding recalls and parked calls. Does no I/O and reads no clock.

mod invariants;
mod recalls;
mod writers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::Effect;
use gluster_format::lease::{Grant, KERNEL_CACHE_MAX, Recall};
use gluster_format::program::Callback;

use super::TICK;
use crate::callback::Upcall;
use crate::client::ClientId;
use crate::incoming::ParkedCall;
use recalls::{Contact, PendingRecall};
use writers::Writer;

pub use writers::RECOVERY;

/// The maximum number of leases per client.
const LEASES_MAX: usize = 512 << 10;

/// The maximum total size, including payloads, of one client's requests that are waiting for other clients to
/// return leases.
const PARKED_BYTES_MAX: usize = 256 << 20;

/// An inode is contended after this many recalls at most a tick apart. Fewer occur when one client continues another's work.
const CONTENDED_RECALLS: u32 = 3;

/// A contended inode is not leased again until it has been unchanged, or used by only one client, for this long.
const CONTENTION_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Holder {
    client: ClientId,
    is_delegate: bool,
    is_recalled: bool,
    /// When the client last changed or locked the inode.
    changed_at: Option<Duration>,
}

impl Holder {
    const fn new(client: ClientId) -> Self {
        Self { client, is_delegate: false, is_recalled: false, changed_at: None }
    }
}

/// Tracks which clients use and change an inode after a lease recall, to decide when it can be leased again.
#[derive(Debug)]
struct Contention {
    recalls: u32,
    recalled_at: Duration,
    last_client: ClientId,
    shared_at: Duration,
    changed_at: Duration,
}

#[derive(Debug, Default)]
struct Usage {
    leases: usize,
    parked_bytes: usize,
    contact: Contact,
    /// The leases that were revoked without a recall.
    withheld_recalls: Vec<Gfid>,
}

/// All leases of a brick. Its clock moves only in [`LeaseTable::advance`].
#[derive(Debug, Default)]
pub struct LeaseTable {
    now: Duration,
    holders: HashMap<Gfid, Vec<Holder>>,
    usage: HashMap<ClientId, Usage>,
    writers: BTreeMap<Gfid, Writer>,
    /// The mount of each connection that may get write delegations.
    mounts: HashMap<ClientId, u64>,
    /// The mounts that had write delegations before the brick was restarted, and have not connected since.
    awaited: BTreeSet<u64>,
    /// The inode and the client of each modifying or locking request in progress. There are only a few per
    /// serving thread.
    busy: Vec<(Gfid, ClientId)>,
    contended: HashMap<Gfid, Contention>,
    /// The leased inodes that their lease holder has recently changed, each with that client and the time.
    /// The client's kernel shows the old state until the modifying system call returns.
    lagging: HashMap<Gfid, (ClientId, Duration)>,
    recalls: BTreeMap<(ClientId, Gfid), PendingRecall>,
    /// The leases that have ended without their holder's knowledge, and whether each was a delegation.
    revoked: BTreeMap<(ClientId, Gfid), bool>,
    /// The clients that the server has yet to disconnect.
    evicted: Vec<ClientId>,
    /// No write delegation is granted before this time.
    writers_refused_until: Duration,
    parked: BTreeMap<Gfid, Vec<ParkedCall>>,
    /// The upcalls that have yet to be sent: lease recalls, and the upcalls of calls that were retried after
    /// waiting for a lease.
    upcalls: Vec<Upcall>,
}

impl LeaseTable {
    pub fn take_upcalls(&mut self) -> Vec<Upcall> {
        std::mem::take(&mut self.upcalls)
    }

    /// Queues the upcalls of a call that was retried after waiting for a lease. Such a call has no response
    /// that could carry them.
    pub fn defer_upcalls(&mut self, upcalls: Vec<Upcall>) {
        self.upcalls.extend(upcalls);
    }

    /// Recalls other clients' leases that conflict with a request. Returns whether any such lease is held.
    pub fn recall(&mut self, client: ClientId, gfid: Gfid, effect: Effect) -> bool {
        let lagging = self.lagging.get(&gfid).map(|(changer, _)| *changer);
        let writer = self.awaited_writer(&gfid);
        let conflicts = |holder: &Holder| match effect {
            Effect::Changes => true,
            Effect::Locks => holder.is_delegate,
            Effect::Inspects => [lagging, writer].contains(&Some(holder.client)),
            Effect::Reads => writer == Some(holder.client),
        };
        let is_new = !self.holders.get(&gfid).into_iter().flatten().any(|holder| holder.is_recalled);
        let is_held =
            self.recall_from(Recall::Inode(gfid), |holder| holder.client != client && conflicts(holder));
        if is_held {
            self.contend(client, gfid, is_new.into());
        }
        is_held
    }

    /// Recalls other clients' leases on a directory, and asks for those below it.
    pub fn recall_tree(&mut self, client: ClientId, directory: Gfid) {
        self.recall_from(Recall::Tree(directory), |holder| holder.client != client);
    }

    pub fn recall_all(&mut self) {
        let leased: Vec<Gfid> = self.holders.keys().copied().collect();
        leased.into_iter().for_each(|gfid| self.recall_from_all(gfid));
    }

    pub fn recall_from_all(&mut self, gfid: Gfid) {
        self.recall_from(Recall::Inode(gfid), |_| true);
    }

    /// Returns whether any holder `is_meant`. One that has yet to answer an earlier recall gets none.
    fn recall_from(&mut self, recall: Recall, is_meant: impl Fn(&Holder) -> bool) -> bool {
        let gfid = recall.gfid();
        let mut is_held = false;
        self.revoke_from_silent(gfid, &is_meant);
        for holder in self.holders.get_mut(&gfid).into_iter().flatten().filter(|holder| is_meant(holder)) {
            is_held = true;
            if !std::mem::replace(&mut holder.is_recalled, true) {
                self.recalls.insert((holder.client, gfid), PendingRecall::new(self.now));
                self.upcalls.push(Upcall::new(holder.client, Callback::RecallLease, &recall));
            }
        }
        self.check_inode(&gfid);
        is_held
    }

    fn contend(&mut self, last_client: ClientId, gfid: Gfid, new_recalls: u32) {
        let recalls = self
            .contended
            .get(&gfid)
            .filter(|it| it.recalls >= CONTENDED_RECALLS || self.now <= it.recalled_at + TICK)
            .map_or(0, |it| it.recalls)
            .saturating_add(new_recalls);
        self.contended.insert(
            gfid,
            Contention {
                recalls,
                recalled_at: self.now,
                last_client,
                shared_at: self.now,
                changed_at: self.now,
            },
        );
    }

    /// Records an access to an inode and returns whether the inode is contended.
    fn touch(&mut self, client: ClientId, gfid: &Gfid, changes: bool) -> bool {
        let Some(contention) = self.contended.get_mut(gfid) else { return false };
        if std::mem::replace(&mut contention.last_client, client) != client {
            contention.shared_at = self.now;
        }
        if changes {
            contention.changed_at = self.now;
        }
        contention.recalls >= CONTENDED_RECALLS
    }

    /// Marks the inodes as being changed or locked. No other client gets a lease on them until
    /// `end_operation`.
    pub fn begin_operation(&mut self, client: ClientId, inodes: &[Gfid]) {
        for gfid in inodes {
            self.touch(client, gfid, true);
            self.busy.push((*gfid, client));
        }
    }

    /// Records that the client has just changed these inodes, so that its kernel may still show their old
    /// state. Inodes on which it holds no lease are ignored.
    pub fn mark_lagging(&mut self, client: ClientId, inodes: &[Gfid]) {
        for gfid in inodes {
            if self.holders.get(gfid).is_some_and(|all| all.iter().any(|holder| holder.client == client)) {
                self.lagging.insert(*gfid, (client, self.now));
                self.check_inode(gfid);
            }
        }
    }

    /// Whether any lease holder has changed an inode so recently that its own kernel may still show the old
    /// state.
    pub fn has_lagging(&self) -> bool {
        !self.lagging.is_empty()
    }

    /// Whether the client has a lease that has not been recalled.
    pub fn is_held(&self, client: ClientId, gfid: &Gfid) -> bool {
        self.holders.get(gfid).is_some_and(|all| all.iter().any(|it| it.client == client && !it.is_recalled))
    }

    pub fn is_busy(&self, gfid: &Gfid) -> bool {
        self.busy.iter().any(|(busy, _)| busy == gfid)
    }

    pub fn end_operation(&mut self, client: ClientId, inodes: &[Gfid]) {
        for gfid in inodes {
            let at =
                self.busy.iter().position(|busy| *busy == (*gfid, client)).expect("the operation was begun");
            self.busy.swap_remove(at);
            if let Some(holder) =
                self.holders.get_mut(gfid).into_iter().flatten().find(|it| it.client == client)
            {
                holder.changed_at = Some(self.now);
            }
        }
    }

    /// Grants a lease, and a delegation if possible, unless the inode is contended. `may_delegate` must be
    /// false if another client has a lock on the inode.
    pub fn grant(&mut self, client: ClientId, gfid: Gfid, may_delegate: bool) -> Grant<'static> {
        let is_contended = self.touch(client, &gfid, false)
            || self.busy.iter().any(|(busy, by)| *busy == gfid && *by != client)
            || self.lagging.get(&gfid).is_some_and(|(changer, _)| *changer != client)
            || self.writer(&gfid).is_some_and(|writer| writer != client)
            || self.is_recovering()
            || self.revoked.contains_key(&(client, gfid))
            || self.parked.contains_key(&gfid);
        let Usage { leases, contact, .. } = self.usage.entry(client).or_default();
        contact.note_call(self.now);
        let holders = self.holders.get(&gfid).map_or(&[][..], Vec::as_slice);
        let may_delegate = may_delegate && !is_contended && !holders.iter().any(|holder| holder.is_delegate);
        let own = holders.iter().position(|holder| holder.client == client);
        if own.map_or(is_contended || *leases >= LEASES_MAX, |own| holders[own].is_recalled) {
            return Grant { gfid, ..Grant::default() };
        }
        let holders = self.holders.entry(gfid).or_insert_with(|| Vec::with_capacity(1));
        let own = own.unwrap_or_else(|| {
            *leases += 1;
            holders.push(Holder::new(client));
            holders.len() - 1
        });
        holders[own].is_delegate |= may_delegate;
        let is_delegated = holders[own].is_delegate;
        self.check_inode(&gfid);
        Grant { gfid, is_leased: true, is_delegated, facts: None }
    }

    /// Suspends a call until a lease on the inode ends. Returns false if the client's suspended calls would
    /// take too much memory.
    pub fn park(&mut self, gfid: Gfid, parked: ParkedCall) -> bool {
        let bytes = &mut self.usage.entry(parked.client.id).or_default().parked_bytes;
        if *bytes > PARKED_BYTES_MAX {
            return false;
        }
        *bytes += parked.call.call.len();
        self.parked.entry(gfid).or_default().push(parked);
        self.check_inode(&gfid);
        true
    }

    /// Ends a client's lease on an inode, and returns the calls that were waiting for it, to be retried.
    pub fn return_lease(&mut self, client: ClientId, gfid: Gfid) -> Vec<ParkedCall> {
        if self.revoked.remove(&(client, gfid)).is_some() {
            return self.unpark(&gfid);
        }
        if !self.remove_holder(client, &gfid) {
            return Vec::new();
        }
        if let Some(recall) = self.recalls.remove(&(client, gfid)) {
            // Slow recalls are too far apart to add up, but must not be repeated.
            let is_slow = self.now > recall.since() + TICK;
            self.contend(client, gfid, if is_slow { CONTENDED_RECALLS } else { 0 });
        }
        self.unpark(&gfid)
    }

    /// Returns whether the client had a lease.
    fn remove_holder(&mut self, client: ClientId, gfid: &Gfid) -> bool {
        let Some(holders) = self.holders.get_mut(gfid) else { return false };
        let Some(at) = holders.iter().position(|holder| holder.client == client) else { return false };
        holders.remove(at);
        if holders.is_empty() {
            self.holders.remove(gfid);
            self.lagging.remove(gfid);
            self.writers.remove(gfid);
        }
        self.usage.entry(client).and_modify(|usage| usage.leases = usage.leases.saturating_sub(1));
        true
    }

    fn unpark(&mut self, gfid: &Gfid) -> Vec<ParkedCall> {
        let parked = self.parked.remove(gfid).unwrap_or_default();
        for ParkedCall { client, call, .. } in &parked {
            self.usage.entry(client.id).and_modify(|usage| usage.parked_bytes -= call.call.len());
        }
        self.check_inode(gfid);
        parked
    }

    /// Drops a disconnected client's leases and waiting calls. Returns the other clients' calls that were
    /// waiting for those leases, to be retried.
    pub fn remove_client(&mut self, client: ClientId) -> Vec<ParkedCall> {
        self.mounts.remove(&client);
        self.begin_grace(client);
        self.revoked.retain(|(holder, _), _| *holder != client);
        let Some(usage) = self.usage.remove(&client) else { return Vec::new() };
        self.check_usage(client, &usage);
        self.parked.retain(|_, calls| {
            calls.retain(|parked| parked.client.id != client);
            !calls.is_empty()
        });
        let held = self.holders.iter().filter(|(_, all)| all.iter().any(|holder| holder.client == client));
        let mut held: Vec<Gfid> =
            held.map(|(gfid, _)| *gfid).filter(|gfid| self.writer(gfid).is_none()).collect();
        // Hash table order would make simulations nondeterministic.
        held.sort_unstable();
        held.into_iter().flat_map(|gfid| self.return_lease(client, gfid)).collect()
    }

    pub fn advance(&mut self, by: Duration) {
        self.now += by;
        let now = self.now;
        self.contended.retain(|_, contention| {
            now <= contention.shared_at.min(contention.changed_at) + CONTENTION_BACKOFF
        });
        self.lagging.retain(|_, (_, since)| now <= *since + KERNEL_CACHE_MAX + TICK);
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;

    use super::*;

    const A: ClientId = ClientId(1);
    const B: ClientId = ClientId(2);
    const C: ClientId = ClientId(3);

    fn recalled_clients(table: &mut LeaseTable) -> Vec<ClientId> {
        table.upcalls.drain(..).map(|upcall| upcall.client).collect()
    }

    #[test]
    fn a_lock_recalls_the_delegate_and_a_change_all_other_holders() {
        let mut table = LeaseTable::default();
        assert!(table.grant(A, ROOT, true).is_delegated);
        let second = table.grant(B, ROOT, true);
        assert!(second.is_leased && !second.is_delegated);
        assert!(!table.recall(A, ROOT, Effect::Locks));
        assert!(table.recall(C, ROOT, Effect::Locks));
        assert_eq!(recalled_clients(&mut table), [A]);
        assert!(table.recall(C, ROOT, Effect::Changes));
        assert_eq!(recalled_clients(&mut table), [B]);
        assert!(!table.grant(B, ROOT, true).is_leased);
    }

    #[test]
    fn a_tree_is_recalled_from_the_other_holders_of_its_top() {
        let mut table = LeaseTable::default();
        assert!([A, B].map(|client| table.grant(client, ROOT, true)).iter().all(|grant| grant.is_leased));
        table.recall_tree(A, ROOT);
        assert_eq!(table.take_upcalls(), [Upcall::new(B, Callback::RecallLease, &Recall::Tree(ROOT))]);
        assert!(table.recall(A, ROOT, Effect::Changes) && table.take_upcalls().is_empty());
    }

    #[test]
    fn nothing_is_leased_while_another_client_changes_it() {
        let mut table = LeaseTable::default();
        table.begin_operation(A, &[ROOT]);
        assert!(!table.grant(B, ROOT, true).is_leased);
        table.end_operation(A, &[ROOT]);
        assert!(table.grant(B, ROOT, true).is_leased);
    }

    #[test]
    fn a_shared_inode_is_leased_again_when_changes_end() {
        let mut table = LeaseTable::default();
        for _ in 0..CONTENDED_RECALLS {
            assert!(table.grant(A, ROOT, true).is_leased);
            table.recall(B, ROOT, Effect::Changes);
            table.return_lease(A, ROOT);
        }
        for _ in 0..10 {
            table.advance(CONTENTION_BACKOFF / 2);
            table.begin_operation(B, &[ROOT]);
            table.end_operation(B, &[ROOT]);
            assert!(!table.grant(A, ROOT, true).is_leased);
        }
        table.advance(2 * CONTENTION_BACKOFF);
        assert!(table.grant(A, ROOT, true).is_leased);
    }

    #[test]
    fn a_reader_recalls_only_a_holder_that_has_just_made_a_change() {
        let mut table = LeaseTable::default();
        table.grant(A, ROOT, true);
        table.mark_lagging(A, &[ROOT]);
        table.advance(2 * KERNEL_CACHE_MAX);
        assert!(!table.recall(B, ROOT, Effect::Inspects));
        table.mark_lagging(A, &[ROOT]);
        table.advance(KERNEL_CACHE_MAX);
        assert!(!table.grant(B, ROOT, true).is_leased);
        assert!(!table.recall(A, ROOT, Effect::Inspects));
        assert!(table.recall(B, ROOT, Effect::Inspects));
        table.return_lease(A, ROOT);
        assert!(!table.recall(B, ROOT, Effect::Inspects));
    }
}
