//! The write delegations of the lease table.
//!
//! *Invariant:* a writer is the only holder of its inode. It stays the holder after a disconnect, until its mount
//! connects again or the grace period ends.

use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::write_delegation::GRACE;

use super::{Holder, LeaseTable, ParkedCall};
use crate::ClientId;

/// How long a responsive writer may take to return a recalled lease. It may be waiting for another brick to time out.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);

const WRITERS_MAX: usize = 4096;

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
    pub(super) fn writer(&self, gfid: &Gfid) -> Option<ClientId> {
        self.writers.get(gfid).map(|writer| writer.client)
    }

    pub fn has_other_writers(&self, client: ClientId) -> bool {
        self.writers.values().any(|writer| writer.client != client)
    }

    /// The files for which other clients may have buffered changes, sorted.
    pub fn written_by_others(&self, client: ClientId) -> Vec<Gfid> {
        self.writers.iter().filter(|(_, writer)| writer.client != client).map(|(gfid, _)| *gfid).collect()
    }

    /// Turns a delegation into a write delegation, if the client is a mount and the only holder.
    pub fn delegate_writes(&mut self, client: ClientId, gfid: Gfid) -> bool {
        let (Some([holder]), Some(mount)) =
            (self.holders.get(&gfid).map(Vec::as_slice), self.mounts.get(&client))
        else {
            return false;
        };
        let is_granted: bool = holder.client == client
            && holder.is_delegate
            && !holder.is_recalled
            && self.writers.len() < WRITERS_MAX;
        self.writers.extend(is_granted.then(|| (gfid, Writer::new(client, *mount))));
        is_granted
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
        let is_over = |writer: &Writer| writer.disconnected_at.is_some_and(|at| self.now > at + GRACE);
        let ended: Vec<(Gfid, ClientId)> =
            self.writers.iter().filter(|(_, it)| is_over(it)).map(|(gfid, it)| (*gfid, it.client)).collect();
        ended.into_iter().flat_map(|(gfid, client)| self.return_lease(client, gfid)).collect()
    }

    /// Whether a connection of the mount is still being served, and has write delegations.
    pub fn is_writing(&self, mount: u64) -> bool {
        self.writers.values().any(|writer| writer.mount == mount && writer.disconnected_at.is_none())
    }

    /// Makes `client` the connection of `mount`. It gets the `wanted` write delegations of closed connections as
    /// recalled leases, and all others end. Returns the former, and the calls that waited for the latter.
    pub fn attach_mount(
        &mut self,
        client: ClientId,
        mount: u64,
        wanted: &[Gfid],
    ) -> (Vec<Gfid>, Vec<ParkedCall>) {
        self.mounts.retain(|_, other| *other != mount);
        self.mounts.insert(client, mount);
        let (mut reclaimed, mut parked): (Vec<Gfid>, Vec<ParkedCall>) = Default::default();
        let earlier: Vec<(Gfid, Writer)> = self.writers.extract_if(.., |_, it| it.mount == mount).collect();
        for (gfid, writer) in earlier.into_iter().filter(|(_, writer)| writer.disconnected_at.is_some()) {
            if wanted.contains(&gfid) {
                self.writers.insert(gfid, Writer::new(client, mount));
                self.holders.insert(gfid, vec![Holder { client, is_delegate: true, is_recalled: true }]);
                self.recalls.insert((client, gfid), self.now);
                self.usage.entry(client).or_default().leases += 1;
                reclaimed.push(gfid);
            } else {
                parked.extend(self.return_lease(writer.client, gfid));
            }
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
        table.attach_mount(WRITER, 7, &[]);
        table.grant(WRITER, ROOT, true);
        assert!(table.delegate_writes(WRITER, ROOT));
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
            assert_eq!(table.attach_mount(SUCCESSOR, mount, &[ROOT][..wanted]).0.len(), reclaimed);
            assert_eq!(table.recall(READER, ROOT, Effect::Reads), waits);
        }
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
