//! The clean disconnect, which both nodes agree on so that neither treats it as a failure.
//!
//! Upstream: `conn_try_disconnect` (drbd_nl.c), `receive_req_conn_state` (drbd_receiver.c).

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::StateWord;

use crate::event::Ticket;
use crate::link::{Asked, Outdates};
use crate::resource::Resource;
use crate::state::{State, code, mirrored, refused};

/// The bit position of the local disk state in a state word.
const DISK_SHIFT: u32 = 9;
const PEER_DISK_SHIFT: u32 = 13;

/// The mask of a disk state, before shifting.
const DISK_MASK: u32 = 15;

impl Resource {
    /// Asks the peer for consent to disconnect. A Primary with a fencing policy also asks it to outdate its
    /// disk.
    pub(crate) fn leave_fencing(&mut self, ticket: Ticket) {
        match self.parting_fault(|state| State { conn: C::Disconnecting, ..state }) {
            None => self.ask_to_leave(ticket, Outdates::Nobody),
            Some(code::PRIMARY_NOP) => self.ask_to_leave(ticket, Outdates::Peer),
            Some(number) => self.answer(ticket, Err(refused(number))),
        }
    }

    /// Returns the error code if the disconnect is invalid for any volume, for example because a Primary
    /// would lose its last UpToDate disk (`conn_is_valid_transition`).
    fn parting_fault(&self, after: impl Fn(State) -> State) -> Option<i32> {
        let primaries = self.primaries();
        let states = self.devices.values().map(|d| d.state);
        states.map(|os| os.check(State::sanitized(after(os)), primaries, false)).find_map(Result::err)
    }

    fn ask_to_leave(&mut self, ticket: Ticket, outdates: Outdates) {
        let (mut mask, mut val) = (31 << 4, u32::from(C::Disconnecting.0) << 4);
        let shift = match outdates {
            Outdates::Nobody => None,
            Outdates::Peer => Some(PEER_DISK_SHIFT),
            Outdates::Us => Some(DISK_SHIFT),
        };
        if let Some(shift) = shift {
            mask |= DISK_MASK << shift;
            val |= u32::from(D::Outdated.0) << shift;
        }
        self.link.asked = Some(Asked::Disconnect { ticket, outdates });
        self.send_leave_request(StateWord(mask), StateWord(val));
    }

    /// Handles the peer's request to disconnect.
    pub(crate) fn connection_change_asked(&mut self, mask: StateWord, val: StateWord) {
        let leaving = val.conn() == C::Disconnecting;
        let (mask, val) = (mirrored(mask), mirrored(val));
        let outdated = |asked: D, value: D, present: D| {
            let is_meant = asked != D::Diskless && value == D::Outdated && present > D::Outdated;
            if is_meant { D::Outdated } else { present }
        };
        let after = |state: State| {
            let disk = outdated(mask.disk, val.disk, state.disk);
            let pdsk = outdated(mask.pdsk, val.pdsk, state.pdsk);
            State { conn: C::TearDown, disk, pdsk, ..state }
        };
        let fault = if leaving { self.parting_fault(after) } else { Some(code::IN_TRANSIENT_STATE) };
        let reply = fault.unwrap_or(code::SUCCESS);
        self.answer_about_connection(reply);
        if reply == code::SUCCESS {
            self.link.state = C::TearDown;
            for volume in self.volumes() {
                if let Some(state) = self.devices.get(&volume).map(|d| d.state) {
                    self.transition(volume, after(state));
                }
            }
        }
    }

    /// Handles the peer's reply to a disconnect request.
    pub(crate) fn connection_change_answered(&mut self, reply: i32) {
        let Some(Asked::Disconnect { ticket, outdates }) = self.link.asked else { return };
        self.link.asked = None;
        if reply < code::SUCCESS {
            return self.leaving_refused(ticket, outdates);
        }
        if outdates != Outdates::Nobody {
            self.link.state = C::Disconnecting;
            for volume in self.volumes() {
                let Some(state) = self.devices.get(&volume).map(|d| d.state) else { continue };
                let next = match outdates {
                    Outdates::Us => State { disk: state.disk.min(D::Outdated), ..state },
                    // This includes a diskless peer: after the disconnect its disk would be DUnknown and need
                    // fencing.
                    _ if state.pdsk != D::Inconsistent => State { pdsk: D::Outdated, ..state },
                    _ => state,
                };
                self.transition(volume, State { conn: C::Disconnecting, ..next });
            }
        }
        self.stand_alone();
        self.answer(ticket, Ok(Vec::new()));
    }

    /// Retries a refused disconnect with the local disk outdated, which is usually what the peer requires.
    fn leaving_refused(&mut self, ticket: Ticket, outdates: Outdates) {
        if outdates != Outdates::Nobody {
            return self.answer(ticket, Err(refused(code::CW_FAILED_BY_PEER)));
        }
        if self.devices.values().all(|d| d.state.disk >= D::Outdated) {
            return self.ask_to_leave(ticket, Outdates::Us);
        }
        self.stand_alone();
        self.answer(ticket, Ok(Vec::new()));
    }
}
