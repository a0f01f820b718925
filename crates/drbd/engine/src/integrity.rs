//! `data-integrity-alg`: a digest that precedes the data of writes and read replies.
//!
//! The driver computes and checks the digests. This module decides which algorithm applies from which packet
//! on, and handles a mismatch. Upstream: `integrity_tfm`, `peer_integrity_tfm`, `receive_protocol`,
//! `read_in_block`.

use drbd_format::auth::Digest;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{Packet, Protocol};

use crate::event::{Action, Integrity, Level, SocketId};
use crate::resource::Resource;

impl Resource {
    /// Enables the configured digest for outgoing packets of a new connection. The digest of incoming packets
    /// is set when the peer's `P_PROTOCOL` arrives.
    pub(crate) fn begin_integrity(&mut self) {
        let sent = Digest::by_name(&self.link.options().data_integrity_alg);
        self.set_integrity(Integrity { sent, received: None });
    }

    /// Switches outgoing packets to the newly configured digest. The caller has just announced it to the
    /// peer.
    pub(crate) fn change_sent_integrity(&mut self) {
        let sent = Digest::by_name(&self.link.options().data_integrity_alg);
        self.set_integrity(Integrity { sent, ..self.link.integrity });
    }

    /// Adopts the digest that the peer announced for its packets. If it is unsupported, goes StandAlone and
    /// returns false.
    pub(crate) fn set_peer_integrity(&mut self, theirs: &Protocol) -> bool {
        let name = &theirs.integrity_alg;
        let received = Digest::by_name(name);
        if received.is_none() && !name.is_empty() {
            self.turn.log(Level::Error, format_args!("peer data-integrity-alg {name} not supported"));
            self.go_standalone();
            return false;
        }
        if self.link.options().data_integrity_alg != *name {
            let shown = if name.is_empty() { "(none)" } else { name };
            self.turn.info(format_args!("peer data-integrity-alg: {shown}"));
        }
        self.set_integrity(Integrity { received, ..self.link.integrity });
        true
    }

    fn set_integrity(&mut self, integrity: Integrity) {
        self.link.integrity = integrity;
        self.turn.out.push(Action::Integrity(integrity));
    }

    /// Drops the connection after a digest mismatch. The peer marks its unacknowledged writes out of sync and
    /// resends them in the next resync.
    pub(crate) fn digest_mismatch(&mut self, socket: SocketId, volume: u16, packet: &Packet, bytes: u32) {
        if self.link.data != Some(socket) {
            return;
        }
        let minor = self.devices.get(&volume).map_or(0, |d| d.minor);
        match packet {
            Packet::Data(data) | Packet::RsDataReply(data) => self.turn.log(
                Level::Error,
                format_args!("drbd{minor}: Digest integrity check FAILED: {} +{bytes}", data.sector),
            ),
            _ => self
                .turn
                .log(Level::Error, format_args!("drbd{minor}: Digest integrity check FAILED. Broken NICs?")),
        }
        self.lose_connection(C::ProtocolError);
    }
}
