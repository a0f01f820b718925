//! [`Keepalive`]: detects a dead peer with pings (`ping-int`, `ping-timeout`).

use std::time::Duration;

use drbd_api::admin::NetOptions;

use crate::time::{Instant, tenths};

/// Whether the peer counts as alive, is due for a ping, or has failed to answer one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Liveness {
    Alive,
    /// The connection has been idle for `ping-int`.
    PingDue,
    /// Nothing has arrived for `ping-timeout` since a ping.
    Dead,
}

/// Tracks the peer's signs of life. Any packet counts as one, not only the answer to a ping.
///
/// Invariant: at most one ping is unanswered.
#[derive(Debug, Default)]
pub struct Keepalive {
    last_received_at: Instant,
    pinged_at: Option<Instant>,
}

impl Keepalive {
    pub fn packet_received(&mut self, now: Instant) {
        self.last_received_at = now;
    }

    /// Returns true if the caller should send a ping, which it should not while one is unanswered.
    pub fn start_ping(&mut self, now: Instant) -> bool {
        let is_new = self.pinged_at.is_none();
        self.pinged_at.get_or_insert(now);
        is_new
    }

    /// Stops waiting for the answer to a ping, because it has arrived or the sockets have changed.
    pub fn end_ping(&mut self) {
        self.pinged_at = None;
    }

    pub fn is_ping_pending(&self) -> bool {
        self.pinged_at.is_some()
    }

    /// Returns when the next ping is due, or when the pending one times out.
    pub fn deadline(&self, options: &NetOptions) -> Instant {
        match self.pinged_at {
            Some(at) => at.max(self.last_received_at) + tenths(options.ping_timeout_ds),
            None => self.last_received_at + Duration::from_secs(u64::from(options.ping_int_s)),
        }
    }

    pub fn check(&self, now: Instant, options: &NetOptions) -> Liveness {
        match (now >= self.deadline(options), self.is_ping_pending()) {
            (false, _) => Liveness::Alive,
            (true, false) => Liveness::PingDue,
            (true, true) => Liveness::Dead,
        }
    }
}
