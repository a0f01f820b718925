//! Times in which the front waits: by order, while nobody has current data, and until the lost peer is fenced.
//!
//! Upstream: `susp`, `susp_nod`, `susp_fen` of a resource; `RQ_COMPLETION_SUSP`; what `_tl_restart` does with requests that
//! were under way (drbd_req.c): `RESEND`, `RESTART_FROZEN_DISK_IO`, `FAIL_FROZEN_DISK_IO`, `CONNECTION_LOST_WHILE_PENDING`.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::device::{Device, Leg};
use crate::event::{FrontFault, Level, Tag, Ticket};
use crate::resource::{Resource, Then};
use crate::state::State;
use crate::transfer_log::Sent;

/// `on-no-data-accessible suspend-io` (`OND_SUSPEND_IO`).
pub(crate) const SUSPEND_IO: u32 = 1;

/// Why the front waits.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Suspended {
    /// By order.
    pub user: bool,
    /// No current data within reach.
    pub no_data: bool,
    /// The peer is lost and not yet known to be kept from going on alone.
    pub fencing: bool,
}

/// What becomes of requests that have to wait.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Patience {
    /// They wait.
    #[default]
    Endless,
    /// They fail as soon as there are any.
    None,
    /// Some have failed, and so does everything after them.
    Lost,
}

impl Suspended {
    pub(crate) fn any(self) -> bool {
        self.user || self.no_data || self.fencing
    }
}

/// Primary, and the peer may go on alone.
fn may_diverge(state: State) -> bool {
    state.role == Role::Primary && state.conn < C::Connected && state.pdsk > D::Outdated
}

/// Primary without current data.
fn is_blind(state: State) -> bool {
    state.role == Role::Primary && state.disk < D::UpToDate && state.pdsk < D::UpToDate
}

impl Resource {
    /// A volume goes from one state to another: whether the front must wait from now on (`sanitize_state`).
    pub(crate) fn suspend_if_due(&mut self, volume: u16, os: State, ns: State) {
        if self.is_demoting(volume) {
            // Upstream is Secondary from the order on. The device is closed: a demotion that waited for data or for the
            // lost peer would protect nobody, and might wait for ever.
            return;
        }
        let before = self.suspended;
        let stonith = self.devices.get(&volume).is_some_and(|d| d.fencing() == crate::fencing::STONITH);
        if stonith && may_diverge(ns) && !may_diverge(os) {
            self.suspended.fencing = true;
        }
        let waits = self.options.on_no_data_accessible == SUSPEND_IO;
        if waits && is_blind(ns) && !is_blind(os) {
            self.suspended.no_data = true;
        }
        self.tell_of_suspension(before);
    }

    /// The connection is about to be lost: whether the front must wait, before what was under way is judged.
    pub(crate) fn suspend_before_loss(&mut self, why: C) {
        for volume in self.volumes() {
            let Some(os) = self.devices.get(&volume).map(|d| d.state) else { continue };
            self.suspend_if_due(volume, os, State::sanitized(State { conn: why, ..os }));
        }
    }

    fn tell_of_suspension(&mut self, before: Suspended) {
        if before.any() != self.suspended.any() {
            let (from, to) = (u8::from(before.any()), u8::from(self.suspended.any()));
            self.turn.info(format_args!("susp( {from} -> {to} )"));
        }
    }

    /// Writes that the lost peer may not have on stable storage: out of sync, or kept to be judged when the front goes on.
    pub(crate) fn writes_lost(&mut self, lost: Vec<Sent>) {
        if self.suspended.fencing {
            return self.frozen.extend(lost);
        }
        self.writes_went(lost);
    }

    /// Writes that the peer does not have.
    pub(crate) fn writes_went(&mut self, lost: Vec<Sent>) {
        for sent in lost {
            let Some(device) = self.devices.get_mut(&sent.volume) else { continue };
            device.set_out_of_sync(sent.range);
            if let Some(disk) = device.disk.as_mut().filter(|_| !sent.extents.is_empty()) {
                disk.hot.release(&sent.extents, self.turn.now);
            }
        }
    }

