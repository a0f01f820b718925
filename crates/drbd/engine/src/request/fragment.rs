//! [`WriteFragment`]: the progress of an application write on both nodes.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::names::DiskState as D;
use units::SectorRange;

use crate::event::{Action, IoFault, IoRequestId, Slice, Tag};
use crate::metadata::activity_log::Extents;
use crate::state::State;
use crate::time::Instant;

/// The progress of a write on one of the two nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IoState {
    /// The write has not been submitted to the local disk, or not sent to the peer, whichever of the two this
    /// state tracks.
    None,
    /// The write was submitted to the local disk or sent to the peer, and has not completed there yet.
    Pending,
    /// With protocol A: the write waits in the send queue, and counts as replicated when the socket has
    /// accepted it.
    Queued,
    Done,
    /// The write failed, or the connection was lost.
    Failed,
}

impl IoState {
    /// Whether the write is still in progress: it waits for the disk, for the peer, or in the send queue.
    pub fn is_in_flight(self) -> bool {
        matches!(self, Self::Pending | Self::Queued)
    }
}

/// The kind of a request that modifies data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriteKind {
    /// Writes the request's payload.
    Write {
        /// Force unit access: the data must be durable before the write completes.
        fua: bool,
    },
    Discard,
    /// Fills the range with zeroes.
    Zeroes {
        /// The device may deallocate the range.
        may_unmap: bool,
    },
}

impl WriteKind {
    /// Returns the action that applies a write of this kind to the disk. A discard becomes a zeroing, because the
    /// range must read the same on both nodes; `may_unmap` tells whether the disk may deallocate it.
    pub fn disk_action(
        self,
        tag: Tag,
        volume: u16,
        range: SectorRange,
        data: Option<Slice>,
        may_unmap: bool,
    ) -> Action {
        match (self, data) {
            (Self::Write { fua }, Some(data)) => Action::Write { tag, volume, range, data, fua },
            (Self::Write { .. }, None) => panic!("the write of {range:?} has no data"),
            (Self::Zeroes { may_unmap: false }, _) => {
                Action::WriteZeroes { tag, volume, range, may_unmap: false }
            }
            (Self::Zeroes { may_unmap: true } | Self::Discard, _) => {
                Action::WriteZeroes { tag, volume, range, may_unmap }
            }
        }
    }
}

