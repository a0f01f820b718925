//! The packet type numbers (`enum drbd_packet`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::names::wire_names;

wire_names! {
    /// The type of a packet. It displays as upstream's identifier, and preserves unknown numbers.
    Command(u16), "packet" {
        /// Replicates an application write.
        Data = 0x00, "P_DATA";
        /// Carries the data for a `DataRequest`.
        DataReply = 0x01, "P_DATA_REPLY";
        /// Carries the data for a resync request.
        RsDataReply = 0x02, "P_RS_DATA_REPLY";
        /// Closes an epoch of writes.
        Barrier = 0x03, "P_BARRIER";
        /// Carries an uncompressed part of the bitmap.
        Bitmap = 0x04, "P_BITMAP";
        /// Obsolete; DRBD 8.4 never sends it.
        BecomeSyncTarget = 0x05, "P_BECOME_SYNC_TARGET";
        /// Obsolete; DRBD 8.4 never sends it.
        BecomeSyncSource = 0x06, "P_BECOME_SYNC_SOURCE";
        /// Hints that a burst of writes has ended.
        UnplugRemote = 0x07, "P_UNPLUG_REMOTE";
        /// Requests data for an application read.
        DataRequest = 0x08, "P_DATA_REQUEST";
        /// Requests data for the resync.
        RsDataRequest = 0x09, "P_RS_DATA_REQUEST";
        /// Carries the resync parameters, up to protocol version 88.
        SyncParam = 0x0a, "P_SYNC_PARAM";
        /// Carries the connection's settings during the handshake.
        Protocol = 0x0b, "P_PROTOCOL";
        /// Carries a device's generation UUIDs.
        Uuids = 0x0c, "P_UUIDS";
        /// Carries a device's sizes and queue limits.
        Sizes = 0x0d, "P_SIZES";
        /// Carries a device's state.
        State = 0x0e, "P_STATE";
        /// Carries the sync UUID of a resync that is starting.
        SyncUuid = 0x0f, "P_SYNC_UUID";
        /// Carries a challenge for CRAM-HMAC authentication.
        AuthChallenge = 0x10, "P_AUTH_CHALLENGE";
        /// Carries the response to an authentication challenge.
        AuthResponse = 0x11, "P_AUTH_RESPONSE";
        /// Requests the peer's consent to a change of a device's state.
        StateChgReq = 0x12, "P_STATE_CHG_REQ";
        /// Checks that the peer is alive.
        Ping = 0x13, "P_PING";
        /// Answers a `Ping`.
        PingAck = 0x14, "P_PING_ACK";
        /// Acknowledges that a write was received (protocol B).
        RecvAck = 0x15, "P_RECV_ACK";
        /// Acknowledges that a write is on the disk (protocol C).
        WriteAck = 0x16, "P_WRITE_ACK";
        /// Acknowledges that a write is on the disk and its range is in sync.
        RsWriteAck = 0x17, "P_RS_WRITE_ACK";
        /// Rejects a write that a concurrent write has replaced.
        Superseded = 0x18, "P_SUPERSEDED";
        /// Reports that a write has failed.
        NegAck = 0x19, "P_NEG_ACK";
        /// Reports that the read for a `DataRequest` has failed.
        NegDreply = 0x1a, "P_NEG_DREPLY";
        /// Reports that the read for a resync or verify request has failed.
        NegRsDreply = 0x1b, "P_NEG_RS_DREPLY";
        /// Confirms that an epoch is durable.
        BarrierAck = 0x1c, "P_BARRIER_ACK";
        /// Answers a `StateChgReq` with a result code.
        StateChgReply = 0x1d, "P_STATE_CHG_REPLY";
        /// Requests a block's digest for online verify.
        OvRequest = 0x1e, "P_OV_REQUEST";
        /// Carries a block's digest for online verify.
        OvReply = 0x1f, "P_OV_REPLY";
        /// Reports whether a verified block's digests were equal.
        OvResult = 0x20, "P_OV_RESULT";
        /// Requests a resync block unless it matches the enclosed digest.
        CsumRsRequest = 0x21, "P_CSUM_RS_REQUEST";
        /// Answers a `CsumRsRequest` whose digest matches.
        RsIsInSync = 0x22, "P_RS_IS_IN_SYNC";
        /// Carries the resync parameters, from protocol version 89 on.
        SyncParam89 = 0x23, "P_SYNC_PARAM89";
        /// Carries a run-length encoded part of the bitmap.
        CompressedBitmap = 0x24, "P_COMPRESSED_BITMAP";
        /// An obsolete latency probe, which the receiver ignores.
        DelayProbe = 0x27, "P_DELAY_PROBE";
        /// Tells the peer to mark a range as out of sync.
        OutOfSync = 0x28, "P_OUT_OF_SYNC";
        /// Declines a resync request, which the target may repeat later.
        RsCancel = 0x29, "P_RS_CANCEL";
        /// Requests the peer's consent to a change of the connection's state.
        ConnStChgReq = 0x2a, "P_CONN_ST_CHG_REQ";
        /// Answers a `ConnStChgReq` with a result code.
        ConnStChgReply = 0x2b, "P_CONN_ST_CHG_REPLY";
        /// Rejects a conflicting write, which the sender must retry.
        RetryWrite = 0x2c, "P_RETRY_WRITE";
        /// Carries changed settings on an established connection.
        ProtocolUpdate = 0x2d, "P_PROTOCOL_UPDATE";
        /// Replicates a discard.
        Trim = 0x31, "P_TRIM";
        /// Requests a resync block, and accepts `RsDeallocated` as the reply.
        RsThinReq = 0x32, "P_RS_THIN_REQ";
        /// Answers an `RsThinReq` for a range that holds only zeroes.
        RsDeallocated = 0x33, "P_RS_DEALLOCATED";
        /// Replicates a WRITE SAME: one block that is repeated over a range.
        Wsame = 0x34, "P_WSAME";
        /// Replicates a request to zero a range.
        Zeroes = 0x36, "P_ZEROES";
        /// Identifies a new socket as the meta socket.
        InitialMeta = 0xfff1, "P_INITIAL_META";
        /// Identifies a new socket as the data socket.
        InitialData = 0xfff2, "P_INITIAL_DATA";
        /// Offers a range of protocol versions and feature flags.
        ConnectionFeatures = 0xfffe, "P_CONNECTION_FEATURES";
    }
}

impl Command {
    /// Whether the packet is sent before version negotiation, and so always uses the oldest header form.
    pub const fn precedes_agreement(self) -> bool {
        matches!(self, Self::InitialMeta | Self::InitialData | Self::ConnectionFeatures)
    }
}