    /// A part whose peer is lost, or that nobody could do: whether it stays until the front goes on.
    pub(crate) fn freeze(&mut self, volume: u16, tag: Tag) -> bool {
        let suspended = self.suspended;
        let Some(device) = self.devices.get_mut(&volume) else { return false };
        let is_current = device.state.disk == D::UpToDate;
        // A peer that is still to be filled from here loses it again to whatever disk comes back.
        let is_peer_current = device.state.pdsk == D::UpToDate;
        let Some(part) = device.parts.get_mut(&tag) else { return false };
        let kept = (part.local == Leg::Done && is_current) || (part.remote == Leg::Done && is_peer_current);
        part.frozen |= suspended.no_data && !kept;
        part.frozen
    }

    /// Whether parts that the lost peer was to do wait for it.
    pub(crate) fn waits_for_peer(&self) -> bool {
        self.suspended.fencing
    }

    /// What any turn may have brought: the peer or a disk is back, or the peer is known to be outdated.
    pub(crate) fn thaw_if_due(&mut self) {
        if !self.suspended.any() || self.devices.is_empty() {
            return;
        }
        let before = self.suspended;
        let all = |holds: &dyn Fn(State) -> bool| self.devices.values().all(|d| holds(d.state));
        let is_connected = self.link.is_open() && all(&|s| s.conn >= C::Connected);
        let is_peer_outdated = all(&|s| s.pdsk <= D::Outdated);
        let has_data = all(&|s| s.has_current_data());
        if is_connected {
            self.suspended.fencing = false;
            self.suspended.no_data &= !has_data;
            // With the peer's disk the two go on where they were: no generation of our own has begun.
            for device in self.devices.values_mut().filter(|d| d.state.pdsk >= D::Inconsistent) {
                device.new_generation_due = false;
            }
            self.begin_due_generations();
            if !self.suspended.no_data {
                self.begin_frozen_anew();
            }
        } else {
            if before.fencing && is_peer_outdated {
                // Also while the front waits for something else: the peer may come back from a loss of power. And before the
                // generation begins: should that fail with its disk, the peer must not be taken for one that has all.
                let lost = std::mem::take(&mut self.frozen);
                self.writes_went(lost);
                self.begin_due_generations();
                self.suspended.fencing = false;
            }
            self.suspended.no_data &= !has_data;
            // Whatever else the front waits for: who resumes it must find the writes on the disk that is back.
            if before.no_data && !self.suspended.no_data {
                self.restart_failed();
            }
            if !self.suspended.any() {
                self.give_up_frozen();
            }
        }
        self.tell_of_suspension(before);
    }

    /// The peer is back, and was never without power: what it did not acknowledge goes to it again (`RESEND`). What it did
    /// is on its disk, unless that is gone meanwhile.
    fn begin_frozen_anew(&mut self) {
        let has_disk = |device: &Device| device.state.pdsk >= D::Inconsistent;
        let (kept, lost) = std::mem::take(&mut self.frozen)
            .into_iter()
            .partition(|sent| self.devices.get(&sent.volume).is_some_and(has_disk));
        self.writes_went(lost);
        let kept: Vec<Sent> = kept;
        for sent in kept {
            let disk = self.devices.get_mut(&sent.volume).and_then(|d| d.disk.as_mut());
            if let Some(disk) = disk.filter(|_| !sent.extents.is_empty()) {
                disk.hot.release(&sent.extents, self.turn.now);
            }
        }
        self.restart_failed();
        self.epochs_moved();
    }

    /// Parts that wait begin once more.
    fn restart_failed(&mut self) {
        for volume in self.volumes() {
            for tag in self.frozen_parts(volume) {
                let Some(device) = self.devices.get_mut(&volume) else { continue };
                let Some(part) = device.parts.get_mut(&tag) else { continue };
                part.frozen = false;
                part.begins_anew = true;
                if part.epoch.is_none()
                    && let Some(disk) = device.disk.as_mut().filter(|_| !part.extents.is_empty())
                {
                    disk.hot.release(&part.extents, self.turn.now);
                }
                self.part_progressed(volume, tag);
            }
        }
    }

