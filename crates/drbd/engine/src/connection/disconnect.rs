//! The clean disconnect, which both nodes agree on so that neither treats it as a failure.
//!
//! Upstream: `conn_try_disconnect` (drbd_nl.c), `receive_req_conn_state` (drbd_receiver.c).

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Packet, StateWord};

use crate::admin::refusal::refused;
use crate::connection::protocol_version::PROTOCOL_VOLUMES;
use crate::event::CommandId;
use crate::resource::Resource;
use crate::state::pending_change::{Outdates, PendingStateChange};
use crate::state::{State, mirrored};

/// The bit position of the local disk state in a state word.
const DISK_SHIFT: u32 = 9;

const PEER_DISK_SHIFT: u32 = 13;

/// The mask of a disk state, before shifting.
const DISK_MASK: u32 = 15;

impl Resource {
    /// Handles the `Disconnect` command. Unless forced, asks the peer first, so that it does not treat the
    /// disconnect as a failure.
    pub(crate) fn disconnect(&mut self, ticket: CommandId, force: bool) {
        if self.connection.configuration().is_none() {
            return self.ctx.reply(ticket, Ok(Vec::new()));
        }
        if !force && self.connection.pending_change.is_some() {
            return self.ctx.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        if force || !self.connection.is_open() || self.connection.state() < C::Connected {
            self.go_standalone();
            return self.ctx.reply(ticket, Ok(Vec::new()));
        }
        self.try_disconnect(ticket);
    }

    /// Asks the peer for consent to disconnect. A Primary with a fencing policy also asks it to outdate its
    /// disk.
    fn try_disconnect(&mut self, ticket: CommandId) {
        match self.disconnect_error(|state| State { conn: C::Disconnecting, ..state }) {
            None => self.request_disconnect(ticket, Outdates::Neither),
            Some(code::PRIMARY_NOP) => self.request_disconnect(ticket, Outdates::Peer),
            Some(error_code) => self.ctx.reply(ticket, Err(refused(error_code))),
        }
    }

    /// Returns the error code if the disconnect is invalid for any volume, for example because a Primary
    /// would lose its last UpToDate disk (`conn_is_valid_transition`).
    fn disconnect_error(&self, after: impl Fn(State) -> State) -> Option<i32> {
        let primaries = self.devices.primaries(&self.connection);
        let states = self.devices.iter().map(|d| d.state());
        states.map(|os| os.check(State::sanitized(after(os)), primaries, false)).find_map(Result::err)
    }

    fn request_disconnect(&mut self, ticket: CommandId, outdates: Outdates) {
        let mut mask = 31 << 4;
        let mut val = u32::from(C::Disconnecting.0) << 4;
        let shift = match outdates {
            Outdates::Neither => None,
            Outdates::Peer => Some(PEER_DISK_SHIFT),
            Outdates::Local => Some(DISK_SHIFT),
        };
        if let Some(shift) = shift {
            mask |= DISK_MASK << shift;
            val |= u32::from(D::Outdated.0) << shift;
        }
        self.connection.pending_change = Some(PendingStateChange::Disconnect { ticket, outdates });
        self.send_disconnect_request(StateWord(mask), StateWord(val));
    }

    /// Handles the peer's request to disconnect.
    pub(crate) fn disconnect_request_received(&mut self, mask: StateWord, val: StateWord) {
        let leaving = val.conn() == C::Disconnecting;
        let mask = mirrored(mask);
        let val = mirrored(val);
        let outdated = |mask_state: D, value: D, present: D| {
            let is_meant = mask_state != D::Diskless && value == D::Outdated && present > D::Outdated;
            if is_meant { D::Outdated } else { present }
        };
        let after = |state: State| {
            let disk = outdated(mask.disk, val.disk, state.disk);
            let pdsk = outdated(mask.pdsk, val.pdsk, state.pdsk);
            State { conn: C::TearDown, disk, pdsk, ..state }
        };
        let fault = if leaving { self.disconnect_error(after) } else { Some(code::IN_TRANSIENT_STATE) };
        let reply = fault.unwrap_or(code::SUCCESS);
        self.send_disconnect_reply(reply);
        if reply == code::SUCCESS {
            self.connection.enter_state(C::TearDown);
            for volume in self.devices.volumes() {
                let state = self.devices[volume].state();
                self.apply_state_change(volume, after(state));
            }
        }
    }

    /// Handles the peer's reply to a disconnect request.
    pub(crate) fn disconnect_reply_received(&mut self, reply: i32) {
        let Some(PendingStateChange::Disconnect { ticket, outdates }) = self.connection.pending_change else {
            return;
        };
        self.connection.pending_change = None;
        if reply < code::SUCCESS {
            return self.disconnect_refused(ticket, outdates);
        }
        if outdates != Outdates::Neither {
            self.connection.enter_state(C::Disconnecting);
            for volume in self.devices.volumes() {
                let state = self.devices[volume].state();
                let next = match outdates {
                    Outdates::Local => State { disk: state.disk.min(D::Outdated), ..state },
                    // This includes a diskless peer: after the disconnect its disk would be DUnknown and need
                    // fencing.
                    _ if state.pdsk != D::Inconsistent => State { pdsk: D::Outdated, ..state },
                    _ => state,
                };
                self.apply_state_change(volume, State { conn: C::Disconnecting, ..next });
            }
        }
        self.go_standalone();
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Handles the peer's refusal of a disconnect request. If neither disk was to be outdated, retries with
    /// an offer to outdate the local disk, which is usually what the peer requires, or goes StandAlone if a
    /// local disk is worse than Outdated. Otherwise fails the command.
    fn disconnect_refused(&mut self, ticket: CommandId, outdates: Outdates) {
        if outdates != Outdates::Neither {
            return self.ctx.reply(ticket, Err(refused(code::CW_FAILED_BY_PEER)));
        }
        if self.devices.iter().all(|d| d.state().disk >= D::Outdated) {
            return self.request_disconnect(ticket, Outdates::Local);
        }
        self.go_standalone();
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Sends a disconnect request in the packet type that the negotiated version uses
    /// (`conn_send_state_req`).
    fn send_disconnect_request(&mut self, mask: StateWord, val: StateWord) {
        let packet = if self.connection.agreed().protocol >= PROTOCOL_VOLUMES {
            Packet::ConnStChgReq { mask, val }
        } else {
            Packet::StateChgReq { mask, val }
        };
        self.connection.send(&mut self.ctx, 0, packet, None);
    }

    /// Replies to a disconnect request in the packet type that the negotiated version uses
    /// (`conn_send_sr_reply`).
    fn send_disconnect_reply(&mut self, reply: i32) {
        let packet = if self.connection.agreed().protocol >= PROTOCOL_VOLUMES {
            Packet::ConnStChgReply(reply)
        } else {
            Packet::StateChgReply(reply)
        };
        self.connection.send_meta(&mut self.ctx, 0, packet);
    }
}
