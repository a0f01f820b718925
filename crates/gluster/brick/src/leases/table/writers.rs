//! The write delegations of the lease table.
//!
//! *Invariant:* a writer is the only holder of its inode. It stays the holder for as long as its connection lives,
//! and then until its mount connects again or the grace period ends.

use std::collections::BTreeSet;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::lease::RECALL_TIMEOUT;
use gluster_format::write_delegation::{DELEGATIONS_MAX, GRACE_MIN, RESTART_GRACE};
use uuid::Uuid;

use super::recalls::PendingRecall;
use super::{Holder, LeaseTable};
use crate::client::ClientId;
use crate::incoming::ParkedCall;

/// How long readers wait for a responsive writer beyond its ping timeout. It may be waiting for another brick to time
/// out, and then to return.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);

/// How long no delegation is granted after [`LeaseTable::recall_writers`].
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// No delegation is granted on request while the brick has this many.
const WRITERS_MAX: usize = 4096;

/// The key under which calls wait for the mounts of a restarted brick.
pub const RECOVERY: Gfid = [0; 16];

#[derive(Debug)]
pub(super) struct Writer {
    client: ClientId,
    mount: u64,
    /// Readers no longer wait for the writer.
    is_stalled: bool,
    /// Set when the connection has closed.
    grace_ends_at: Option<Duration>,
}

impl Writer {
    const fn new(client: ClientId, mount: u64) -> Self {
        Self { client, mount, is_stalled: false, grace_ends_at: None }
    }
}

impl LeaseTable {
    pub fn writer(&self, gfid: &Gfid) -> Option<ClientId> {
        self.writers.get(gfid).map(|writer| writer.client)
    }

    /// The writer for which readers of the inode must wait.
    pub(super) fn awaited_writer(&self, gfid: &Gfid) -> Option<ClientId> {
        self.writers.get(gfid).filter(|writer| !writer.is_stalled).map(|writer| writer.client)
    }

    pub fn has_writers(&self) -> bool {
        !self.writers.is_empty()
    }

    pub fn has_connected_writer(&self, gfid: &Gfid) -> bool {
        self.writers.get(gfid).is_some_and(|writer| writer.grace_ends_at.is_none())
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
        let is_granted = holder.client == client
            && holder.is_delegate
            && !holder.is_recalled
            && self.now >= self.writers_refused_until
            && self.writers.len() < WRITERS_MAX;
        self.writers.extend(is_granted.then(|| (gfid, Writer::new(client, *mount))));
        self.check_inode(&gfid);
        is_granted.then_some(*mount)
    }

