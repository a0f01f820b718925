//! Behaviour that depends on the negotiated protocol version. docs/drbd-protocol.md has the full table.
//! Differences in packet layout are handled in `drbd_format`.

use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{Agreed, DataFlags, Features, PROTOCOL_MAX, PROTOCOL_MIN, Packet, StateWord};

use crate::event::Level;
use crate::resource::Resource;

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

impl Resource {
    /// Limits the protocol version offered in future handshakes. The value is clamped to [`PROTOCOL_MIN`] and
    /// [`PROTOCOL_MAX`].
    pub fn limit_protocol(&mut self, protocol_max: u32) {
        self.link.protocol_max = protocol_max.clamp(PROTOCOL_MIN, PROTOCOL_MAX);
    }

    /// Whether the negotiated version can address all configured volumes. Logs an error if not.
    pub(crate) fn volumes_fit_protocol(&mut self) -> bool {
        let protocol = self.link.agreed.protocol;
        let fit = protocol >= PROTOCOL_VOLUMES || self.devices.keys().all(|&volume| volume == 0);
        if !fit {
            let text = format!("protocol version {protocol} knows no volumes but 0, and there are more here");
            self.turn.log(Level::Error, text);
        }
        fit
    }

    /// Sends a disconnect request in the packet type that the negotiated version uses
    /// (`conn_send_state_req`).
    pub(crate) fn send_disconnect_request(&mut self, mask: StateWord, val: StateWord) {
        let packet = if self.link.agreed.protocol >= PROTOCOL_VOLUMES {
            Packet::ConnStChgReq { mask, val }
        } else {
            Packet::StateChgReq { mask, val }
        };
        self.link.send(&mut self.turn, 0, packet, None);
    }

    /// Whether a `P_STATE_CHG_REQ` is really a disconnect request, for which older versions have no packet of
    /// their own.
    pub(crate) fn is_legacy_disconnect_request(&self, val: StateWord) -> bool {
        self.link.agreed.protocol < PROTOCOL_VOLUMES && val.conn() == C::Disconnecting
    }

    /// Replies to a disconnect request in the packet type that the negotiated version uses
    /// (`conn_send_sr_reply`).
    pub(crate) fn send_disconnect_reply(&mut self, reply: i32) {
        let packet = if self.link.agreed.protocol >= PROTOCOL_VOLUMES {
            Packet::ConnStChgReply(reply)
        } else {
            Packet::StateChgReply(reply)
        };
        self.link.send_meta(&mut self.turn, 0, packet);
    }
}
