//! [`PeerWrites`] and [`PeerReads`]: the requests that one device has received from the peer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use units::SectorRange;

use crate::event::{IoFault, Payload, Tag};
use crate::metadata::activity_log::Extents;
use crate::request::fragment::WriteKind;
use crate::step::Step;
use crate::time::Instant;

/// Whether sequence number `a` is later than `b`, allowing for wrap-around (`seq_greater`).
fn seq_greater(a: u32, b: u32) -> bool {
    a.wrapping_sub(b) as i32 > 0
}

/// A write, discard or zeroing request, as received from the peer.
#[derive(Clone, Copy, Debug)]
pub struct PeerWrite {
    pub range: SectorRange,
    pub kind: WriteKind,
    /// The peer's request identifier, echoed in the acknowledgement.
    pub block_id: u64,
    pub payload: Option<Payload>,
    /// The peer expects a `P_WRITE_ACK` (protocol C).
    pub needs_write_ack: bool,
    /// The write was acknowledged on receipt (protocol B), so the peer relies on it.
    pub is_receive_acked: bool,
    /// The disk must be flushed before this write.
    pub flush_first: bool,
    /// The local number of the peer's epoch that contains this write.
    pub epoch: u64,
    /// The peer was diskless when the write arrived. Only the local disk gets the data, so the write goes
    /// through the activity log.
    pub is_peer_diskless: bool,
    /// The sequence number from the peer's packet.
    pub sequence: u32,
}

/// A peer write with its progress on the local disk.
#[derive(Debug)]
pub struct PeerWriteProgress {
    pub write: PeerWrite,
    /// The activity log extents that the write references. Empty unless the peer is diskless.
    pub extents: Extents,
    /// At least one local disk operation for this write from the peer has failed.
    pub failed: bool,
    /// The data of this write from the peer was submitted to the disk, not only the flush that precedes it.
    pub written: bool,
    /// The number of local disk operations that are still in flight for this write from the peer.
    steps_left: u32,
}

/// What follows the completion of one of a peer write's disk operations.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NextStep {
    /// Other disk operations of the peer write are still in flight.
    Wait,
    /// The flush that precedes the peer write is done, and the write itself can start.
    Write,
    /// The peer write has succeeded or failed, and can be finished.
    Finish,
}

/// The peer writes that a lost connection leaves behind.
#[derive(Debug)]
pub struct OrphanedWrites {
    /// The writes that were removed, because they had not reached the disk and the peer does not rely on them.
    pub dropped: Vec<(Tag, PeerWrite)>,
    /// The peer's writes that were waiting for acknowledgements with lower sequence numbers when the
    /// connection was lost, including the writes that were dropped.
    pub early: VecDeque<Tag>,
    /// The writes that waited for the acknowledgement of a local write, including dropped ones.
    pub conflicting: Vec<Tag>,
}

/// The peer's writes that have not finished on this device.
///
/// Invariant: writes that are queued for their sequence number are admitted in the order of arrival, each
/// only after every acknowledgement with a lower sequence number has been processed.
#[derive(Debug, Default)]
pub struct PeerWrites {
    writes: BTreeMap<Tag, PeerWriteProgress>,
    /// Writes that wait for acknowledgements with earlier sequence numbers.
    early: VecDeque<Tag>,
    /// When the oldest peer write that waits for earlier acknowledgements started to wait.
    early_since: Instant,
    /// The highest sequence number received from the peer (`peer_seq`).
    peer_sequence: u32,
    /// Writes that wait until an overlapping local write is acknowledged.
    conflicting: Vec<Tag>,
}

impl PeerWrites {
    pub fn insert(&mut self, tag: Tag, write: PeerWrite) {
        let extents = Extents::default();
        self.writes
            .insert(tag, PeerWriteProgress { write, extents, failed: false, written: false, steps_left: 0 });
    }

    pub fn get(&self, tag: Tag) -> Option<PeerWrite> {
        self.writes.get(&tag).map(|progress| progress.write)
    }

    pub fn remove(&mut self, tag: Tag) -> Option<PeerWriteProgress> {
        self.writes.remove(&tag)
    }

