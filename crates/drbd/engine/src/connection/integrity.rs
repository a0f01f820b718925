//! `data-integrity-alg`: a digest that precedes the data of writes and read replies.
//!
//! The driver computes and checks the digests. This module decides which algorithm applies from which packet
//! on, and handles a mismatch. Upstream: `integrity_tfm`, `peer_integrity_tfm`, `receive_protocol`,
//! `read_in_block`.

use drbd_format::auth::Digest;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{Packet, Protocol};

use crate::event::{Level, SocketId};
use crate::resource::Resource;

impl Resource {
    /// Enables the configured digest for outgoing packets of a new connection. The digest of incoming packets
    /// is set when the peer's `P_PROTOCOL` arrives.
    pub(crate) fn begin_integrity(&mut self) {
        let sent = Digest::by_name(&self.connection.options().data_integrity_alg);
        self.connection.codec.begin_integrity(&mut self.ctx, sent);
    }

    /// Switches outgoing packets to the newly configured digest. The caller has just announced it to the
    /// peer.
    pub(crate) fn change_sent_integrity(&mut self) {
        let sent = Digest::by_name(&self.connection.options().data_integrity_alg);
        self.connection.codec.change_sent_digest(&mut self.ctx, sent);
    }

    /// Adopts the digest that the peer announced for its packets. If it is unsupported, goes StandAlone and
    /// returns false.
    pub(crate) fn set_peer_integrity(&mut self, theirs: &Protocol) -> bool {
        let name = &theirs.integrity_alg;
        let received = Digest::by_name(name);
        if received.is_none() && !name.is_empty() {
            self.ctx.log(Level::Error, format_args!("peer data-integrity-alg {name} not supported"));
            self.go_standalone();
            return false;
        }
        if self.connection.options().data_integrity_alg != *name {
            let shown = if name.is_empty() { "(none)" } else { name };
            self.ctx.info(format_args!("peer data-integrity-alg: {shown}"));
        }
        self.connection.codec.change_received_digest(&mut self.ctx, received);
        true
    }

    /// Drops the connection after a digest mismatch. The peer marks its unacknowledged writes out of sync and
    /// resends them in the next resync.
    pub(crate) fn digest_mismatch(&mut self, socket: SocketId, volume: u16, packet: &Packet, bytes: u32) {
        if !self.connection.sockets.is_data(socket) {
            return;
        }
        let minor = self.devices.get(&volume).map_or(0, |d| d.minor());
        match packet {
            Packet::Data(data) | Packet::RsDataReply(data) => self.ctx.log(
                Level::Error,
                format_args!("drbd{minor}: Digest integrity check FAILED: {} +{bytes}", data.sector),
            ),
            _ => self
                .ctx
                .log(Level::Error, format_args!("drbd{minor}: Digest integrity check FAILED. Broken NICs?")),
        }
        self.lose_connection(C::ProtocolError);
    }
}
