//! Resolution of concurrent writes to the same range in dual-primary mode.
//!
//! Two overlapping writes from different nodes must be applied in the same order on both disks. The handshake
//! makes one node the resolver. The resolver orders its own unacknowledged write after any write that arrives
//! from the peer, so it writes only the parts of the peer's write that its own does not cover. The other node
//! delays the peer's write until its own is acknowledged, and then writes it on top. The resolver waits only
//! for its disk, so there is no deadlock.
//!
//! Upstream's resolver instead drops the write and replies `P_SUPERSEDED` (its own write covers it) or
//! `P_RETRY_WRITE`. It never confirms an epoch that contains such a write, and its peer disconnects ("BAD!
//! BarrierAck") when a later epoch is confirmed first. Lockstep therefore sends a plain acknowledgement,
//! which every peer understands, but accepts both replies: a superseded write is complete if the covering
//! write has arrived, and any other is retried.
//!
//! Upstream: `handle_write_conflicts`, `wait_for_and_update_peer_seq`, `restart_conflicting_writes`
//! (drbd_receiver.c).

use drbd_format::wire::BlockAck;
use units::SectorRange;

use crate::device::{Device, IoState, LockOwner};
use crate::event::{Action, Tag};
use crate::resource::Resource;

/// Whether sequence number `a` is later than `b`, allowing for wrap-around (`seq_greater`).
fn seq_greater(a: u32, b: u32) -> bool {
    a.wrapping_sub(b) as i32 > 0
}

/// Returns the parts of `range` that none of `others` covers.
pub(crate) fn subtract_ranges(range: SectorRange, others: &[SectorRange]) -> Vec<SectorRange> {
    let mut left = vec![range];
    for other in others {
        left = left
            .into_iter()
            .flat_map(|piece| {
                let before = (piece.start, piece.end().min(other.start));
                let after = (piece.start.max(other.end()), piece.end());
                [before, after]
            })
            .filter(|(start, end)| start < end)
            .map(|(start, end)| SectorRange::new(start, end - start))
            .collect();
    }
    left
}

impl Device {
    /// Returns the ranges of local writes that the peer has not acknowledged yet.
    pub(crate) fn unacked_ranges(&self) -> Vec<SectorRange> {
        let unanswered = self
            .fragments
            .values()
            .filter(|fragment| fragment.started && fragment.remote == IoState::Pending);
        unanswered.flat_map(|fragment| subtract_ranges(fragment.range, &fragment.acked)).collect()
    }

    fn has_conflict(&self, tag: Tag) -> bool {
        let Some(range) = self.peer_writes.get(&tag).map(|write| write.range) else { return false };
        self.unacked_ranges().iter().any(|ours| ours.overlaps(range))
    }

    fn update_peer_seq(&mut self, sequence: u32) {
        if seq_greater(sequence, self.peer_sequence) {
            self.peer_sequence = sequence;
        }
    }
}

impl Resource {
    /// Admits a peer write. The resolver first waits for all acknowledgements that the peer sent before the
    /// write, because it must know whether the peer's write or its own came first.
    pub(crate) fn sequence_peer_write(&mut self, volume: u16, tag: Tag) {
        let must_sequence = self.link.resolves_conflicts && self.link.two_primaries();
        let now = self.turn.now;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(sequence) = device.peer_writes.get(&tag).map(|write| write.sequence) else { return };
        if must_sequence {
            if device.early_writes.is_empty() {
                device.early_since = now;
            }
            device.early_writes.push_back(tag);
            return self.admit_early_writes(volume);
        }
        device.update_peer_seq(sequence);
        self.admit_peer_write(volume, tag);
    }