    pub fn count(&self) -> usize {
        self.writes.len()
    }

    /// Returns the total payload size in bytes of the peer's writes that have not finished.
    pub fn buffer_bytes(&self) -> u64 {
        self.writes.values().filter(|p| p.write.payload.is_some()).map(|p| p.write.range.bytes()).sum()
    }

    /// Whether a single unfinished write from the peer covers all of `range`.
    pub fn covers(&self, range: SectorRange) -> bool {
        self.writes.values().any(|p| p.write.range.start <= range.start && range.end() <= p.write.range.end())
    }

    /// Records and returns the activity log extents that the peer's write `tag` touches. The caller must
    /// acquire them in the activity log.
    pub fn claim_extents(&mut self, tag: Tag) -> Option<Extents> {
        let progress = self.writes.get_mut(&tag)?;
        progress.extents = Extents::of(progress.write.range);
        Some(progress.extents)
    }

    /// Drops all extent references, because the disk and its activity log are gone.
    pub fn clear_extents(&mut self) {
        self.writes.values_mut().for_each(|progress| progress.extents = Extents::default());
    }

    /// Marks the peer's write `tag` as failed before it has reached the local disk.
    pub fn fail(&mut self, tag: Tag) {
        if let Some(progress) = self.writes.get_mut(&tag) {
            progress.failed = true;
        }
    }

    /// Returns true, only once, if the write needs a flush first. The caller then submits that flush.
    pub fn start_preflush(&mut self, tag: Tag) -> bool {
        let Some(progress) = self.writes.get_mut(&tag) else { return false };
        let is_due = std::mem::take(&mut progress.write.flush_first);
        if is_due {
            progress.steps_left = 1;
        }
        is_due
    }

    /// Records that a peer write's data was submitted as `steps` disk operations, and returns whether it is
    /// finished or must wait for them.
    pub fn submitted(&mut self, tag: Tag, steps: u32) -> NextStep {
        let Some(progress) = self.writes.get_mut(&tag) else { return NextStep::Wait };
        progress.written = true;
        progress.steps_left += steps;
        if progress.steps_left == 0 { NextStep::Finish } else { NextStep::Wait }
    }

    /// Records the completion of one of a write's disk operations.
    pub fn step_done(&mut self, tag: Tag, outcome: Result<(), IoFault>) -> NextStep {
        let Some(progress) = self.writes.get_mut(&tag) else { return NextStep::Wait };
        progress.steps_left -= 1;
        progress.failed |= outcome.is_err();
        match progress.steps_left {
            0 if progress.written || progress.failed => NextStep::Finish,
            0 => NextStep::Write,
            _ => NextStep::Wait,
        }
    }

    /// Restarts the peer's sequence numbers for a new connection.
    pub fn reset_sequence(&mut self) {
        self.peer_sequence = 0;
    }

    /// Records that the packet with this sequence number has been processed.
    pub fn update_peer_seq(&mut self, sequence: u32) {
        if seq_greater(sequence, self.peer_sequence) {
            self.peer_sequence = sequence;
        }
    }

    /// Queues a peer write until all acknowledgements with lower sequence numbers have been processed.
    pub fn await_sequence(&mut self, tag: Tag, now: Instant) {
        if self.early.is_empty() {
            self.early_since = now;
        }
        self.early.push_back(tag);
    }

    /// Takes the oldest of the peer's writes that wait for their turn by sequence number, if all packets with
    /// lower numbers have been processed.
    pub fn next_in_sequence(&mut self, now: Instant) -> Option<Tag> {
        let sequence = self.get(*self.early.front()?).map_or(0, |write| write.sequence);
        if seq_greater(sequence.wrapping_sub(1), self.peer_sequence) {
            return None;
        }
        self.update_peer_seq(sequence);
        self.early_since = now;
        self.early.pop_front()
    }

    /// Returns since when a write has been waiting for a missing acknowledgement.
    pub fn awaits_sequence_since(&self) -> Option<Instant> {
        (!self.early.is_empty()).then_some(self.early_since)
    }

