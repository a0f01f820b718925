//! The write delegations of the lease table.
//!
//! *Invariant:* a writer is the only holder of its inode. It stays the holder after a disconnect, until its mount
//! connects again or the grace period ends.

use std::collections::BTreeSet;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::program::Callback;
use gluster_format::write_delegation::{DELEGATIONS_MAX, GRACE, RESTART_GRACE};

use super::{Holder, LEASES_MAX, LeaseTable, ParkedCall};
use crate::{ClientId, Upcall};

/// How long a responsive writer may take to return a recalled lease. It may be waiting for another brick to time out.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);

/// No delegation is granted on request while the brick has this many.
const WRITERS_MAX: usize = 4096;

/// The key under which calls wait for the mounts of a restarted brick.
pub const RECOVERY: Gfid = [0; 16];

#[derive(Debug)]
pub(super) struct Writer {
    client: ClientId,
    mount: u64,
    recalled_at: Option<Duration>,
    disconnected_at: Option<Duration>,
}

impl Writer {
    const fn new(client: ClientId, mount: u64) -> Self {
        Self { client, mount, recalled_at: None, disconnected_at: None }
    }
}

impl LeaseTable {
    pub fn writer(&self, gfid: &Gfid) -> Option<ClientId> {
        self.writers.get(gfid).map(|writer| writer.client)
    }

    pub fn has_connected_writer(&self, gfid: &Gfid) -> bool {
        self.writers.get(gfid).is_some_and(|writer| writer.disconnected_at.is_none())
    }

    pub fn has_other_writers(&self, client: ClientId) -> bool {
        self.writers.values().any(|writer| writer.client != client)
    }

    /// The inodes for which other clients may have buffered changes, sorted.
    pub fn written_by_others(&self, client: ClientId) -> Vec<Gfid> {
        self.writers.iter().filter(|(_, writer)| writer.client != client).map(|(gfid, _)| *gfid).collect()
    }

    /// Turns a delegation into a write delegation, if the client is a mount and the only holder. Returns the mount.
    pub fn delegate_writes(&mut self, client: ClientId, gfid: Gfid) -> Option<u64> {
        let ([holder], mount) = (self.holders.get(&gfid)?.as_slice(), self.mounts.get(&client)?) else {
            return None;
        };
        let is_granted: bool = holder.client == client
            && holder.is_delegate
            && !holder.is_recalled
            && self.writers.len() < WRITERS_MAX;
        self.writers.extend(is_granted.then(|| (gfid, Writer::new(client, *mount))));
        is_granted.then_some(*mount)
    }

    /// Makes a mount the writer of a gfid that it has just generated. Returns false if that is not possible.
    pub fn claim(&mut self, client: ClientId, gfid: Gfid, is_recalled: bool) -> bool {
        let Some(&mount) = self.mounts.get(&client) else {
            // The mount has a newer connection.
            return true;
        };
        let is_greedy: bool = self.writers.len() >= DELEGATIONS_MAX
            && self.writers.values().filter(|it| it.client == client).count() >= 2 * DELEGATIONS_MAX;
        let leases: usize = self.usage.get(&client).map_or(0, |usage| usage.leases);
        if is_greedy || leases >= 2 * LEASES_MAX || self.holders.contains_key(&gfid) {
            return false;
        }
        self.install(Writer::new(client, mount), gfid, is_recalled || leases >= LEASES_MAX);
        if self.recalls.contains_key(&(client, gfid)) {
            self.upcalls.push(Upcall::new(client, Callback::RecallLease, &gfid));
        }
        true
    }

    fn install(&mut self, writer: Writer, gfid: Gfid, is_recalled: bool) {
        let client: ClientId = writer.client;
        self.writers.insert(gfid, writer);
        self.holders.insert(gfid, vec![Holder { client, is_delegate: true, is_recalled }]);
        self.recalls.extend(is_recalled.then_some(((client, gfid), self.now)));
        self.usage.entry(client).or_default().leases += 1;
    }

