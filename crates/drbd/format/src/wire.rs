//! The packets of DRBD protocol versions 86 to 101. Upstream: drbd_protocol.h, drbd.h.
//!
//! A packet consists of a header, a body and a payload. The payload (write data, a resync block or a digest)
//! never passes through this crate. To receive a packet:
//!
//! 1. Call [`Header::decode`] until it returns a header.
//! 2. Call [`body_bytes`] to learn how much of `header.length` is the body.
//! 3. Call [`Packet::decode`] on that many bytes.
//! 4. Read the rest of `header.length` as the payload.

mod body;
mod command;
mod decode;
mod encode;
mod header;
mod packet;

pub use command::Command;
pub use decode::body_bytes;
pub use header::{H80_BYTES, H100_BYTES, Header, HeaderForm};
pub use packet::{
    BlockAck, BlockRequest, Data, DataFlags, Features, Packet, Protocol, QueueLimits, Sizes, StateWord,
    SyncParam, UuidFlags, Uuids,
};

/// The oldest supported protocol version (`PRO_VERSION_MIN`).
pub const PROTOCOL_MIN: u32 = 86;

/// The newest supported protocol version (`PRO_VERSION_MAX`).
pub const PROTOCOL_MAX: u32 = 101;

/// The largest request, and so the most data that one packet carries (`DRBD_MAX_BIO_SIZE`).
pub const BIO_BYTES_MAX: usize = 1 << 20;

/// The length of the longest supported digest, SHA-512.
pub const DIGEST_BYTES_MAX: usize = 64;

/// The largest payload of any packet: data plus its digest.
pub const PAYLOAD_BYTES_MAX: usize = BIO_BYTES_MAX + DIGEST_BYTES_MAX;

/// The limit for the header plus body of any packet, including bitmap packets (`DRBD_SOCKET_BUFFER_SIZE`).
const SOCKET_BUFFER_BYTES: usize = 4096;

/// The protocol version and features negotiated through `P_CONNECTION_FEATURES`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Agreed {
    /// The newest version that both nodes support.
    pub protocol: u32,
    /// The `Features::*` flags that both nodes support.
    pub features: u32,
}

impl Agreed {
    /// The settings before negotiation: the oldest version and no features.
    pub const NOTHING: Self = Self { protocol: PROTOCOL_MIN, features: 0 };

    /// Negotiates from both nodes' offers. Returns `None` if they have no version in common.
    pub fn from_features(ours: &Features, theirs: &Features) -> Option<Self> {
        let protocol = ours.protocol_max.min(theirs.protocol_max);
        let is_supported = protocol >= ours.protocol_min && protocol >= theirs.protocol_min;
        is_supported.then_some(Self { protocol, features: ours.feature_flags & theirs.feature_flags })
    }

    /// Whether both nodes support `feature`, one of the `Features::*` flags.
    pub const fn has(&self, feature: u32) -> bool {
        self.features & feature == feature
    }

    /// Returns the largest request that the negotiated version can carry.
    pub const fn bio_bytes_max(&self) -> u32 {
        match self.protocol {
            ..=94 => 1 << 15,
            95..=99 => 1 << 17,
            100.. => BIO_BYTES_MAX as u32,
        }
    }

    /// Returns the body size of every plain `P_BITMAP` packet except the last. Both nodes must use the same
    /// value.
    pub const fn bitmap_chunk_bytes(&self) -> usize {
        (SOCKET_BUFFER_BYTES - self.header_bytes()) / 8 * 8
    }

    /// Returns the maximum length of the encoded runs in a `P_COMPRESSED_BITMAP` packet.
    pub const fn bitmap_code_bytes_max(&self) -> usize {
        SOCKET_BUFFER_BYTES - self.header_bytes() - 1
    }

    /// Returns the header length of the negotiated version (`drbd_header_size`).
    pub const fn header_bytes(&self) -> usize {
        if self.protocol >= 100 { H100_BYTES } else { H80_BYTES }
    }
}