    /// Restores a delegation for a mount that reclaims it. It counts as recalled.
    fn install(&mut self, writer: Writer, gfid: Gfid) {
        let client = writer.client;
        self.writers.insert(gfid, writer);
        self.holders
            .insert(gfid, vec![Holder { is_delegate: true, is_recalled: true, ..Holder::new(client) }]);
        self.recalls.insert((client, gfid), PendingRecall::new(self.now));
        let usage = self.usage.entry(client).or_default();
        usage.leases += 1;
        usage.contact.note_call(self.now);
        self.check_inode(&gfid);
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
            // A writer that has just resumed still needs time to return the lease.
            self.recalls.entry((client, *gfid)).and_modify(|recall| *recall = PendingRecall::new(self.now));
            self.check_inode(gfid);
        }
    }

    /// Recalls all write delegations, and grants none for a moment. Returns an inode whose writer is still awaited.
    pub fn recall_writers(&mut self) -> Option<Gfid> {
        self.writers_refused_until = self.now + REFUSAL_PAUSE;
        let written = self.written();
        written.iter().for_each(|gfid| self.recall_from_all(*gfid));
        written.into_iter().find(|gfid| self.awaited_writer(gfid).is_some())
    }

    pub fn written(&self) -> Vec<Gfid> {
        self.writers.keys().copied().collect()
    }

    pub fn recall_writer(&mut self, gfid: Gfid) {
        if self.writers.contains_key(&gfid) {
            self.recall_from_all(gfid);
        }
    }

    /// Ends all write delegations of the inode's writer, if it has stalled, and has it disconnected. Its buffered changes
    /// fail. Returns the calls to retry, or `None` if there is no such writer.
    pub fn evict_stalled_writer(&mut self, gfid: &Gfid) -> Option<Vec<ParkedCall>> {
        let client = self.writers.get(gfid).filter(|writer| writer.is_stalled)?.client;
        if self.has_connected_writer(gfid) {
            // Its leases end with the connection, after its last call.
            self.writers.retain(|_, writer| writer.client != client);
            self.evicted.push(client);
            return Some(Vec::new());
        }
        Some(self.end_writers(|writer| writer.client == client))
    }

    pub fn take_evicted(&mut self) -> Vec<ClientId> {
        std::mem::take(&mut self.evicted)
    }

    /// Starts the grace period of a disconnected client's write delegations.
    pub(super) fn begin_grace(&mut self, client: ClientId) {
        let ends_at = self.contact(client).deadline().max(self.now + GRACE_MIN);
        for (gfid, writer) in self.writers.iter_mut().filter(|(_, writer)| writer.client == client) {
            writer.grace_ends_at.get_or_insert(ends_at);
            self.recalls.remove(&(client, *gfid));
            self.holders
                .insert(*gfid, vec![Holder { is_delegate: true, is_recalled: true, ..Holder::new(client) }]);
        }
        if cfg!(debug_assertions) {
            self.writers
                .iter()
                .filter(|(_, it)| it.client == client)
                .for_each(|(gfid, _)| self.check_inode(gfid));
        }
    }

    /// Ends the waits for writers that have not flushed or returned in time, and returns the calls to retry.
    pub fn expire_writers(&mut self) -> Vec<ParkedCall> {
        if self.is_recovering() && self.now > RESTART_GRACE {
            self.awaited.clear();
            return self.unpark(&RECOVERY);
        }
        let now = self.now;
        let mut parked = self.end_writers(|writer| writer.grace_ends_at.is_some_and(|end| now > end));
        let late =
            self.writers.iter().filter(|(gfid, writer)| !writer.is_stalled && self.is_late(gfid, writer));
        for gfid in late.map(|(gfid, _)| *gfid).collect::<Vec<Gfid>>() {
            let writer = self.writers.get_mut(&gfid).expect("the writer was just found");
            writer.is_stalled = true;
            tracing::warn!(
                "client {} has not flushed its buffered changes of gfid {}; other clients' changes wait until it \
                 resumes or disconnects. To discard them, run `gluster volume clear-locks VOLUME PATH kind granted inode`",
                writer.client.0,
                Uuid::from_bytes(gfid)
            );
            parked.extend(self.unpark(&gfid));
        }
        parked
    }

    fn is_late(&self, gfid: &Gfid, writer: &Writer) -> bool {
        let contact = self.contact(writer.client);
        self.recalls.get(&(writer.client, *gfid)).is_some_and(|recall| {
            let earliest = recall.since() + RECALL_TIMEOUT;
            self.now > contact.deadline().clamp(earliest, earliest + contact.timeout() + FLUSH_TIMEOUT)
        })
    }

    fn end_writers(&mut self, is_ended: impl Fn(&Writer) -> bool) -> Vec<ParkedCall> {
        let ended: Vec<(Gfid, ClientId)> =
            self.writers.iter().filter(|(_, it)| is_ended(it)).map(|(gfid, it)| (*gfid, it.client)).collect();
        ended.into_iter().flat_map(|(gfid, client)| self.return_lease(client, gfid)).collect()
    }

    /// The connection of the mount that is still being served, and has write delegations.
    pub fn writing_client(&self, mount: u64) -> Option<ClientId> {
        self.writers
            .values()
            .find(|writer| writer.mount == mount && writer.grace_ends_at.is_none())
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
        earlier.retain(|(_, writer)| writer.grace_ends_at.is_some());
        let may_reclaim = self.awaited.remove(&mount) || !earlier.is_empty();
        for (gfid, writer) in earlier {
            if wanted.contains(&gfid) {
                self.install(Writer::new(client, mount), gfid);
                reclaimed.push(gfid);
            } else {
                parked.extend(self.return_lease(writer.client, gfid));
            }
        }
        for gfid in wanted.iter().filter(|_| may_reclaim).take(DELEGATIONS_MAX) {
            if !self.holders.contains_key(gfid) && is_unlocked(gfid) {
                self.install(Writer::new(client, mount), *gfid);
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
    use gluster_format::fop::Effect;
    use gluster_format::{ROOT, ping_timeout};

    use super::*;
    use crate::TICK;

    const TIMEOUT: Duration = ping_timeout::DEFAULT.saturating_add(ping_timeout::RESUME_MARGIN);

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

    fn tick(table: &mut LeaseTable) {
        table.advance(TICK);
        table.expire_recalls();
        table.expire_writers();
    }

    fn time_at_which_it_proceeds(table: &mut LeaseTable, effect: Effect) -> Duration {
        while table.recall(READER, ROOT, effect) {
            tick(table);
        }
        table.now
    }

    #[test]
    fn a_disconnected_writer_is_awaited_for_its_ping_timeout_and_can_always_reconnect() {
        for (silence, end) in [(Duration::ZERO, TIMEOUT), (TIMEOUT, TIMEOUT + GRACE_MIN)] {
            let mut table = delegated();
            table.advance(silence);
            table.remove_client(WRITER);
            assert_eq!(time_at_which_it_proceeds(&mut table, Effect::Changes), end + TICK);
        }
    }

    #[test]
    fn a_frozen_writer_keeps_changes_waiting_until_it_is_evicted() {
        let mut table = delegated();
        assert!(table.evict_stalled_writer(&ROOT).is_none());
        assert_eq!(time_at_which_it_proceeds(&mut table, Effect::Reads), TIMEOUT + TICK);
        (0..4000).for_each(|_| tick(&mut table));
        assert!(table.recall(READER, ROOT, Effect::Changes) && !table.grant(READER, ROOT, true).is_leased);
        assert_eq!(table.take_evicted(), []);
        assert!(table.evict_stalled_writer(&ROOT).is_some());
        assert_eq!(table.take_evicted(), [WRITER]);
        table.remove_client(WRITER);
        assert!(!table.recall(READER, ROOT, Effect::Changes));
        assert_eq!(table.attach_mount(SUCCESSOR, 7, &[ROOT], |_| true).0.len(), 0);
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
            [(7, RESTART_GRACE, 1, false), (7, GRACE_MIN, 0, false), (8, RESTART_GRACE, 0, true)]
        {
            let mut table = LeaseTable::default();
            table.await_mounts([7].into());
            assert!(!table.grant(READER, ROOT, true).is_leased);
            table.advance(delay);
            table.expire_writers();
            assert_eq!(table.attach_mount(SUCCESSOR, mount, &[ROOT], |_| true).0.len(), reclaimed);
            assert_eq!(table.is_recovering(), waits);
        }
    }

    #[test]
    fn renewals_keep_readers_waiting_but_not_for_ever() {
        let mut table = delegated();
        while table.recall(READER, ROOT, Effect::Reads) {
            table.note_renewal(WRITER);
            tick(&mut table);
        }
        assert_eq!(table.now, RECALL_TIMEOUT + TIMEOUT + FLUSH_TIMEOUT + TICK);
    }

    #[test]
    fn no_delegation_is_granted_right_after_all_were_recalled() {
        let mut table = LeaseTable::default();
        table.attach_mount(WRITER, 7, &[], |_| true);
        table.grant(WRITER, ROOT, true);
        assert_eq!((table.recall_writers(), table.delegate_writes(WRITER, ROOT)), (None, None));
        table.advance(REFUSAL_PAUSE);
        assert_eq!((table.delegate_writes(WRITER, ROOT), table.recall_writers()), (Some(7), Some(ROOT)));
        assert!(!table.is_held(WRITER, &ROOT));
    }
}
