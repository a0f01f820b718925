//! [`CatchUp`]: the timing of the resync that ends the Ahead state.

use std::time::Duration;

use drbd_format::names::ConnectionState as C;

use crate::time::Instant;

/// The delay between the confirmation of the last write in flight and the resync that ends the Ahead state.
const CATCH_UP_DELAY: Duration = Duration::from_secs(1);

/// The retry interval while requests of an earlier resync are still pending.
const CATCH_UP_RETRY: Duration = Duration::from_millis(100);

/// Whether a DRBD device in connection state Ahead should now start the resync that lets its peer catch up,
/// or keep waiting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CatchUpStep {
    Wait,
    /// The resync that ends the Ahead state was due, but must wait because an earlier resync still has
    /// requests in flight.
    Postponed,
    StartResync,
}

/// Schedules the resync that ends DRBD's Ahead state (`on-congestion pull-ahead`).
///
/// Invariant: the resync starts only when no request or reply of an earlier one is in flight.
#[derive(Debug, Default)]
pub struct CatchUp {
    start_at: Option<Instant>,
    /// The number of resync replies that the target has not acknowledged (`rs_pending_cnt`).
    unacked_replies: u64,
}

impl CatchUp {
    pub fn reply_sent(&mut self) {
        self.unacked_replies += 1;
    }

    pub fn reply_acked(&mut self) {
        self.unacked_replies = self.unacked_replies.saturating_sub(1);
    }

    /// Stops waiting for acknowledgements, which a target that lost its disk or connection never sends.
    pub fn forget_replies(&mut self) {
        self.unacked_replies = 0;
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.start_at
    }

    /// Decides whether a device in state Ahead should now start the resync that lets its peer catch up. The
    /// resync is due a fixed delay after `is_drained` becomes true, and is postponed while an earlier resync
    /// has requests in flight.
    pub fn poll(&mut self, now: Instant, conn: C, is_drained: bool, has_peer_reads: bool) -> CatchUpStep {
        match self.start_at {
            _ if conn != C::Ahead => self.start_at = None,
            None if is_drained => self.start_at = Some(now + CATCH_UP_DELAY),
            Some(at) if at <= now && (self.unacked_replies > 0 || has_peer_reads) => {
                self.start_at = Some(now + CATCH_UP_RETRY);
                return CatchUpStep::Postponed;
            }
            Some(at) if at <= now => {
                self.start_at = None;
                return CatchUpStep::StartResync;
            }
            _ => {}
        }
        CatchUpStep::Wait
    }
}
