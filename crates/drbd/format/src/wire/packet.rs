//! The decoded packet types. Their names are upstream's `P_*` in CamelCase.

use crate::names::{ConnectionState, DiskState, Role};

/// A decoded packet, without its payload. The variants are in the order of their type numbers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Packet {
    /// 0x00: replicates an application write. The data follows as payload.
    Data(Data),
    /// 0x01: answers a `DataRequest`. The data follows as payload.
    DataReply(Data),
    /// 0x02: answers a resync request. The data follows as payload.
    RsDataReply(Data),
    /// 0x03: closes an epoch of writes.
    Barrier {
        /// The epoch's identifier, which the receiver echoes unchanged in `BarrierAck`.
        barrier: u32,
    },
    /// 0x04: the next bitmap words, 64-bit little-endian. An empty packet ends the transfer.
    Bitmap(Vec<u8>),
    /// 0x05: obsolete; DRBD 8.4 never sends it.
    BecomeSyncTarget,
    /// 0x06: obsolete; DRBD 8.4 never sends it.
    BecomeSyncSource,
    /// 0x07: hints that a burst of writes has ended.
    UnplugRemote,
    /// 0x08: requests data for an application read that the sender does not serve locally.
    DataRequest(BlockRequest),
    /// 0x09: requests data for the resync.
    RsDataRequest(BlockRequest),
    /// 0x0a and 0x23: the resync parameters. The layout changes with protocol versions 88, 89 and 95.
    SyncParam(SyncParam),
    /// 0x0b: the connection's settings, sent during the handshake.
    Protocol(Protocol),
    /// 0x0c: a device's generation UUIDs.
    Uuids(Uuids),
    /// 0x0d: a device's sizes and queue limits.
    Sizes(Sizes),
    /// 0x0e: a device's state, from the sender's point of view.
    State(StateWord),
    /// 0x0f: the sync UUID, which the source sends when a resync starts.
    SyncUuid(u64),
    /// 0x10: the random challenge for authentication.
    AuthChallenge(Vec<u8>),
    /// 0x11: the HMAC of the peer's challenge.
    AuthResponse(Vec<u8>),
    /// 0x12: requests the peer's consent to a change of a device's state.
    StateChgReq {
        /// Selects the bits of the state that change.
        mask: StateWord,
        /// The new values of the state bits that the request's mask selects.
        val: StateWord,
    },
    /// 0x13, meta socket: checks that the peer is alive.
    Ping,
    /// 0x14, meta socket: answers a `Ping`.
    PingAck,
    /// 0x15, meta socket: a write was received (protocol B).
    RecvAck(BlockAck),
    /// 0x16, meta socket: a write is on the disk (protocol C).
    WriteAck(BlockAck),
    /// 0x17, meta socket: a write is on the disk, and its range is now in sync.
    RsWriteAck(BlockAck),
    /// 0x18, meta socket: a write was dropped in favour of a concurrent one.
    Superseded(BlockAck),
    /// 0x19, meta socket: a write failed on the sender's disk.
    NegAck(BlockAck),
    /// 0x1a, meta socket: the read for a `DataRequest` failed on the sender's disk.
    NegDreply(BlockAck),
    /// 0x1b, meta socket: the read for a resync or verify request failed.
    NegRsDreply(BlockAck),
    /// 0x1c, meta socket: all writes of an epoch are durable.
    BarrierAck {
        /// The identifier from the `Barrier` that closed the epoch.
        barrier: u32,
        /// Number of writes in the epoch.
        set_size: u32,
    },
    /// 0x1d, meta socket: answers a `StateChgReq` with an `enum drbd_state_rv`.
    StateChgReply(i32),
    /// 0x1e: requests a block's digest for online verify.
    OvRequest(BlockRequest),
    /// 0x1f: answers an `OvRequest`. The digest follows as payload.
    OvReply(BlockRequest),
    /// 0x20, meta socket: the result of verifying a block. The block ID is 4711 for in sync and 4712 for out
    /// of sync.
    OvResult(BlockAck),
    /// 0x21: a checksum-based resync request. The target's digest follows as payload.
    CsumRsRequest(BlockRequest),
    /// 0x22, meta socket: answers a `CsumRsRequest` whose digest matches.
    RsIsInSync(BlockAck),
    /// 0x24: a run-length encoded part of the bitmap.
    CompressedBitmap {
        /// The encoding type, padding bit count and value of the first run, as in `struct p_compressed_bm`.
        encoding: u8,
        /// The encoded run lengths.
        code: Vec<u8>,
    },
    /// 0x27, either socket: an obsolete latency probe, which the receiver ignores.
    DelayProbe {
        seq_num: u32,
        /// A time offset in microseconds.
        offset: u32,
    },
    /// 0x28: tells the receiver to mark a range as out of sync.
    OutOfSync {
        sector: u64,
        /// The length of the range in bytes.
        blksize: u32,
    },
    /// 0x29, meta socket: the source cannot serve a resync request now.
    RsCancel(BlockAck),
    /// 0x2a: requests the peer's consent to a change of the connection's state.
    ConnStChgReq {
        /// Selects the bits of the state that change.
        mask: StateWord,
        /// The new values of the state bits that the request's mask selects.
        val: StateWord,
    },
    /// 0x2b, meta socket: answers a `ConnStChgReq` with an `enum drbd_state_rv`.
    ConnStChgReply(i32),
    /// 0x2c, meta socket: a write conflicted with a concurrent one and must be retried.
    RetryWrite(BlockAck),
    /// 0x2d: changed settings on an established connection.
    ProtocolUpdate(Protocol),
    /// 0x31: discards `size` bytes.
    Trim {
        data: Data,
        /// The length of the range in bytes.
        size: u32,
    },
    /// 0x32: a resync request that accepts `RsDeallocated` as the reply.
    RsThinReq(BlockRequest),
    /// 0x33: the requested range holds only zeroes on the source.
    RsDeallocated {
        sector: u64,
        /// The length of the range in bytes.
        blksize: u32,
    },
    /// 0x34: fills `size` bytes with copies of the one logical block that follows as payload.
    Wsame {
        data: Data,
        /// The length of the range in bytes.
        size: u32,
    },
    /// 0x36: zeroes `size` bytes.
    Zeroes {
        data: Data,
        /// The length of the range in bytes.
        size: u32,
    },
    /// 0xfff1: identifies a new socket as the meta socket.
    InitialMeta,
    /// 0xfff2: identifies a new socket as the data socket.
    InitialData,
    /// 0xfffe: offers a range of protocol versions and feature flags.
    ConnectionFeatures(Features),
}

