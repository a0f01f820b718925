//! Behaviour that depends on the negotiated protocol version. docs/dev/drbd-protocol.md has the full table.
//! Differences in packet layout are handled in `drbd_format`.

use drbd_format::wire::{Agreed, DataFlags, Features, PROTOCOL_MAX, PROTOCOL_MIN};

/// The first protocol version in which the sync source waits for the target to report the end of a resync.
pub(crate) const PROTOCOL_TARGET_REPORTS_END: u32 = 96;

/// The first protocol version that can skip the initial resync (`new-current-uuid --clear-bitmap`).
pub(crate) const PROTOCOL_SKIP_INITIAL_SYNC: u32 = 90;

/// The first protocol version that supports `connect --tentative`.
pub(crate) const PROTOCOL_TENTATIVE: u32 = 92;

/// The first protocol version with the FUA, flush and discard flags on writes.
const PROTOCOL_WRITE_FLAGS: u32 = 95;

/// The first protocol version with volumes, connection-wide state change requests, online changes of
/// settings, and per-write acknowledgement flags.
pub(crate) const PROTOCOL_VOLUMES: u32 = 100;

/// Builds the `P_CONNECTION_FEATURES` packet. Feature flags are offered only together with the newest
/// protocol version.
pub(crate) fn offered_features(protocol_max: u32) -> Features {
    let all = Features::TRIM | Features::THIN_RESYNC | Features::WSAME | Features::WZEROES;
    let feature_flags = if protocol_max >= PROTOCOL_MAX { all } else { 0 };
    Features { protocol_min: PROTOCOL_MIN, feature_flags, protocol_max }
}

/// Removes the write flags that the negotiated version does not define (`bio_flags_to_wire`,
/// `drbd_send_dblock`).
pub(crate) fn known_flags(flags: DataFlags, agreed: &Agreed) -> DataFlags {
    let mut known = DataFlags::MAY_SET_IN_SYNC.0 | DataFlags::SYNC.0;
    if agreed.protocol >= PROTOCOL_WRITE_FLAGS {
        known |= DataFlags::FUA.0 | DataFlags::FLUSH.0 | DataFlags::DISCARD.0 | DataFlags::ZEROES.0;
    }
    if agreed.protocol >= PROTOCOL_VOLUMES {
        known |= DataFlags::SEND_RECEIVE_ACK.0 | DataFlags::SEND_WRITE_ACK.0;
    }
    DataFlags(flags.0 & known)
}

/// Returns the size of the largest read reply that the negotiated version can carry.
pub(crate) fn reply_bytes_max(agreed: &Agreed) -> u64 {
    // Versions 95 to 99 limit the size of requests, but their header can describe any reply.
    if agreed.protocol < PROTOCOL_WRITE_FLAGS {
        u64::from(agreed.bio_bytes_max())
    } else {
        drbd_format::wire::BIO_BYTES_MAX as u64
    }
}

/// The block ID that marks resync requests and their acknowledgements (`ID_SYNCER`).
pub const ID_SYNCER: u64 = u64::MAX;

/// The `block_id` of a `P_NEG_RS_DREPLY` whose sender stays the sync source, and keeps replicating, until the target
/// ends the resync. Only then may the target ask again and become UpToDate. Other implementations ignore the field.
pub(crate) const ID_ASK_AGAIN: u64 = u64::from_be_bytes(*b"LKSTAGIN");

/// The largest request accepted from the peer (`DRBD_MAX_BIO_SIZE`).
pub(crate) const REQUEST_BYTES_MAX: u64 = 1 << 20;