/// Whether `inner` is non-empty and lies within `outer`.
fn encloses(outer: SectorRange, inner: SectorRange) -> bool {
    let end = inner.start.checked_add(inner.count);
    inner.count != 0 && inner.start >= outer.start && end.is_some_and(|end| end <= outer.end())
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

/// A piece of an application write. Discards and zeroing requests are split at extent boundaries; other
/// writes have one fragment.
///
/// Invariant: each activity log reference is released exactly once. The fragment owns its references until it
/// is sent; from then on they belong to its epoch in the transfer log. The local disk's operation has references of
/// its own, because the peer may confirm the epoch first.
#[derive(Debug)]
pub struct WriteFragment {
    request: IoRequestId,
    range: SectorRange,
    kind: WriteKind,
    /// The activity log extents that the fragment references.
    extents: Extents,
    /// This piece of an application write holds its activity log extents and the lock on its sector range,
    /// and was submitted.
    started: bool,
    started_at: Instant,
    local: IoState,
    remote: IoState,
    /// The transfer log epoch (the writes between two barriers) in which this piece of a write was sent to
    /// the peer.
    epoch: Option<u32>,
    /// The fragment must be resubmitted once the local disk is done with it, for example after a conflict.
    needs_restart: bool,
    /// The fragment failed while I/O is suspended. It is completed or resubmitted when I/O resumes
    /// (`RQ_COMPLETION_SUSP`).
    frozen: bool,
    /// The number of this fragment's packets that the peer has not acknowledged.
    acks_left: u32,
    /// The sector ranges that the peer has acknowledged so far, if this piece of a write was sent in several
    /// packets.
    acked: Vec<SectorRange>,
    has_neg_ack: bool,
}

impl WriteFragment {
    pub fn new(request: IoRequestId, range: SectorRange, kind: WriteKind, now: Instant) -> Self {
        Self {
            request,
            range,
            kind,
            extents: Extents::default(),
            started: false,
            started_at: now,
            local: IoState::None,
            remote: IoState::None,
            epoch: None,
            needs_restart: false,
            frozen: false,
            acks_left: 0,
            acked: Vec::new(),
            has_neg_ack: false,
        }
    }

    pub fn request(&self) -> IoRequestId {
        self.request
    }

    pub fn range(&self) -> SectorRange {
        self.range
    }

    pub fn kind(&self) -> WriteKind {
        self.kind
    }

    /// Returns the transfer log epoch in which this piece of a write was sent to the peer, or `None` if it
    /// was not sent.
    pub fn epoch(&self) -> Option<u32> {
        self.epoch
    }

    /// Records and returns the activity log extents that this piece of a write touches. The caller must
    /// acquire them in the activity log.
    pub fn claim_extents(&mut self) -> Extents {
        self.extents = Extents::coarsest(self.range);
        self.extents
    }

    /// Returns the activity log extents to release when this piece of a write finishes. There are none once
    /// it was sent to the peer, because the transfer log then owns them.
    pub fn owned_extents(&self) -> Extents {
        if self.epoch.is_some() { Extents::default() } else { self.extents }
    }

    /// Returns the activity log extents to record in the transfer log with the packet that carries `piece` of
    /// this fragment. The last packet gets all extents, and the others none.
    pub fn extents_for_packet(&self, piece: SectorRange) -> Extents {
        if piece.end() == self.range.end() { self.extents } else { Extents::default() }
    }

    /// Returns the activity log extents that the local disk's operation references while it runs.
    pub fn extents_at_disk(&self) -> Extents {
        if self.local == IoState::Pending { self.extents } else { Extents::default() }
    }

    pub fn has_extents(&self) -> bool {
        !self.extents.is_empty()
    }

    /// Drops the extent references, because the disk and its activity log are gone.
    pub fn clear_extents(&mut self) {
        self.extents = Extents::default();
    }

    /// Marks this fragment of an application write as started, and returns whether it goes to the local disk.
    ///
    /// It goes there only if it holds activity log extents, which requires that a disk was attached when it
    /// passed the resync gate. An attached disk that misses this write must get it by resync.
    pub fn start(&mut self, now: Instant, has_usable_disk: bool) -> bool {
        self.started = true;
        self.started_at = now;
        let is_local = has_usable_disk && self.has_extents();
        if is_local {
            self.local = IoState::Pending;
        }
        is_local
    }

    /// Marks this piece of a write as being replicated to the peer. With protocol A, replication counts as
    /// done at once, unless the data socket is blocked.
    pub fn start_remote(&mut self, protocol: ReplicationProtocol, is_socket_blocked: bool) {
        self.remote = match protocol {
            ReplicationProtocol::A if is_socket_blocked => IoState::Queued,
            ReplicationProtocol::A => IoState::Done,
            _ => IoState::Pending,
        };
    }

    /// Records that one more packet of this piece of a write was sent to the peer, in the transfer log epoch
    /// `epoch`.
    pub fn packet_sent(&mut self, epoch: u32) {
        self.acks_left += 1;
        self.epoch = Some(epoch);
    }

    /// Marks this fragment's replication as done if it only waited for the send queue to drain (protocol A).
    /// Returns whether it did.
    pub fn send_queue_drained(&mut self) -> bool {
        let was_queued = self.remote == IoState::Queued;
        if was_queued {
            self.remote = IoState::Done;
        }
        was_queued
    }

    pub fn local_done(&mut self, outcome: Result<(), IoFault>) {
        self.local = if outcome.is_ok() { IoState::Done } else { IoState::Failed };
    }

    /// Records the peer's acknowledgement of `range`. Returns false if no such acknowledgement was expected.
    pub fn record_ack(&mut self, range: SectorRange, is_negative: bool) -> bool {
        self.has_neg_ack |= is_negative;
        // With protocol B, a NegAck for a failed disk write can follow the RecvAck of the same packet.
        if is_negative && self.acked.contains(&range) {
            return true;
        }
        let acked_sectors: u64 = self.acked.iter().map(|other| other.count).sum();
        let is_due = match self.acks_left {
            // The NegAck follows the RecvAck of the last packet.
            0 => true,
            1 => acked_sectors + range.count == self.range.count,
            _ => acked_sectors + range.count < self.range.count,
        };
        let is_new = self.acks_left == 0 || !self.acked.iter().any(|other| other.overlaps(range));
        if !(self.started && is_due && is_new && encloses(self.range, range)) {
            return false;
        }
        self.acks_left = self.acks_left.saturating_sub(1);
        if self.acks_left == 0 {
            self.remote = if self.has_neg_ack { IoState::Failed } else { IoState::Done };
        } else {
            self.acked.push(range);
        }
        true
    }

    /// Marks the fragment's replication as failed, because there is no connection. With `freeze`, the outcome
    /// of the fragment is decided only when I/O resumes.
    pub fn fail_remote(&mut self, freeze: bool) {
        self.remote = IoState::Failed;
        self.frozen = freeze;
    }

    /// Whether the fragment is in the send queue or waits for the peer's acknowledgement.
    pub fn is_in_flight_to_peer(&self) -> bool {
        self.remote.is_in_flight()
    }

    /// Returns when the fragment was sent, if it still waits for the peer's acknowledgement.
    pub fn awaits_ack_since(&self) -> Option<Instant> {
        (self.remote == IoState::Pending).then_some(self.started_at)
    }

    /// Returns when the fragment was submitted, if the local disk has not completed it.
    pub fn awaits_disk_since(&self) -> Option<Instant> {
        (self.local == IoState::Pending).then_some(self.started_at)
    }

    /// Returns the parts of the range for which the peer's acknowledgement is outstanding.
    pub fn unacked_ranges(&self) -> Vec<SectorRange> {
        let is_pending = self.started && self.remote == IoState::Pending;
        if is_pending { subtract_ranges(self.range, &self.acked) } else { Vec::new() }
    }

    /// Whether this piece of a write was submitted, and is no longer in flight on the local disk or to the
    /// peer.
    pub fn is_finished(&self) -> bool {
        self.started && !self.local.is_in_flight() && !self.remote.is_in_flight()
    }

    /// Whether an UpToDate disk has the data. Another disk does not count, because a resync will overwrite it.
    pub fn is_safe(&self, state: State) -> bool {
        (self.local == IoState::Done && state.disk == D::UpToDate)
            || (self.reached_peer() && state.pdsk == D::UpToDate)
    }

    /// Whether the fragment was replicated successfully, as far as the replication protocol requires.
    pub fn reached_peer(&self) -> bool {
        self.remote == IoState::Done
    }

    /// Holds back this write fragment's outcome until I/O resumes, unless it has reached an UpToDate disk.
    pub fn freeze_if_lost(&mut self, state: State) {
        self.frozen |= !self.is_safe(state);
    }

    /// Whether the fragment's outcome waits for I/O to resume.
    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Lets a fragment finish whose outcome was held back while I/O was suspended.
    pub fn thaw(&mut self) {
        self.frozen = false;
    }

    /// Schedules this piece of a write to be submitted again to the local disk and the peer, once the I/O
    /// that is in flight for it has finished.
    pub fn schedule_restart(&mut self) {
        self.needs_restart = true;
    }

    /// If this piece of a write was scheduled for resubmission, resets it so that it acquires its activity
    /// log extents and is submitted again. Returns whether it was reset. The extents of the first submission
    /// remain owned by the transfer log epoch in which that was sent.
    pub fn restart_if_scheduled(&mut self) -> bool {
        let restarts = self.needs_restart;
        if restarts {
            *self = Self {
                frozen: self.frozen,
                ..Self::new(self.request, self.range, self.kind, self.started_at)
            };
        }
        restarts
    }

    /// Returns the extents that the fragment itself references or waits for. One that is scheduled for a restart has
    /// released them.
    pub fn claimed_extents(&self) -> Extents {
        if self.needs_restart { Extents::default() } else { self.owned_extents() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn r(start: u64, end: u64) -> SectorRange {
        SectorRange::new(start, end - start)
    }

    #[test]
    fn a_packet_may_fail_after_its_receipt_while_another_is_unacknowledged() {
        let mut fragment =
            WriteFragment::new(IoRequestId(1), r(0, 96), WriteKind::Write { fua: false }, Instant(0));
        fragment.start(Instant(0), false);
        fragment.start_remote(ReplicationProtocol::B, false);
        fragment.packet_sent(1);
        fragment.packet_sent(1);
        assert!(fragment.record_ack(r(0, 64), false));
        assert!(!fragment.record_ack(r(0, 64), false), "a second RecvAck");
        assert!(fragment.record_ack(r(0, 64), true));
        assert!(!fragment.is_finished());
        assert!(fragment.record_ack(r(64, 96), false));
        assert!(fragment.is_finished() && !fragment.reached_peer());
    }

    #[test]
    fn a_write_that_only_a_sync_target_has_is_not_safe() {
        let mut fragment =
            WriteFragment::new(IoRequestId(1), r(0, 8), WriteKind::Write { fua: false }, Instant(0));
        fragment.claim_extents();
        fragment.start(Instant(0), true);
        fragment.start_remote(ReplicationProtocol::C, false);
        fragment.packet_sent(1);
        fragment.local_done(Err(IoFault));
        assert!(fragment.record_ack(r(0, 8), false));
        assert!(!fragment.is_safe(State { disk: D::UpToDate, pdsk: D::Inconsistent, ..State::NEW }));
        assert!(fragment.is_safe(State { disk: D::Diskless, pdsk: D::UpToDate, ..State::NEW }));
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
}
