//! Cluster-wide state changes, which need the peer's consent (`P_STATE_CHG_REQ`, `P_STATE_CHG_REPLY`).

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Packet, StateWord};

use crate::connection::protocol_version::PROTOCOL_VOLUMES;
use crate::event::Level;
use crate::metadata::waiters::OnDurable;
use crate::resource::Resource;
use crate::state::pending_change::PendingStateChange;
use crate::state::{State, mirrored};
use crate::verify::commands::verify_error;
use crate::verify::run::is_verifying;

impl Resource {
    /// Validates and applies a state change that the peer requests, and replies (`receive_req_state`).
    pub(crate) fn state_change_request_received(&mut self, volume: u16, mask: StateWord, val: StateWord) {
        if self.is_legacy_disconnect_request(val) {
            return self.disconnect_request_received(mask, val);
        }
        let concurrent = self.connection.sockets.resolves_conflicts()
            && self.connection.pending_change.as_ref().is_some_and(|pending| pending.conflicts_with(volume));
        let primaries = self.devices.primaries(&self.connection);
        let is_exchanging_state = self.connection.is_exchanging_state();
        let device = &self.devices[volume];
        let os = device.state();
        let mask = mirrored(mask);
        let val = mirrored(val);
        let mut ns = os;
        if mask.peer != Role::Unknown {
            ns.peer = val.peer;
        }
        if mask.pdsk != D::Diskless {
            ns.pdsk = val.pdsk;
        }
        if mask.disk != D::Diskless {
            ns.disk = val.disk;
        }
        if mask.conn != C::StandAlone {
            ns.conn = val.conn;
        }
        // The peer may outdate the local disk, or start a full resync or a verify. It may change no other
        // local state.
        let starts_sync_or_verify = matches!(val.conn, C::StartingSyncS | C::StartingSyncT | C::VerifyT);
        let verify_fault =
            is_verifying(val.conn).then(|| verify_error(&self.connection, os, val.conn)).flatten();
        let is_unsupported = (mask.conn != C::StandAlone && !starts_sync_or_verify)
            || (mask.disk != D::Diskless && val.disk != D::Outdated);
        // The peer wrongly considers the local disk UpToDate, or it would not ask to detach.
        let takes_last_data = os.peer == Role::Primary
            && os.disk < D::UpToDate
            && os.pdsk == D::UpToDate
            && ns.pdsk <= D::Failed;
        let ns = State::sanitized(ns);
        let reply = if is_unsupported {
            code::NOT_SUPPORTED
        } else if concurrent || (ns.role == Role::Primary && self.role_changes.is_demoting(volume)) {
            code::CONCURRENT_STATE_CHANGE
        } else if let Some(error_code) = os.full_resync_error(val.conn) {
            error_code
        } else if ns == os {
            code::NOTHING_TO_DO
        } else if takes_last_data {
            code::NO_UP_TO_DATE_DISK
        } else if let Some(error_code) = verify_fault {
            error_code
        } else {
            os.check(ns, primaries, is_exchanging_state).err().unwrap_or(code::SUCCESS)
        };
        // After a crash with the end of its resync unrecorded, this node would be the source again (rule 34), and
        // would overwrite what the new Primary has written.
        let must_wait = os.peer != Role::Primary
            && ns.peer == Role::Primary
            && device.disk.as_ref().is_some_and(|disk| disk.sync.is_resync_end_pending());
        if reply == code::SUCCESS {
            self.apply_state_change(volume, ns);
            if must_wait {
                let incarnation = self.connection.incarnation();
                return self
                    .metadata_writer()
                    .when_durable(volume, OnDurable::AgreeToPromotion { incarnation });
            }
        }
        self.connection.send_meta(&mut self.ctx, volume, Packet::StateChgReply(reply));
    }

    /// Sends the deferred consent to the peer's promotion, if the connection that asked for it still exists.
    pub(crate) fn agree_to_promotion(&mut self, volume: u16, incarnation: u64) {
        if incarnation == self.connection.incarnation() {
            self.connection.send_meta(&mut self.ctx, volume, Packet::StateChgReply(code::SUCCESS));
        }
    }

    pub(crate) fn state_change_reply_received(&mut self, volume: u16, reply: i32) {
        if self.connection.agreed().protocol < PROTOCOL_VOLUMES
            && matches!(self.connection.pending_change, Some(PendingStateChange::Disconnect { .. }))
        {
            return self.disconnect_reply_received(reply);
        }
        // The peer's reason goes to the log. The command only reports that the peer refused (`got_RqSReply`).
        let reply = if reply < code::SUCCESS {
            let text = format!("Requested state change failed by peer: ({reply})");
            self.ctx.log(Level::Error, text);
            code::CW_FAILED_BY_PEER
        } else {
            reply
        };
        match self.connection.pending_change.take() {
            Some(PendingStateChange::Primary(promotion)) if promotion.volume == volume => {
                self.promotion_reply_received(promotion, reply);
            }
            Some(PendingStateChange::Resync { ticket, volume: pending, side: C::VerifyS })
                if pending == volume =>
            {
                self.verify_reply_received(ticket, volume, reply);
            }
            Some(PendingStateChange::Detach { ticket, volume: pending }) if pending == volume => {
                self.detach_reply_received(ticket, volume, reply);
            }
            Some(PendingStateChange::Resync { ticket, volume: pending, side }) if pending == volume => {
                self.resync_reply_received(ticket, volume, side, reply);
            }
            other => self.connection.pending_change = other,
        }
    }

    /// Whether a `P_STATE_CHG_REQ` is really a disconnect request, for which older versions have no packet of
    /// their own.
    fn is_legacy_disconnect_request(&self, val: StateWord) -> bool {
        self.connection.agreed().protocol < PROTOCOL_VOLUMES && val.conn() == C::Disconnecting
    }
}