impl Packet {
    /// Whether the `data-integrity-alg` digest, if configured, precedes this packet's data. Upstream reads it
    /// in `read_in_block` and `recv_dless_read`, and writes it in `drbd_send_dblock` and `drbd_send_block`.
    pub const fn is_protected(&self) -> bool {
        matches!(self, Self::Data(_) | Self::DataReply(_) | Self::RsDataReply(_))
    }

    /// Whether the packet makes the receiver read from its disk, which can take up to 1 MiB of memory for a
    /// few bytes on the wire.
    pub const fn asks_for_read(&self) -> bool {
        matches!(
            self,
            Self::DataRequest(_)
                | Self::RsDataRequest(_)
                | Self::RsThinReq(_)
                | Self::CsumRsRequest(_)
                | Self::OvRequest(_)
                | Self::OvReply(_)
        )
    }
}

/// The position, identifier and flags of a write or a read reply (`struct p_data`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Data {
    pub sector: u64,
    /// The requester's identifier, which acknowledgements echo unchanged.
    pub block_id: u64,
    /// The sender's sequence number, which orders its writes against its acknowledgements.
    pub seq_num: u32,
    /// The kind of write, and the acknowledgement that the sender expects.
    pub flags: DataFlags,
}

/// The flags of a replicated write (`DP_*`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DataFlags(pub u32);

