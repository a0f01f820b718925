//! [`Barriers`]: decides when the open epoch of the transfer log is closed.

use std::time::Duration;

use drbd_api::admin::ReplicationProtocol;

use crate::connection::transfer_log::TransferLog;
use crate::time::Instant;

/// An epoch is closed this long after its last write, so that the peer flushes and the extents are released.
const EPOCH_IDLE: Duration = Duration::from_millis(200);

/// The state that times the barriers which this node sends.
///
/// Invariant: with protocols A and B, a write that was submitted after another one completed is in a later epoch,
/// so that the peer cannot reorder the two.
#[derive(Debug, Default)]
pub struct Barriers {
    last_sent_at: Instant,
    last_write_at: Instant,
    /// A write of the open epoch has completed before the peer had it on its disk.
    has_completed_write: bool,
    /// The newest write epoch for which `P_UNPLUG_REMOTE` was sent, to make the peer flush it at once.
    urged: Option<u32>,
}

impl Barriers {
    /// Records that a write is about to be sent. Returns true if it needs a new epoch, because the open one has
    /// a completed write or is full.
    pub fn begin_write(&mut self, now: Instant, log: &TransferLog, epoch_writes_max: usize) -> bool {
        self.last_write_at = now;
        self.has_completed_write || log.open_len() >= epoch_writes_max
    }

    /// Records that a write which was sent with `protocol` has finished.
    pub fn write_finished(&mut self, protocol: ReplicationProtocol) {
        self.has_completed_write |= protocol != ReplicationProtocol::C;
    }

    /// Closes the open epoch. Returns the number of the barrier to send, or `None` if the epoch is empty.
    pub fn close_epoch(&mut self, now: Instant, log: &mut TransferLog) -> Option<u32> {
        self.has_completed_write = false;
        let barrier = log.close()?;
        self.last_sent_at = now;
        Some(barrier)
    }

    /// Returns true, once per epoch, if `P_UNPLUG_REMOTE` must be sent because the newest closed epoch has
    /// reached `epoch_writes_max` writes. Without that packet the peer delays flushing such an epoch,
    /// although a request is waiting for it.
    pub fn must_urge(&mut self, log: &TransferLog, epoch_writes_max: usize) -> bool {
        let is_due = log.newest_closed() != self.urged && log.newest_closed_len() >= epoch_writes_max;
        if is_due {
            self.urged = log.newest_closed();
        }
        is_due
    }

    pub fn connection_lost(&mut self) {
        self.has_completed_write = false;
    }

    /// Returns when the open epoch is closed for being idle, if it has any writes.
    pub fn idle_deadline(&self, log: &TransferLog) -> Option<Instant> {
        (log.open_len() > 0).then(|| self.last_write_at + EPOCH_IDLE)
    }

    /// Returns when the last barrier was sent, if a barrier acknowledgement is outstanding.
    pub fn awaits_ack_since(&self, log: &TransferLog) -> Option<Instant> {
        log.awaits_confirmation().then_some(self.last_sent_at)
    }
}
