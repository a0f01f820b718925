//! [`CodecSettings`]: the protocol version, features and digests that packets are encoded with.

use drbd_format::auth::Digest;
use drbd_format::wire::{Agreed, Features, PROTOCOL_MAX, PROTOCOL_MIN};

use crate::connection::protocol_version::offered_features;
use crate::context::Context;
use crate::event::{Action, Integrity};

/// The DRBD state machine's record of the protocol version, features and digests with which packets are
/// encoded.
///
/// Invariant: the I/O code that encodes the packets has the same settings, because every change is sent to it
/// as an action before the next packet.
#[derive(Debug)]
pub struct CodecSettings {
    /// The highest protocol version that this node offers.
    protocol_max: u32,
    agreed: Agreed,
    integrity: Integrity,
}

impl Default for CodecSettings {
    fn default() -> Self {
        Self { protocol_max: PROTOCOL_MAX, agreed: Agreed::NOTHING, integrity: Integrity::default() }
    }
}

impl CodecSettings {
    /// Limits the protocol version offered in future handshakes, within the supported range.
    pub fn limit_protocol(&mut self, protocol_max: u32) {
        self.protocol_max = protocol_max.clamp(PROTOCOL_MIN, PROTOCOL_MAX);
    }

    /// Returns this node's offer for `P_CONNECTION_FEATURES`.
    pub fn offer(&self) -> Features {
        offered_features(self.protocol_max)
    }

    /// Returns the negotiated protocol version and features.
    pub fn agreed(&self) -> Agreed {
        self.agreed
    }

    /// Makes DRBD's data socket and meta socket encode packets with the protocol version and features
    /// negotiated with the peer.
    pub fn agree(&mut self, ctx: &mut Context, agreed: Agreed) {
        self.agreed = agreed;
        ctx.out.push(Action::Agree { agreed });
    }

    /// Returns the negotiated settings, with only the features that write packets may use.
    ///
    /// `P_ZEROES` is excluded if `data-integrity-alg` is set: upstream's receiver expects a digest after it
    /// (`read_in_block`) while its sender writes none, which breaks the connection. A discard is sent instead.
    pub fn agreed_for_writes(&self) -> Agreed {
        let excluded: u32 = if self.integrity.sent.is_some() { Features::WZEROES } else { 0 };
        Agreed { features: self.agreed.features & !excluded, ..self.agreed }
    }

    /// Sets the digest of outgoing packets for a new connection. That of incoming packets is unknown until the
    /// peer's `P_PROTOCOL` arrives.
    pub fn begin_integrity(&mut self, ctx: &mut Context, sent: Option<Digest>) {
        self.apply_integrity(ctx, Integrity { sent, received: None });
    }

    /// Switches the digest of outgoing packets, which the caller has just announced to the peer.
    pub fn change_sent_digest(&mut self, ctx: &mut Context, sent: Option<Digest>) {
        self.apply_integrity(ctx, Integrity { sent, ..self.integrity });
    }

    /// Switches the digest of incoming packets to the one that the peer has announced.
    pub fn change_received_digest(&mut self, ctx: &mut Context, received: Option<Digest>) {
        self.apply_integrity(ctx, Integrity { received, ..self.integrity });
    }

    fn apply_integrity(&mut self, ctx: &mut Context, integrity: Integrity) {
        self.integrity = integrity;
        ctx.out.push(Action::Integrity(integrity));
    }
}
