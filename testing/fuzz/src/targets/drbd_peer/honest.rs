//! A well-behaved DRBD peer, which answers the node's packets according to the protocol.

use drbd_format::bitmap::{Bitmap, BitmapSender};
use drbd_format::names::{ConnectionState, DiskState, Role};
use drbd_format::wire::{
    Agreed, BlockAck, Command, Data, Features, Packet, Protocol, Sizes, StateWord, UuidFlags, Uuids,
};
use units::SectorRange;

use super::node::Outgoing;
use super::script::Script;

/// The result code of a successful state change (`SS_SUCCESS`).
const SUCCESS: i32 = 1;

/// How the data generation of the simulated DRBD peer relates to that of the node under test.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Relation {
    Same,
    Older,
    Newer,
    Unrelated,
}

/// A simulated DRBD peer that follows the protocol, with which the fuzzed node communicates.
pub struct Peer {
    relation: Relation,
    features: Features,
    role: Role,
    disk: DiskState,
    /// The device size in sectors that the DRBD node under test announced to this simulated peer.
    sectors: u64,
    /// Number of writes that the simulated DRBD peer has received since the last barrier packet.
    epoch: u32,
    /// The peer has sent its initial state on this connection.
    has_sent_state: bool,
}

impl Peer {
    /// Creates a simulated DRBD peer whose role, disk state, data generation and protocol version the fuzz
    /// input chooses.
    pub fn new(script: &mut Script<'_>) -> Self {
        let choice = script.byte();
        let protocol = script.byte();
        let relation =
            [Relation::Same, Relation::Older, Relation::Newer, Relation::Unrelated][usize::from(choice % 4)];
        let features = Features {
            protocol_min: 86,
            feature_flags: u32::from(protocol >> 4),
            protocol_max: 101 - u32::from(protocol % 16),
        };
        let role = if choice & 4 == 0 { Role::Secondary } else { Role::Primary };
        let disk = match choice >> 4 {
            0..=9 => DiskState::UpToDate,
            10..=12 => DiskState::Diskless,
            _ => DiskState::Inconsistent,
        };
        Self { relation, features, role, disk, sectors: 0, epoch: 0, has_sent_state: false }
    }

    /// Resets the simulated DRBD peer for a new connection: it has received no writes and has not sent its
    /// state yet.
    pub fn reset_connection(&mut self) {
        self.epoch = 0;
        self.has_sent_state = false;
    }

