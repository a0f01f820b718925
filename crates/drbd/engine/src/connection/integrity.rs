//! `data-integrity-alg`: a digest that precedes the data of writes and read replies.
//!
//! The driver computes and checks the digests. This module decides which algorithm applies from which packet
//! on. Upstream: `integrity_tfm`, `peer_integrity_tfm`, `receive_protocol`.

use drbd_format::auth::Digest;
use drbd_format::wire::Protocol;

use crate::connection::negotiate::{HandshakeOutcome, Negotiator};
use crate::event::Level;

impl Negotiator<'_> {
    /// Enables the configured digest for outgoing packets of a new connection. The digest of incoming packets
    /// is set when the peer's `P_PROTOCOL` arrives.
    pub(super) fn begin_integrity(&mut self) {
        let sent = Digest::by_name(&self.connection.options().data_integrity_alg);
        self.connection.codec.begin_integrity(self.ctx, sent);
    }

    /// Adopts the digest that the peer announced for its packets. If it is unsupported, goes StandAlone.
    pub(super) fn set_peer_integrity(&mut self, theirs: &Protocol) {
        let name = &theirs.integrity_alg;
        let received = Digest::by_name(name);
        if received.is_none() && !name.is_empty() {
            self.ctx.log(Level::Error, format_args!("peer data-integrity-alg {name} not supported"));
            self.outcome = HandshakeOutcome::StandAlone;
            return;
        }
        if self.connection.options().data_integrity_alg != *name {
            let shown = if name.is_empty() { "(none)" } else { name };
            self.ctx.info(format_args!("peer data-integrity-alg: {shown}"));
        }
        self.connection.codec.change_received_digest(self.ctx, received);
    }
}
