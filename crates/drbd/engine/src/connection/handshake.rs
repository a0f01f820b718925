//! [`Handshake`]: the progress of feature negotiation and authentication.

use std::time::Duration;

use drbd_format::auth::CramHmac;
use drbd_format::wire::{Features, Protocol};

use crate::context::Context;
use crate::time::Instant;

/// The progress of the connection handshake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HandshakeStage {
    /// The data socket, the meta socket or both are still missing.
    Sockets,
    /// Waiting for the peer's `P_CONNECTION_FEATURES`.
    Features,
    /// Waiting for the peer's authentication challenge.
    Challenge,
    /// Waiting for the peer's authentication response.
    Response,
    /// The handshake is complete, and all other packets may be exchanged.
    Open,
}

/// The length of the authentication challenge that this node sends (`CHALLENGE_LEN`).
const CHALLENGE_BYTES: usize = 64;

/// The progress of the handshake on the current pair of sockets.
///
/// Invariant: once the handshake has started, every stage has a deadline until it is complete.
#[derive(Debug)]
pub struct Handshake {
    stage: HandshakeStage,
    stage_deadline: Option<Instant>,
    /// The time at which both the data and the meta socket were open. Set only until the handshake starts.
    complete_since: Option<Instant>,
    /// The peer's features, if they arrived before the meta socket was identified. The two sockets are not
    /// ordered.
    early_features: Option<Features>,
    /// The authentication challenge that was sent to the peer.
    challenge: [u8; CHALLENGE_BYTES],
    /// After a failed handshake, the time to go StandAlone.
    standalone_at: Option<Instant>,
    peer_is_tentative: bool,
}

impl Handshake {
    /// The handshake's initial state, in which neither socket is open.
    pub const IDLE: Self = Self {
        stage: HandshakeStage::Sockets,
        stage_deadline: None,
        complete_since: None,
        early_features: None,
        challenge: [0; CHALLENGE_BYTES],
        standalone_at: None,
        peer_is_tentative: false,
    };

    pub fn stage(&self) -> HandshakeStage {
        self.stage
    }

    /// Enters the handshake stage `stage`, which times out at `deadline` unless it is the final one, `Open`.
    pub fn advance(&mut self, stage: HandshakeStage, deadline: Instant) {
        self.stage = stage;
        self.stage_deadline = (stage != HandshakeStage::Open).then_some(deadline);
    }

    pub fn is_timed_out(&self, now: Instant) -> bool {
        self.stage_deadline.is_some_and(|at| at <= now)
    }

    /// Records that both sockets exist. Returns true once they have for `check_timeout`
    /// (`socket-check-timeout`).
    ///
    /// If that option is unset, upstream waits for `ping-timeout`. Lockstep does not, because it notices a
    /// closed socket at any stage.
    pub fn check_sockets(&mut self, now: Instant, check_timeout: Duration) -> bool {
        let is_over = *self.complete_since.get_or_insert(now) + check_timeout <= now;
        if is_over {
            self.complete_since = None;
        }
        is_over
    }

    pub fn cancel_socket_check(&mut self) {
        self.complete_since = None;
    }

    /// Whether both sockets exist and `socket-check-timeout` is running.
    pub fn is_checking_sockets(&self) -> bool {
        self.complete_since.is_some()
    }

    /// Stores a `P_CONNECTION_FEATURES` packet that arrived before both sockets were ready, so that it can be
    /// processed when the handshake starts.
    pub fn postpone_features(&mut self, features: Features) {
        self.early_features = Some(features);
    }

    pub fn take_postponed_features(&mut self) -> Option<Features> {
        self.early_features.take()
    }

    /// Discards what arrived on a data socket that was closed or replaced.
    pub fn data_socket_closed(&mut self) {
        self.early_features = None;
    }

    /// Generates the authentication challenge, and returns it for sending.
    pub fn new_challenge(&mut self, ctx: &mut Context) -> Vec<u8> {
        self.challenge = ctx.random();
        self.challenge.to_vec()
    }

    /// Whether the peer's challenge repeats this node's. Answering it would give the peer the response to this
    /// node's own challenge.
    pub fn is_reflected(&self, challenge: &[u8]) -> bool {
        challenge.starts_with(&self.challenge)
    }

    /// Whether `response` answers this node's challenge for `secret`.
    pub fn accepts(&self, hmac: CramHmac, secret: &[u8], response: &[u8]) -> bool {
        hmac.accepts(secret, &self.challenge, response)
    }

    /// Takes over the flags of the peer's `P_PROTOCOL`.
    pub fn protocol_received(&mut self, protocol: &Protocol) {
        self.peer_is_tentative = protocol.conn_flags & 2 != 0;
    }

    /// Whether the peer connects with `--tentative`, only to learn the resync direction (`CONN_DRY_RUN`).
    pub fn is_peer_tentative(&self) -> bool {
        self.peer_is_tentative
    }

    /// Records that the handshake found the nodes incompatible, and schedules going StandAlone unless that is
    /// already scheduled.
    pub fn fail(&mut self, standalone_at: Instant) {
        self.standalone_at.get_or_insert(standalone_at);
    }

    /// Whether the nodes are incompatible. Only pings are answered then.
    pub fn has_failed(&self) -> bool {
        self.standalone_at.is_some()
    }

    pub fn is_standalone_due(&self, now: Instant) -> bool {
        self.standalone_at.is_some_and(|at| at <= now)
    }

    /// Returns the earliest of the handshake's timers.
    pub fn deadline(&self, check_timeout: Duration) -> Option<Instant> {
        let socket_check = self.complete_since.map(|since| since + check_timeout);
        [self.stage_deadline, self.standalone_at, socket_check].into_iter().flatten().min()
    }

    pub fn check_invariants(&self) {
        let is_running = !matches!(self.stage, HandshakeStage::Sockets | HandshakeStage::Open);
        assert_eq!(self.stage_deadline.is_some(), is_running, "exactly a running handshake has a deadline");
    }
}
