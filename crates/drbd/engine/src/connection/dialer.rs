//! [`Dialer`]: the timing of outgoing connection attempts.

use std::time::Duration;

use crate::context::Context;
use crate::time::Instant;

/// Schedules the outgoing connection attempts.
///
/// Invariants: at most one attempt is in progress, and none starts while the peer is fenced.
#[derive(Debug, Default)]
pub struct Dialer {
    next_attempt_at: Option<Instant>,
    is_dialling: bool,
    is_peer_fenced: bool,
}

impl Dialer {
    /// Schedules a connection attempt after a short random delay, so that two nodes do not repeat a failed
    /// handshake in unison.
    pub fn retry_soon(&mut self, ctx: &mut Context) {
        let [random] = ctx.random();
        self.next_attempt_at = Some(ctx.now + Duration::from_millis(100 + 4 * u64::from(random)));
    }

    /// Schedules a connection attempt after `connect-int`, with jitter so that the nodes do not connect at
    /// the same time.
    pub fn retry_later(&mut self, ctx: &mut Context, connect_int_s: u32) {
        let base_ms = u64::from(connect_int_s) * 1000;
        let [random] = ctx.random();
        let jitter_ms = base_ms * u64::from(random) / 1024;
        self.next_attempt_at = Some(ctx.now + Duration::from_millis(base_ms - base_ms / 8 + jitter_ms));
    }

    pub fn cancel_retry(&mut self) {
        self.next_attempt_at = None;
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.next_attempt_at
    }

    /// Returns true, only once, when the scheduled connection attempt is due.
    pub fn take_due(&mut self, now: Instant) -> bool {
        self.next_attempt_at.take_if(|at| *at <= now).is_some()
    }

    /// Records that an outgoing connection attempt starts now, and cancels the scheduled one. Returns false
    /// if an attempt is already in progress or the peer is fenced.
    pub fn try_start(&mut self) -> bool {
        if self.is_dialling || self.is_peer_fenced {
            return false;
        }
        self.is_dialling = true;
        self.cancel_retry();
        true
    }

    /// Records that the outgoing connection attempt has succeeded or failed, so that another may start.
    pub fn attempt_ended(&mut self) {
        self.is_dialling = false;
    }

    /// Blocks all connections with the peer, because the cluster has fenced it.
    pub fn fence_peer(&mut self) {
        self.is_peer_fenced = true;
    }

    /// Allows connections again, after an explicit `connect`.
    pub fn unfence_peer(&mut self) {
        self.is_peer_fenced = false;
    }

    pub fn is_peer_fenced(&self) -> bool {
        self.is_peer_fenced
    }
}
