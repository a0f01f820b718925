//! [`PeerEpochs`]: the epochs of the writes received from the peer, until they are confirmed.

use std::collections::VecDeque;
use std::time::Duration;

use drbd_format::wire::Packet;

use crate::step::Step;
use crate::time::Instant;

/// How long the flush for a full epoch may wait for further epochs. Up to this much of the latest writes is
/// resynced needlessly if the connection is lost.
const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// A delayed disk flush is issued at once when this many of the peer's write epochs are waiting for it.
const FLUSH_EPOCHS_MAX: usize = 64;

/// The writes that the peer sent between two barriers.
#[derive(Debug, Default)]
struct PeerEpoch {
    /// The number of the barrier that closed the epoch, or `None` while it is open.
    barrier: Option<u32>,
    /// The number of writes received in this epoch.
    count: u32,
    /// The number of writes that have not completed on the disk.
    active: u32,
}

/// The peer's epochs that this node has not confirmed with `P_BARRIER_ACK`.
///
/// Invariants: epochs are confirmed in order, and only after a flush that was issued when all their writes had
/// completed. Epoch numbers are never reused, so a write from a lost connection matches no epoch.
#[derive(Debug)]
pub struct PeerEpochs {
    /// The number of the oldest write epoch received from the peer that this node has not confirmed with
    /// `P_BARRIER_ACK`. This node assigns these numbers itself.
    first: u64,
    /// The peer's unconfirmed epochs, oldest first. The last one is open, so the list is never empty.
    epochs: VecDeque<PeerEpoch>,
    /// Set while a flush is in flight. That flush covers the peer's epochs below this number.
    flushing: Option<u64>,
    /// The number of volumes that have not yet completed the disk flush that makes the writes received from
    /// the peer durable.
    flushes_left: u32,
    /// The peer has signalled (`P_UNPLUG_REMOTE`) that it waits for confirmation of the write epochs below
    /// this number, so their disk flush must not be delayed.
    urged_below: u64,
    /// The time since which a disk flush has been put off so that it can cover more of the peer's write
    /// epochs.
    delayed_since: Option<Instant>,
}

impl Default for PeerEpochs {
    fn default() -> Self {
        Self {
            first: 0,
            epochs: VecDeque::from([PeerEpoch::default()]),
            flushing: None,
            flushes_left: 0,
            urged_below: 0,
            delayed_since: None,
        }
    }
}

impl PeerEpochs {
    /// Drops all epochs, because the connection was lost or is new.
    pub fn restart(&mut self) {
        *self = Self { first: self.open() + 1, ..Self::default() };
    }

    fn open(&self) -> u64 {
        self.first + self.epochs.len() as u64 - 1
    }

    /// Returns the number of unconfirmed epochs, including the open one.
    pub fn count(&self) -> usize {
        self.epochs.len()
    }

    /// Whether the epoch `number` belongs to this connection and is not confirmed.
    pub fn contains(&self, number: u64) -> bool {
        (self.first..=self.open()).contains(&number)
    }

    /// Whether any received write has not been confirmed to the peer as durable.
    pub fn has_unconfirmed_writes(&self) -> bool {
        self.epochs.iter().any(|epoch| epoch.count > 0)
    }

    /// Adds a write to the open epoch, and returns the epoch's number.
    pub fn write_received(&mut self) -> u64 {
        if let Some(open) = self.epochs.back_mut() {
            open.count += 1;
            open.active += 1;
        }
        self.open()
    }

    /// Records that a write of epoch `number` has left the disk. Returns false if its connection is lost.
    pub fn write_finished(&mut self, number: u64) -> bool {
        let is_known = self.contains(number);
        if is_known {
            self.epochs[(number - self.first) as usize].active -= 1;
        }
        is_known
    }

    /// Closes the open epoch with the peer's barrier number.
    pub fn barrier_received(&mut self, barrier: u32) {
        if let Some(open) = self.epochs.back_mut() {
            open.barrier = Some(barrier);
        }
        self.epochs.push_back(PeerEpoch::default());
    }

    /// Records that the peer is waiting for all closed epochs (`P_UNPLUG_REMOTE`).
    pub fn urge(&mut self) {
        self.urged_below = self.open();
    }

    /// Returns true if the disks should be flushed now, so that the peer's fully written epochs can be
    /// confirmed with `P_BARRIER_ACK`.
    ///
    /// The flush is delayed for a short time to cover more epochs. That happens only if every such epoch has
    /// at least `epoch_writes_max` writes, and the peer has not signalled that it waits for a confirmation.
    pub fn begin_flush(&mut self, now: Instant, epoch_writes_max: usize) -> bool {
        if self.flushing.is_some() {
            return false;
        }
        let complete = self.epochs.iter().take_while(|e| e.barrier.is_some() && e.active == 0).count();
        if complete == 0 {
            return false;
        }
        let may_wait = self.urged_below <= self.first
            && complete < FLUSH_EPOCHS_MAX
            && self.epochs.iter().take(complete).all(|epoch| epoch.count as usize >= epoch_writes_max);
        if may_wait && now.since(*self.delayed_since.get_or_insert(now)) < FLUSH_DELAY {
            return false;
        }
        self.delayed_since = None;
        self.flushing = Some(self.first + complete as u64);
        self.flushes_left = 0;
        true
    }

    /// Returns when a delayed flush must be issued.
    pub fn flush_due(&self) -> Option<Instant> {
        self.delayed_since.map(|since| since + FLUSH_DELAY)
    }

    pub fn volume_flush_issued(&mut self) {
        self.flushes_left += 1;
    }

    pub fn volume_flush_done(&mut self) {
        self.flushes_left = self.flushes_left.saturating_sub(1);
    }

    /// Whether all volumes have completed the flush for some epochs that are not confirmed yet.
    pub fn is_flushed(&self) -> bool {
        self.flushing.is_some() && self.flushes_left == 0
    }

    /// Once all volumes are flushed, removes the flushed epochs and returns their `P_BARRIER_ACK`s.
    pub fn take_confirmations(&mut self) -> Vec<Packet> {
        let Some(below) = self.flushing.take_if(|_| self.flushes_left == 0) else { return Vec::new() };
        let flushed = (below - self.first) as usize;
        self.first = below;
        self.epochs
            .drain(..flushed)
            .filter_map(|epoch| Some(Packet::BarrierAck { barrier: epoch.barrier?, set_size: epoch.count }))
            .collect()
    }

    pub fn check_invariants(&self, step: Step) {
        if !step.affords(self.epochs.len()) {
            return;
        }
        for (number, epoch) in (self.first..).zip(&self.epochs) {
            assert_eq!(
                epoch.barrier.is_none(),
                number == self.open(),
                "exactly the peer's last epoch must be open"
            );
            assert!(
                epoch.active <= epoch.count,
                "an epoch of the peer has more active writes than it received"
            );
            let is_complete = epoch.barrier.is_some() && epoch.active == 0;
            assert!(
                is_complete || self.flushing.is_none_or(|below| number >= below),
                "a flush covers an epoch whose writes have not completed"
            );
        }
    }
}