impl DataFlags {
    /// The write is synchronous (`DP_RW_SYNC`).
    pub const SYNC: Self = Self(2);
    /// The write was sent during a resync, and the receiver may mark its range as in sync
    /// (`DP_MAY_SET_IN_SYNC`).
    pub const MAY_SET_IN_SYNC: Self = Self(4);
    /// The data must be durable before the write is acknowledged (`DP_FUA`).
    pub const FUA: Self = Self(16);
    /// The receiver must flush its disk before this write (`DP_FLUSH`).
    pub const FLUSH: Self = Self(32);
    /// The range may be deallocated (`DP_DISCARD`).
    pub const DISCARD: Self = Self(64);
    /// The sender expects a `RecvAck`, as in protocol B (`DP_SEND_RECEIVE_ACK`).
    pub const SEND_RECEIVE_ACK: Self = Self(128);
    /// The sender expects a `WriteAck`, as in protocol C (`DP_SEND_WRITE_ACK`).
    pub const SEND_WRITE_ACK: Self = Self(256);
    /// The write is a WRITE SAME (`DP_WSAME`).
    pub const WSAME: Self = Self(512);
    /// The range must read as zeroes (`DP_ZEROES`).
    pub const ZEROES: Self = Self(1024);

    /// Whether all bits of `other` are set.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns these flags with `other` set.
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The body of a positive or negative acknowledgement (`struct p_block_ack`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BlockAck {
    pub sector: u64,
    /// The identifier from the packet that is acknowledged.
    pub block_id: u64,
    /// The length of the acknowledged range in bytes.
    pub blksize: u32,
    /// The sequence number of the acknowledging node.
    pub seq_num: u32,
}

/// The body of a read, resync or verify request (`struct p_block_req`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BlockRequest {
    pub sector: u64,
    /// The identifier for the reply to echo. All ones (`ID_SYNCER`) for resync and verify.
    pub block_id: u64,
    /// The length of the requested range in bytes.
    pub blksize: u32,
}

/// The connection settings that both nodes must agree on (`struct p_protocol`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Protocol {
    /// The replication protocol: 1 for A, 2 for B, 3 for C.
    pub protocol: u32,
    /// The `after-sb-0pri` policy (`enum drbd_after_sb_p`).
    pub after_sb_0p: u32,
    /// The `after-sb-1pri` policy (`enum drbd_after_sb_p`).
    pub after_sb_1p: u32,
    /// The `after-sb-2pri` policy (`enum drbd_after_sb_p`).
    pub after_sb_2p: u32,
    /// Bit 0 is `--discard-my-data`, and bit 1 is `--tentative` (dry run).
    pub conn_flags: u32,
    /// Non-zero if `allow-two-primaries` is set.
    pub two_primaries: u32,
    /// The `data-integrity-alg`, or empty. Sent from protocol version 87 on.
    pub integrity_alg: String,
}

/// The resync settings (`struct p_rs_param` and its two extensions).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SyncParam {
    pub resync_rate_kib_per_s: u32,
    /// The digest for online verify, or empty. Sent from protocol version 88 on.
    pub verify_alg: String,
    /// The digest for checksum-based resync, or empty. Sent from protocol version 89 on.
    pub csums_alg: String,
    /// `c-plan-ahead` in tenths of a second. The `c_*` fields are sent from protocol version 95 on.
    pub c_plan_ahead_ds: u32,
    /// `c-delay-target` in tenths of a second.
    pub c_delay_target_ds: u32,
    pub c_fill_target_sectors: u32,
    pub c_max_rate_kib_per_s: u32,
}

/// A device's generation UUIDs, with the facts needed to compare them (`struct p_uuids`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Uuids {
    /// The UUID of the current data generation.
    pub current: u64,
    /// The UUID of the generation that the bitmap tracks changes against, or 0.
    pub bitmap: u64,
    /// The two most recent earlier UUIDs, newest first.
    pub history: [u64; 2],
    /// The number of blocks that the sender has marked as out of sync.
    pub dirty_bits: u64,
    pub flags: UuidFlags,
}

/// The flags that accompany the UUIDs (`UI_FLAGS` in `struct p_uuids`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct UuidFlags(pub u64);

impl UuidFlags {
    /// The sender offers to discard its data to resolve a split brain.
    pub const DISCARD_MY_DATA: u64 = 1;
    /// The sender crashed while it was Primary.
    pub const CRASHED_PRIMARY: u64 = 2;
    /// The sender's disk, which is being attached, is Inconsistent.
    pub const INCONSISTENT: u64 = 4;
    /// Both disks are declared identical, and the initial sync is skipped (`new-current-uuid
    /// --clear-bitmap`).
    pub const SKIP_INITIAL_SYNC: u64 = 8;
    /// Lockstep's own, which the kernel ignores: the sender lets `DISCARD_MY_DATA` overrule its `after-sb` policies.
    pub const OBEYS_CHOICE: u64 = 1 << 48;
}