    /// Returns the simulated DRBD peer's replies to a packet with `payload_bytes` of payload. The flag of
    /// each reply is true if it goes to the meta socket.
    pub fn answers(&mut self, packet: &Packet, payload_bytes: usize) -> Vec<(bool, Outgoing)> {
        let blksize = payload_bytes as u32;
        let ack = |sector, block_id, blksize| BlockAck { sector, block_id, blksize, seq_num: 0 };
        let meta = |packet| vec![(true, Outgoing { volume: 0, packet, payload_bytes: 0 })];
        let data = |packet, payload_bytes| vec![(false, Outgoing { volume: 0, packet, payload_bytes })];
        match packet {
            Packet::ConnectionFeatures(_) => data(Packet::ConnectionFeatures(self.features), 0),
            Packet::Protocol(ours) => data(Packet::Protocol(Protocol { conn_flags: 0, ..ours.clone() }), 0),
            Packet::SyncParam(ours) if !self.has_sent_state => data(Packet::SyncParam(ours.clone()), 0),
            Packet::Sizes(ours) if !self.has_sent_state => {
                self.sectors = ours.d_size;
                let d_size = if self.disk == DiskState::Diskless { 0 } else { ours.d_size };
                data(Packet::Sizes(Sizes { d_size, ..*ours }), 0)
            }
            Packet::Uuids(ours) if !self.has_sent_state => data(Packet::Uuids(self.uuids(ours)), 0),
            Packet::State(_) if !self.has_sent_state => {
                self.has_sent_state = true;
                let conn = ConnectionState::WFReportParams;
                let word = StateWord::new(self.role, Role::Unknown, conn, self.disk, DiskState::DUnknown);
                let mut replies = data(Packet::State(word), 0);
                if self.relation == Relation::Newer {
                    replies.extend(self.bitmap().into_iter().flat_map(|packet| data(packet, 0)));
                }
                replies
            }
            Packet::Bitmap(words) if self.relation == Relation::Newer && !words.is_empty() => Vec::new(),
            Packet::Bitmap(_) | Packet::CompressedBitmap { .. } if self.relation == Relation::Newer => {
                data(Packet::SyncUuid(0x7000), 0)
            }
            Packet::Bitmap(_) | Packet::CompressedBitmap { .. } => data(packet.clone(), 0),
            Packet::Data(write) => self.acknowledge_write(write, blksize),
            Packet::Trim { data: write, size } | Packet::Zeroes { data: write, size } => {
                self.acknowledge_write(write, *size)
            }
            Packet::Barrier { barrier } => {
                let set_size = std::mem::take(&mut self.epoch);
                meta(Packet::BarrierAck { barrier: *barrier, set_size })
            }
            Packet::DataRequest(request) | Packet::RsDataRequest(request) | Packet::RsThinReq(request) => {
                let reply = Data {
                    sector: request.sector,
                    block_id: request.block_id,
                    seq_num: 0,
                    flags: Default::default(),
                };
                let packet = match packet.command() {
                    Command::DataRequest => Packet::DataReply(reply),
                    _ => Packet::RsDataReply(reply),
                };
                data(packet, request.blksize as usize)
            }
            Packet::CsumRsRequest(request) => {
                meta(Packet::RsIsInSync(ack(request.sector, request.block_id, request.blksize)))
            }
            Packet::RsDataReply(reply) => {
                meta(Packet::RsWriteAck(ack(reply.sector, reply.block_id, blksize)))
            }
            Packet::RsDeallocated { sector, blksize } => {
                meta(Packet::RsWriteAck(ack(*sector, u64::MAX, *blksize)))
            }
            Packet::OvRequest(request) => data(Packet::OvReply(*request), 4),
            Packet::OvReply(request) => meta(Packet::OvResult(ack(request.sector, 4711, request.blksize))),
            Packet::StateChgReq { .. } => meta(Packet::StateChgReply(SUCCESS)),
            Packet::ConnStChgReq { .. } => meta(Packet::ConnStChgReply(SUCCESS)),
            Packet::Ping => meta(Packet::PingAck),
            _ => Vec::new(),
        }
    }

    /// The bitmap packets that the simulated DRBD peer sends when it is the sync source.
    fn bitmap(&self) -> Vec<Packet> {
        let agreed = Agreed { protocol: self.features.protocol_max, features: 0 };
        let mut bitmap = Bitmap::of_device(self.sectors);
        bitmap.set_range(SectorRange::new(0, 1024));
        let mut sender = BitmapSender::new();
        std::iter::from_fn(|| sender.next_packet(&bitmap, &agreed, true)).collect()
    }

    fn acknowledge_write(&mut self, write: &Data, blksize: u32) -> Vec<(bool, Outgoing)> {
        self.epoch += 1;
        let ack = BlockAck { sector: write.sector, block_id: write.block_id, blksize, seq_num: 0 };
        vec![(true, Outgoing { volume: 0, packet: Packet::WriteAck(ack), payload_bytes: 0 })]
    }

    fn uuids(&self, ours: &Uuids) -> Uuids {
        let flags = UuidFlags(if self.disk == DiskState::Inconsistent { UuidFlags::INCONSISTENT } else { 0 });
        let uuids = Uuids { dirty_bits: 0, flags, ..*ours };
        match self.relation {
            Relation::Same => uuids,
            Relation::Older => Uuids { current: ours.bitmap, bitmap: 0, ..uuids },
            Relation::Newer => Uuids { current: 0x5000, bitmap: ours.current, ..uuids },
            Relation::Unrelated => Uuids { current: 0x5000, bitmap: 0x6000, history: [0x8000, 0], ..uuids },
        }
    }
}
