//! Cluster-wide state changes, which need the peer's consent (`P_STATE_CHG_REQ`, `P_STATE_CHG_REPLY`).

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Packet, StateWord};

use crate::event::Level;
use crate::link::Asked;
use crate::protocol_version::CONNECTION_HAS_VOLUMES;
use crate::resource::Resource;
use crate::state::{State, code, mirrored};
use crate::verify::is_verifying;

impl Resource {
    /// Validates and applies a state change that the peer requests, and replies (`receive_req_state`).
    pub(crate) fn state_change_asked(&mut self, volume: u16, mask: StateWord, val: StateWord) {
        if self.concerns_connection(val) {
            return self.connection_change_asked(mask, val);
        }
        let concurrent = self.link.resolves_conflicts
            && self.link.asked.as_ref().is_some_and(|asked| asked.concerns(volume));
        let primaries = self.primaries();
        let introducing = self.link.is_introducing();
        let Some(device) = self.devices.get(&volume) else { return };
        let os = device.state;
        let (mask, val) = (mirrored(mask), mirrored(val));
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
        let orders = matches!(val.conn, C::StartingSyncS | C::StartingSyncT | C::VerifyT);
        let verify_fault = is_verifying(val.conn).then(|| self.verify_fault(os, val.conn)).flatten();
        let not_served =
            (mask.conn != C::StandAlone && !orders) || (mask.disk != D::Diskless && val.disk != D::Outdated);
        // The peer wrongly considers the local disk UpToDate, or it would not ask to detach.
        let takes_last_data = os.peer == Role::Primary
            && os.disk < D::UpToDate
            && os.pdsk == D::UpToDate
            && ns.pdsk <= D::Failed;
        let ns = State::sanitized(ns);
        let reply = if not_served {
            code::NOT_SUPPORTED
        } else if concurrent || (ns.role == Role::Primary && self.is_demoting(volume)) {
            code::CONCURRENT_STATE_CHANGE
        } else if ns == os {
            code::NOTHING_TO_DO
        } else if takes_last_data {
            code::NO_UP_TO_DATE_DISK
        } else if let Some(number) = verify_fault {
            number
        } else {
            os.check(ns, primaries, introducing).err().unwrap_or(code::SUCCESS)
        };
        if reply == code::SUCCESS {
            self.transition(volume, ns);
        }
        self.link.send_meta(&mut self.turn, volume, Packet::StateChgReply(reply));
    }

    pub(crate) fn state_change_answered(&mut self, volume: u16, reply: i32) {
        if self.link.agreed.protocol < CONNECTION_HAS_VOLUMES
            && matches!(self.link.asked, Some(Asked::Disconnect { .. }))
        {
            return self.connection_change_answered(reply);
        }
        // The peer's reason goes to the log. The command only reports that the peer refused (`got_RqSReply`).
        let reply = if reply < code::SUCCESS {
            let text = format!("Requested state change failed by peer: ({reply})");
            self.turn.log(Level::Error, text);
            code::CW_FAILED_BY_PEER
        } else {
            reply
        };
        match self.link.asked.take() {
            Some(Asked::Primary(promotion)) if promotion.volume == volume => {
                self.promotion_answered(promotion, reply);
            }
            Some(Asked::Resync { ticket, volume: asked, side: C::VerifyS }) if asked == volume => {
                self.verify_answered(ticket, volume, reply);
            }
            Some(Asked::Detach { ticket, volume: asked }) if asked == volume => {
                self.detach_answered(ticket, volume, reply);
            }
            Some(Asked::Resync { ticket, volume: asked, side }) if asked == volume => {
                self.resync_answered(ticket, volume, side, reply);
            }
            other => self.link.asked = other,
        }
    }
}