/// A device's sizes and request limits (`struct p_sizes`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sizes {
    /// The usable size of the sender's disk in sectors, or 0 if it is diskless.
    pub d_size: u64,
    /// The configured size in sectors, or 0 if none is set.
    pub u_size: u64,
    /// The current device size in sectors.
    pub c_size: u64,
    /// The largest request that the sender accepts, in bytes.
    pub max_bio_size: u32,
    /// Obsolete and always 0.
    pub queue_order_type: u16,
    /// The flags of a resize (`enum dds_flags`).
    pub dds_flags: u16,
    /// The queue limits of the sender's disk. Present if the `WSAME` feature was negotiated.
    pub limits: Option<QueueLimits>,
}

/// The queue limits of the sender's backing device. Sizes are in bytes (`struct o_qlim`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct QueueLimits {
    pub physical_block_size: u32,
    pub logical_block_size: u32,
    pub alignment_offset: u32,
    /// The smallest efficient request size.
    pub io_min: u32,
    /// The optimal request size, or 0.
    pub io_opt: u32,
    /// Non-zero if the disk supports discards.
    pub discard_enabled: u8,
    /// Non-zero if discarded ranges read as zeroes.
    pub discard_zeroes_data: u8,
    /// Non-zero if the disk supports WRITE SAME.
    pub write_same_capable: u8,
}

/// A node's offer of protocol versions and features (`struct p_connection_features`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Features {
    /// The oldest supported protocol version.
    pub protocol_min: u32,
    /// The supported optional features (`DRBD_FF_*`).
    pub feature_flags: u32,
    /// The newest supported protocol version.
    pub protocol_max: u32,
}

impl Features {
    /// The node supports `P_TRIM` (`DRBD_FF_TRIM`).
    pub const TRIM: u32 = 1;
    /// The node supports `P_RS_THIN_REQ` (`DRBD_FF_THIN_RESYNC`).
    pub const THIN_RESYNC: u32 = 2;
    /// The node supports `P_WSAME`, and queue limits in `P_SIZES` (`DRBD_FF_WSAME`).
    pub const WSAME: u32 = 4;
    /// The node supports `P_ZEROES` (`DRBD_FF_WZEROES`).
    pub const WZEROES: u32 = 8;
}

/// The wire encoding of `union drbd_state`. From the lowest bit: role (2 bits), peer (2), conn (5), disk (4),
/// pdsk (4), then single flags.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct StateWord(pub u32);

impl StateWord {
    /// Encodes the five state fields, with all flags clear.
    pub fn new(role: Role, peer: Role, conn: ConnectionState, disk: DiskState, pdsk: DiskState) -> Self {
        Self(
            u32::from(role.0)
                | u32::from(peer.0) << 2
                | u32::from(conn.0) << 4
                | u32::from(disk.0) << 9
                | u32::from(pdsk.0) << 13,
        )
    }

    /// The sender's role.
    pub fn role(self) -> Role {
        Role((self.0 & 3) as u8)
    }

    /// The receiver's role, as the sender knows it.
    pub fn peer(self) -> Role {
        Role((self.0 >> 2 & 3) as u8)
    }

    /// The sender's connection state.
    pub fn conn(self) -> ConnectionState {
        ConnectionState((self.0 >> 4 & 31) as u8)
    }

    /// The state of the sender's disk.
    pub fn disk(self) -> DiskState {
        DiskState((self.0 >> 9 & 15) as u8)
    }

    /// The state of the receiver's disk, as the sender knows it.
    pub fn pdsk(self) -> DiskState {
        DiskState((self.0 >> 13 & 15) as u8)
    }

    /// I/O is suspended by `suspend-io`.
    pub const SUSP: u32 = 1 << 17;
    /// The resync is paused by a `resync-after` dependency.
    pub const AFTR_ISP: u32 = 1 << 18;
    /// The resync is paused by the sender's peer.
    pub const PEER_ISP: u32 = 1 << 19;
    /// The resync is paused by `pause-sync`.
    pub const USER_ISP: u32 = 1 << 20;
}