    /// Whether the peer's write `tag` overlaps any range in `unacked`, the local writes that the peer has not
    /// acknowledged.
    pub fn conflicts(&self, tag: Tag, unacked: &[SectorRange]) -> bool {
        self.get(tag).is_some_and(|write| unacked.iter().any(|local| local.overlaps(write.range)))
    }

    /// Holds a peer write back until it no longer overlaps an unacknowledged local write.
    pub fn await_conflict(&mut self, tag: Tag) {
        self.conflicting.push(tag);
    }

    /// Takes the peer's writes that were waiting because of a write conflict, and that no longer overlap an
    /// unacknowledged local write. `unacked` lists those local writes, and is called only if a write is
    /// waiting.
    pub fn take_resolved(&mut self, unacked: impl FnOnce() -> Vec<SectorRange>) -> Vec<Tag> {
        if self.conflicting.is_empty() {
            return Vec::new();
        }
        let unacked = unacked();
        let (waiting, resolved): (Vec<Tag>, Vec<Tag>) =
            self.conflicting.iter().partition(|&&tag| self.conflicts(tag, &unacked));
        self.conflicting = waiting;
        resolved
    }

    /// Removes the writes that must not be applied after the connection is lost, and empties both queues.
    ///
    /// Writes from a diskless peer, and writes that were acknowledged on receipt (protocol B), stay.
    pub fn connection_lost(&mut self) -> OrphanedWrites {
        let mut dropped: Vec<(Tag, PeerWrite)> = Vec::new();
        self.writes.retain(|&tag, p| {
            let stays =
                p.write.is_peer_diskless || p.write.is_receive_acked || p.written || p.steps_left != 0;
            if !stays {
                dropped.push((tag, p.write));
            }
            stays
        });
        OrphanedWrites {
            dropped,
            early: std::mem::take(&mut self.early),
            conflicting: std::mem::take(&mut self.conflicting),
        }
    }

    pub fn claimed_extents(&self) -> impl Iterator<Item = Extents> {
        self.writes.values().map(|progress| progress.extents)
    }

    /// Returns the number of disk operations that the writes wait for.
    pub fn steps_left(&self) -> usize {
        self.writes.values().map(|progress| progress.steps_left as usize).sum()
    }

    pub fn check_invariants(&self, step: Step) {
        if !step.affords(self.early.len() + self.conflicting.len()) {
            return;
        }
        assert!(self.early.iter().is_sorted(), "the peer's writes are not queued in the order of arrival");
        for tag in self.early.iter().chain(&self.conflicting) {
            assert!(
                self.writes.get(tag).is_some_and(|write| !write.written && write.steps_left == 0),
                "a queued write of the peer has started"
            );
        }
    }
}

/// The purpose of a read request from the peer. Resync and verify reads hold a range lock until the reply is
/// queued.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReadKind {
    /// An application read on the peer (`P_DATA_REQUEST`).
    Application,
    /// A plain resync request (`P_RS_DATA_REQUEST`).
    Resync,
    /// A resync request that accepts `P_RS_DEALLOCATED` for a range of zeroes (`P_RS_THIN_REQ`).
    Thin,
    /// A resync request with the digest of the target's copy (`P_CSUM_RS_REQUEST`).
    Checksum(Payload),
    /// An online verify request for the block's digest (`P_OV_REQUEST`).
    Verify,
}

impl ReadKind {
    pub fn is_resync(self) -> bool {
        !matches!(self, Self::Application | Self::Verify)
    }
}

/// A read request, as received from the peer.
#[derive(Clone, Copy, Debug)]
pub struct PeerRead {
    pub range: SectorRange,
    /// The peer's request identifier, echoed in the reply.
    pub block_id: u64,
    pub kind: ReadKind,
    /// Identifies the connection that delivered the request. No reply is sent on a later connection.
    pub incarnation: u64,
}

/// The peer's reads that this device has not answered.
///
/// Invariant: resync and verify reads start in the order of arrival, and none before `throttled_until`.
#[derive(Debug, Default)]
pub struct PeerReads {
    reads: BTreeMap<Tag, PeerRead>,
    /// The resync and verify reads that have not started, oldest first.
    throttled: VecDeque<Tag>,
    throttled_until: Instant,
    /// The peer's online verify reads that wait until overlapping application writes have finished.
    at_gate: BTreeSet<Tag>,
}

