//! Encodes application writes as the packets that the negotiated protocol version supports.

use drbd_api::admin::ReplicationProtocol;
use drbd_format::activity_log::EXTENT_SECTORS;
use drbd_format::wire::{Agreed, Data, DataFlags, Features, Packet};
use units::SectorRange;

use crate::connection::Connection;
use crate::connection::protocol_version::known_flags;
use crate::connection::transfer_log::SentWrite;
use crate::context::Context;
use crate::event::{Action, Payload, Slice, Tag};
use crate::request::fragment::{WriteFragment, WriteKind};
use crate::request::peer_write::DISCARD_BYTES_MAX;

/// The packet type that carries a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum PacketKind {
    Data,
    Trim,
    Zeroes,
}

/// The wire representation of a write fragment.
#[derive(Debug)]
pub(crate) struct WritePackets {
    kind: PacketKind,
    block_id: u64,
    flags: DataFlags,
    /// The packet carries explicit zeroes, because the peer supports neither `P_ZEROES` nor `P_TRIM`.
    is_zero_filled: bool,
    /// The most sectors that one DRBD packet may cover. A longer write is split into several packets.
    sectors_max: u64,
}

impl WritePackets {
    /// Chooses the packet type and flags for a fragment.
    pub(crate) fn for_fragment(
        fragment: &WriteFragment,
        tag: Tag,
        protocol: ReplicationProtocol,
        agreed: &Agreed,
        syncing: bool,
    ) -> Self {
        let mut flags = match protocol {
            ReplicationProtocol::A => DataFlags(0),
            ReplicationProtocol::B => DataFlags::SEND_RECEIVE_ACK,
            ReplicationProtocol::C => DataFlags::SEND_WRITE_ACK,
        };
        if syncing {
            flags = flags.with(DataFlags::MAY_SET_IN_SYNC);
        }
        let (kind, flags) = match fragment.kind() {
            WriteKind::Write { fua: true } => {
                (PacketKind::Data, flags.with(DataFlags::FUA).with(DataFlags::SYNC))
            }
            WriteKind::Write { fua: false } => (PacketKind::Data, flags),
            WriteKind::Zeroes { may_unmap } if agreed.has(Features::WZEROES) => {
                let unmap = if may_unmap { DataFlags::DISCARD } else { DataFlags(0) };
                (PacketKind::Zeroes, flags.with(DataFlags::ZEROES).with(unmap))
            }
            WriteKind::Discard | WriteKind::Zeroes { .. } if agreed.has(Features::TRIM) => {
                (PacketKind::Trim, flags.with(DataFlags::DISCARD))
            }
            // A discarded range reads as zeroes on this node, so it must on the peer too.
            WriteKind::Discard | WriteKind::Zeroes { .. } => (PacketKind::Data, flags),
        };
        let is_zero_filled = kind == PacketKind::Data && !matches!(fragment.kind(), WriteKind::Write { .. });
        let sectors_max = match kind {
            PacketKind::Data => u64::from(agreed.bio_bytes_max()) / 512,
            _ if fragment.has_extents() => discard_sectors_max(agreed),
            // Without a local disk, the peer needs an activity log slot for each extent of a packet.
            _ => EXTENT_SECTORS,
        };
        Self { kind, block_id: tag.0, flags: known_flags(flags, agreed), is_zero_filled, sectors_max }
    }

    fn packet(&self, range: SectorRange, seq_num: u32) -> Packet {
        let data = Data { sector: range.start, block_id: self.block_id, seq_num, flags: self.flags };
        let size = range.bytes() as u32;
        match self.kind {
            PacketKind::Data => Packet::Data(data),
            PacketKind::Trim => Packet::Trim { data, size },
            PacketKind::Zeroes => Packet::Zeroes { data, size },
        }
    }

    /// Sends the fragment, records it in the transfer log, and counts the acknowledgements to expect.
    pub(crate) fn send(
        &self,
        ctx: &mut Context,
        connection: &mut Connection,
        volume: u16,
        fragment: &mut WriteFragment,
        bytes: Option<Slice>,
    ) {
        let bytes = bytes.filter(|_| self.kind == PacketKind::Data);
        let zeroes = self.is_zero_filled.then(|| {
            let len = (fragment.range().count.min(self.sectors_max) * 512) as u32;
            let payload = Payload(ctx.tag().0);
            ctx.out.push(Action::Zeroes { payload, len });
            payload
        });
        connection.begin_write(ctx);
        // All packets of a fragment go into one epoch, so that one barrier acknowledgement covers them.
        for piece in pieces(fragment.range(), self.sectors_max) {
            let extents = fragment.extents_for_packet(piece);
            fragment.packet_sent(connection.transfer_log.push(SentWrite { volume, range: piece, extents }));
            let offset = (piece.start - fragment.range().start) as u32 * 512;
            let len = piece.bytes() as u32;
            let data = match zeroes {
                Some(payload) => Some(Slice { payload, offset: 0, len }),
                None => bytes.map(|whole| Slice { offset: whole.offset + offset, len, ..whole }),
            };
            let packet = self.packet(piece, connection.next_sequence(volume));
            connection.send(ctx, volume, packet, data);
        }
        if let Some(payload) = zeroes {
            ctx.out.push(Action::Release { payload });
        }
    }
}

/// The longest range that the peer accepts in a packet without data. Old kernels ignore a longer `P_OUT_OF_SYNC`.
pub(crate) fn discard_sectors_max(agreed: &Agreed) -> u64 {
    // Long discards came with WRITE SAME, in DRBD 8.4.7.
    if agreed.has(Features::WSAME) {
        DISCARD_BYTES_MAX / 512
    } else if agreed.has(Features::TRIM) {
        EXTENT_SECTORS
    } else {
        u64::from(agreed.bio_bytes_max()) / 512
    }
}

/// Splits a range into pieces of at most `sectors_max` sectors.
pub(crate) fn pieces(range: SectorRange, sectors_max: u64) -> impl Iterator<Item = SectorRange> {
    let mut start = range.start;
    std::iter::from_fn(move || {
        (start < range.end()).then(|| {
            let piece = SectorRange::new(start, sectors_max.min(range.end() - start));
            start = piece.end();
            piece
        })
    })
}