    /// The front goes on without the peer: what that may not have differs (`CONNECTION_LOST_WHILE_PENDING`).
    pub(crate) fn give_up_frozen(&mut self) {
        let lost = std::mem::take(&mut self.frozen);
        self.writes_went(lost);
        for volume in self.volumes() {
            for tag in self.frozen_parts(volume) {
                if let Some(part) = self.devices.get_mut(&volume).and_then(|d| d.parts.get_mut(&tag)) {
                    part.frozen = false;
                }
                self.part_progressed(volume, tag);
            }
        }
        self.epochs_moved();
    }

    fn frozen_parts(&self, volume: u16) -> Vec<Tag> {
        let parts = self.devices.get(&volume).map(|d| &d.parts);
        parts.into_iter().flatten().filter(|(_, part)| part.frozen).map(|(&tag, _)| tag).collect()
    }

    /// Generations that were to begin when contact was lost.
    pub(crate) fn begin_due_generations(&mut self) {
        for volume in self.volumes() {
            let Some(device) = self.devices.get_mut(&volume).filter(|d| d.new_generation_due) else {
                continue;
            };
            device.new_generation_due = false;
            if device.disk.is_some() {
                self.new_generation(volume);
            } else {
                let random = self.turn.random_u64();
                if let Some(device) = self.devices.get_mut(&volume) {
                    device.exposed = random;
                }
                let text =
                    "Resumed without access to data; please tear down before attempting to re-configure.";
                self.turn.log(Level::Warning, text);
            }
        }
    }

    /// What is written from here on is ours only. A disk that came back while the front waited for data has the generation
    /// that the lost peer has, too. (Upstream keeps it, and takes the two for equal when they meet.)
    fn go_on_alone(&mut self) {
        for volume in self.volumes() {
            let is_shared = |device: &Device| {
                let disk = device.disk.as_ref();
                device.state.role == Role::Primary
                    && disk.is_some_and(|disk| disk.generations.needs_another())
            };
            if self.devices.get(&volume).is_some_and(is_shared) {
                self.new_generation(volume);
            }
        }
    }

    /// The front is to let go (as DRBD 9's `secondary --force` has it): from now on nothing waits.
    pub(crate) fn give_up(&mut self, ticket: Ticket) {
        if self.role() == Role::Primary && self.patience == Patience::Endless {
            self.patience = Patience::None;
        }
        self.answer(ticket, Ok(Vec::new()));
    }

    /// What any turn may have made wait. Some of it is on our disk and not on the peer's: as after a crash, the next handshake finds out.
    pub(crate) fn fail_what_waits(&mut self) {
        if self.role() != Role::Primary {
            self.patience = Patience::Endless;
        }
        if self.patience == Patience::Endless || !self.is_held() {
            return;
        }
        let before = std::mem::take(&mut self.suspended);
        self.patience = Patience::Lost;
        for volume in self.volumes() {
            let Some(device) = self.devices.get_mut(&volume) else { continue };
            // Nothing that is written from here on is ever known outside.
            device.new_generation_due = false;
            device.writes.values_mut().for_each(|write| write.failed = true);
            // With the peer there everything under way is on both disks.
            let is_cut_off = device.state.conn < C::Connected;
            if let Some(disk) = device.disk.as_mut().filter(|_| is_cut_off) {
                disk.crashed_primary = true;
                disk.changed();
            }
            for held in std::mem::take(&mut device.held) {
                self.fail_front(volume, held.request, held.payload, FrontFault::Io);
            }
        }
        self.give_up_frozen();
        self.tell_of_suspension(before);
    }

    /// `suspend-io`.
    pub(crate) fn suspend_io(&mut self, ticket: Ticket) {
        let before = self.suspended;
        self.suspended.user = true;
        self.tell_of_suspension(before);
        self.answer(ticket, Ok(Vec::new()));
    }

    /// `resume-io`: whatever the reason, the front goes on with what there is.
    pub(crate) fn resume_io(&mut self, ticket: Ticket, volume: u16) {
        let before = self.suspended;
        self.begin_due_generations();
        self.suspended = Suspended::default();
        if self.link.is_open() && self.devices.values().all(|d| d.state.conn >= C::Connected) {
            self.begin_frozen_anew();
        } else {
            self.go_on_alone();
            self.give_up_frozen();
        }
        self.tell_of_suspension(before);
        self.when_stable(volume, Then::Answer { ticket, warnings: Vec::new() });
    }
}