impl PeerReads {
    /// Registers a read request from the peer. A resync or verify read is also queued, so that it can be
    /// throttled.
    pub fn insert(&mut self, tag: Tag, read: PeerRead) {
        self.reads.insert(tag, read);
        if read.kind != ReadKind::Application {
            self.throttled.push_back(tag);
        }
    }

    pub fn get(&self, tag: Tag) -> Option<PeerRead> {
        self.reads.get(&tag).copied()
    }

    pub fn remove(&mut self, tag: Tag) -> Option<PeerRead> {
        self.at_gate.remove(&tag);
        self.reads.remove(&tag)
    }

    pub fn count(&self) -> usize {
        self.reads.len()
    }

    /// Returns the bytes of buffer memory that the peer's read requests occupy. Reads that are still queued
    /// for throttling have no buffer yet.
    pub fn buffer_bytes(&self) -> u64 {
        let queued: u64 =
            self.throttled.iter().filter_map(|&tag| self.get(tag)).map(|r| r.range.bytes()).sum();
        self.reads.values().map(|read| read.range.bytes()).sum::<u64>() - queued
    }

    /// Takes the peer's oldest queued resync or verify read, unless these are paused in favour of application
    /// I/O.
    pub fn next_throttled(&mut self, now: Instant) -> Option<Tag> {
        if now < self.throttled_until { None } else { self.throttled.pop_front() }
    }

    /// Pauses the queue of the peer's resync and verify reads in favour of application I/O.
    pub fn throttle_until(&mut self, until: Instant) {
        self.throttled_until = until;
    }

    /// Returns when the peer's next throttled resync or verify read may start, or `None` if none is queued.
    pub fn deadline(&self) -> Option<Instant> {
        (!self.throttled.is_empty()).then_some(self.throttled_until)
    }

    /// Removes and returns the queued reads of a lost connection.
    pub fn drop_throttled(&mut self, now: Instant) -> Vec<PeerRead> {
        self.throttled_until = now;
        std::mem::take(&mut self.throttled).into_iter().filter_map(|tag| self.remove(tag)).collect()
    }

    /// Records that a verify read waits at the resync gate.
    pub fn wait_at_gate(&mut self, tag: Tag) {
        self.at_gate.insert(tag);
    }

    /// Records that a read from the peer no longer waits at the resync gate, and returns that read.
    pub fn pass_gate(&mut self, tag: Tag) -> Option<PeerRead> {
        self.at_gate.remove(&tag);
        self.get(tag)
    }

    /// Removes the verify reads that wait at the resync gate, and returns their tags.
    pub fn drop_waiting_at_gate(&mut self) -> BTreeSet<Tag> {
        let waiting = std::mem::take(&mut self.at_gate);
        self.reads.retain(|tag, _| !waiting.contains(tag));
        waiting
    }

    /// Returns the number of reads that hold or wait for the resync gate.
    pub fn gate_entries(&self) -> usize {
        let is_verify = |read: &&PeerRead| read.kind == ReadKind::Verify;
        let queued = self.throttled.iter().filter_map(|tag| self.reads.get(tag)).filter(is_verify).count();
        self.reads.values().filter(is_verify).count() - queued
    }

    pub fn check_invariants(&self, step: Step) {
        if !step.affords(self.throttled.len() + self.at_gate.len()) {
            return;
        }
        assert!(self.throttled.iter().is_sorted(), "the peer's reads are not queued in the order of arrival");
        for &tag in self.throttled.iter().chain(&self.at_gate) {
            assert!(
                self.get(tag).is_some_and(|read| read.kind != ReadKind::Application),
                "a waiting read of the peer is gone, or is an application's"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_wrap_around() {
        assert!(seq_greater(1, u32::MAX));
        assert!(!seq_greater(u32::MAX, 1));
        assert!(!seq_greater(7, 7));
    }
}