    pub fn await_mounts(&mut self, mounts: BTreeSet<u64>) {
        self.awaited = mounts;
    }

    pub fn is_recovering(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// The mounts that may reclaim write delegations.
    pub fn writing_mounts(&self) -> BTreeSet<u64> {
        self.writers.values().map(|writer| writer.mount).chain(self.awaited.iter().copied()).collect()
    }

    pub fn end_write_delegation(&mut self, client: ClientId, gfid: &Gfid) {
        if self.writer(gfid) == Some(client) {
            self.writers.remove(gfid);
        }
    }

    /// Takes the write delegations from clients that have ignored a recall, so that they get no grace period.
    pub(super) fn revoke_writes(&mut self, overdue: &[ClientId]) {
        self.writers.retain(|_, writer| !overdue.contains(&writer.client));
    }

    /// Gives a client that has renewed its leases more time to flush.
    pub fn extend_recalls(&mut self, client: ClientId) {
        for (gfid, writer) in self.writers.iter_mut().filter(|(_, writer)| writer.client == client) {
            if let Some(since) = self.recalls.get_mut(&(client, *gfid))
                && self.now < *writer.recalled_at.get_or_insert(*since) + FLUSH_TIMEOUT
            {
                *since = self.now;
            }
        }
    }

    /// Starts the grace period of a disconnected client's write delegations.
    pub(super) fn begin_grace(&mut self, client: ClientId) {
        for (gfid, writer) in self.writers.iter_mut().filter(|(_, writer)| writer.client == client) {
            writer.disconnected_at.get_or_insert(self.now);
            self.recalls.remove(&(client, *gfid));
            self.holders.insert(*gfid, vec![Holder { client, is_delegate: true, is_recalled: true }]);
        }
    }

    /// Ends the write delegations whose grace period is over, and returns the calls that waited for them.
    pub fn end_grace(&mut self) -> Vec<ParkedCall> {
        if self.is_recovering() && self.now > RESTART_GRACE {
            self.awaited.clear();
            return self.unpark(&RECOVERY);
        }
        let is_over = |writer: &Writer| writer.disconnected_at.is_some_and(|at| self.now > at + GRACE);
        let ended: Vec<(Gfid, ClientId)> =
            self.writers.iter().filter(|(_, it)| is_over(it)).map(|(gfid, it)| (*gfid, it.client)).collect();
        ended.into_iter().flat_map(|(gfid, client)| self.return_lease(client, gfid)).collect()
    }

    /// The connection of the mount that is still being served, and has write delegations.
    pub fn writing_client(&self, mount: u64) -> Option<ClientId> {
        self.writers
            .values()
            .find(|writer| writer.mount == mount && writer.disconnected_at.is_none())
            .map(|writer| writer.client)
    }

    /// Makes `client` the connection of `mount`. It gets the `wanted` write delegations as recalled leases, and the mount's
    /// others end. Returns the former, and the calls that can continue.
    ///
    /// A mount loses its delegations all at once. While it has any, it can also get those that the brick does not know,
    /// because it has been restarted or a claim was lost with the connection.
    pub fn attach_mount(
        &mut self,
        client: ClientId,
        mount: u64,
        wanted: &[Gfid],
        is_unlocked: impl Fn(&Gfid) -> bool,
    ) -> (Vec<Gfid>, Vec<ParkedCall>) {
        self.mounts.retain(|_, other| *other != mount);
        self.mounts.insert(client, mount);
        let (mut reclaimed, mut parked): (Vec<Gfid>, Vec<ParkedCall>) = Default::default();
        let mut earlier: Vec<(Gfid, Writer)> =
            self.writers.extract_if(.., |_, it| it.mount == mount).collect();
        earlier.retain(|(_, writer)| writer.disconnected_at.is_some());
        let may_reclaim: bool = self.awaited.remove(&mount) || !earlier.is_empty();
        for (gfid, writer) in earlier {
            if wanted.contains(&gfid) {
                self.install(Writer::new(client, mount), gfid, true);
                reclaimed.push(gfid);
            } else {
                parked.extend(self.return_lease(writer.client, gfid));
            }
        }
        for gfid in wanted.iter().filter(|_| may_reclaim).take(DELEGATIONS_MAX) {
            if !self.holders.contains_key(gfid) && is_unlocked(gfid) {
                self.install(Writer::new(client, mount), *gfid, true);
                reclaimed.push(*gfid);
            }
        }
        if !self.is_recovering() {
            parked.extend(self.unpark(&RECOVERY));
        }
        (reclaimed, parked)
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;
    use gluster_format::fop::Effect;
    use gluster_format::lease::RECALL_TIMEOUT;

    use super::*;

    const WRITER: ClientId = ClientId(1);
    const READER: ClientId = ClientId(2);
    const SUCCESSOR: ClientId = ClientId(3);

    fn delegated() -> LeaseTable {
        let mut table = LeaseTable::default();
        table.attach_mount(WRITER, 7, &[], |_| true);
        table.grant(WRITER, ROOT, true);
        assert_eq!(table.delegate_writes(WRITER, ROOT), Some(7));
        assert!(!table.grant(READER, ROOT, true).is_leased);
        assert!(table.recall(READER, ROOT, Effect::Reads));
        table
    }

    #[test]
    fn readers_wait_for_a_dead_writer_until_the_grace_period_ends() {
        let mut table = delegated();
        table.remove_client(WRITER);
        for waits in [true, false] {
            assert_eq!(table.advance(GRACE), []);
            table.end_grace();
            assert_eq!(table.recall(READER, ROOT, Effect::Reads), waits);
        }
    }

    #[test]
    fn only_the_same_mount_can_reclaim_or_end_a_delegation() {
        for (mount, wanted, reclaimed, waits) in [(7, 1, 1, true), (7, 0, 0, false), (8, 1, 0, true)] {
            let mut table = delegated();
            table.remove_client(WRITER);
            assert_eq!(table.attach_mount(SUCCESSOR, mount, &[ROOT][..wanted], |_| true).0.len(), reclaimed);
            assert_eq!(table.recall(READER, ROOT, Effect::Reads), waits);
        }
    }

    #[test]
    fn a_restarted_brick_accepts_only_timely_reclaims_of_recorded_mounts() {
        for (mount, delay, reclaimed, waits) in
            [(7, RESTART_GRACE, 1, false), (7, GRACE, 0, false), (8, RESTART_GRACE, 0, true)]
        {
            let mut table = LeaseTable::default();
            table.await_mounts([7].into());
            assert!(!table.grant(READER, ROOT, true).is_leased);
            table.advance(delay);
            table.end_grace();
            assert_eq!(table.attach_mount(SUCCESSOR, mount, &[ROOT], |_| true).0.len(), reclaimed);
            assert_eq!(table.is_recovering(), waits);
        }
    }

    #[test]
    fn claims_are_limited_and_take_no_other_lease() {
        let mut table = delegated();
        table.attach_mount(READER, 8, &[], |_| true);
        assert!(!table.claim(READER, ROOT, false));
        let claimed = (2u128..).take_while(|number| table.claim(READER, number.to_be_bytes(), false));
        assert_eq!(claimed.count(), 2 * DELEGATIONS_MAX);
    }

    #[test]
    fn renewals_extend_a_recall_but_not_for_ever() {
        let mut table = delegated();
        while table.advance(RECALL_TIMEOUT / 2).is_empty() {
            table.extend_recalls(WRITER);
        }
        assert!((FLUSH_TIMEOUT..=FLUSH_TIMEOUT + RECALL_TIMEOUT).contains(&table.now));
        table.remove_client(WRITER);
        assert!(!table.recall(READER, ROOT, Effect::Changes));
    }
}