    /// Records the sequence number of a processed acknowledgement, and admits the peer writes that waited for
    /// it.
    pub(crate) fn ack_sequence_received(&mut self, volume: u16, sequence: u32) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        device.update_peer_seq(sequence);
        self.admit_early_writes(volume);
    }

    fn admit_early_writes(&mut self, volume: u16) {
        while let Some(device) = self.devices.get_mut(&volume) {
            let Some(&tag) = device.early_writes.front() else { return };
            let sequence = device.peer_writes.get(&tag).map_or(0, |write| write.sequence);
            if seq_greater(sequence.wrapping_sub(1), device.peer_sequence) {
                return;
            }
            device.update_peer_seq(sequence);
            device.early_writes.pop_front();
            device.early_since = self.turn.now;
            self.admit_peer_write(volume, tag);
        }
    }

    /// Drops the peer writes that have not reached the disk when the connection is lost.
    ///
    /// The peer got no acknowledgement and marks them out of sync. Written later, they could overwrite newer
    /// application writes. Writes from a diskless peer, and writes that were acknowledged on receipt
    /// (protocol B), still proceed.
    pub(crate) fn drop_unwritten_peer_writes(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let early = std::mem::take(&mut device.early_writes);
        let conflicting = std::mem::take(&mut device.conflicting_writes);
        let unwritten: Vec<Tag> = device
            .peer_writes
            .iter()
            .filter(|(_, write)| {
                !write.is_peer_diskless && !write.is_receive_acked && !write.written && write.steps_left == 0
            })
            .map(|(&tag, _)| tag)
            .collect();
        let (waiting, mut admitted) = device
            .locks
            .withdraw(|owner| matches!(owner, LockOwner::PeerWrite(tag) if unwritten.contains(tag)));
        for tag in unwritten {
            let Some(write) = device.peer_writes.remove(&tag) else { continue };
            if let Some(payload) = write.payload {
                self.turn.out.push(Action::Release { payload });
            }
            // A write that waits neither for its sequence number nor for its range holds the lock, even if it
            // was granted only just now.
            let waits = early.contains(&tag) || waiting.contains(&LockOwner::PeerWrite(tag));
            if !waits {
                admitted.extend(device.locks.unlock(write.range));
            }
        }
        // The remaining writes waited for acknowledgements that can no longer arrive.
        for tag in conflicting {
            self.start_peer_write(volume, tag);
        }
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
        for tag in early {
            self.admit_peer_write(volume, tag);
        }
    }

    /// Continues a peer write that has acquired its range lock. If this node is not the resolver, the write
    /// first waits until all overlapping local writes are acknowledged.
    pub(crate) fn peer_write_locked(&mut self, volume: u16, tag: Tag) {
        let resolves = self.link.resolves_conflicts;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if !resolves && device.has_conflict(tag) {
            device.conflicting_writes.push(tag);
            return;
        }
        self.start_peer_write(volume, tag);
    }

    /// Starts the peer writes that no longer overlap an unacknowledged local write.
    pub(crate) fn resume_conflicting_writes(&mut self, volume: u16) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.conflicting_writes.is_empty() {
            return;
        }
        let waiting = std::mem::take(&mut device.conflicting_writes);
        let (still, ready) = waiting.into_iter().partition(|&tag| device.has_conflict(tag));
        device.conflicting_writes = still;
        let ready: Vec<Tag> = ready;
        for tag in ready {
            self.start_peer_write(volume, tag);
        }
    }

    /// Handles `P_SUPERSEDED` (`may_be_covered`) or `P_RETRY_WRITE`: the peer rejected a write that overlaps
    /// one of its own.
    ///
    /// `P_SUPERSEDED` is trusted only if the covering peer write is pending here. Upstream also sends it for
    /// a write that was issued after the peer's write had been applied, and that write would then be missing
    /// on the peer.
    pub(crate) fn fragment_rejected(&mut self, volume: u16, ack: BlockAck, may_be_covered: bool) {
        let tag = Tag(ack.block_id);
        let Self { devices, link, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(fragment) =
            device.fragments.get_mut(&tag).filter(|fragment| fragment.remote == IoState::Pending)
        else {
            return self.protocol_error("Superseded or RetryWrite for a write that is not pending");
        };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if !fragment.record_ack(range) {
            return self.protocol_error("an acknowledgement does not match the range of its write");
        }
        let covers = |theirs: SectorRange| theirs.start <= range.start && range.end() <= theirs.end();
        let covered = may_be_covered && device.peer_writes.values().any(|write| covers(write.range));
        fragment.needs_restart |= !covered;
        if let Some(epoch) = fragment.epoch {
            link.transfer_log.record_rejection(epoch);
        }
        self.finish_fragment_if_done(volume, tag);
    }

    /// Resubmits a rejected write to both disks, after the peer write that it conflicted with. The fragment
    /// keeps the resync gate. The extents of the first attempt stay with that attempt's epoch.
    pub(crate) fn restart_fragment(&mut self, volume: u16, tag: Tag) {
        let Some(fragment) = self.devices.get_mut(&volume).and_then(|d| d.fragments.get_mut(&tag)) else {
            return;
        };
        fragment.needs_restart = false;
        fragment.started = false;
        fragment.acks_left = 0;
        fragment.acked.clear();
        fragment.has_neg_ack = false;
        fragment.local = IoState::None;
        fragment.remote = IoState::None;
        fragment.epoch = None;
        fragment.extents = Vec::new();
        self.gate_acquired(volume, tag);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn r(start: u64, end: u64) -> SectorRange {
        SectorRange::new(start, end - start)
    }

    #[test]
    fn subtracting_ranges_leaves_the_uncovered_parts() {
        assert_eq!(subtract_ranges(r(8, 16), &[]), vec![r(8, 16)]);
        assert_eq!(subtract_ranges(r(8, 16), &[r(0, 8), r(16, 20)]), vec![r(8, 16)]);
        assert_eq!(subtract_ranges(r(8, 16), &[r(10, 12)]), vec![r(8, 10), r(12, 16)]);
        assert_eq!(subtract_ranges(r(8, 16), &[r(0, 9), r(12, 13), r(15, 90)]), vec![r(9, 12), r(13, 15)]);
        assert_eq!(subtract_ranges(r(8, 16), &[r(8, 16)]), vec![]);
        assert_eq!(subtract_ranges(r(8, 16), &[r(0, 10), r(9, 30)]), vec![]);
    }

    #[test]
    fn sequence_numbers_wrap_around() {
        assert!(seq_greater(1, u32::MAX));
        assert!(!seq_greater(u32::MAX, 1));
        assert!(!seq_greater(7, 7));
    }
}
