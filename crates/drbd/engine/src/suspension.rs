//! Suspension of application I/O: by command, while no UpToDate data is reachable, and until a lost peer is
//! fenced.
//!
//! Upstream: the resource's `susp`, `susp_nod` and `susp_fen`; `RQ_COMPLETION_SUSP`; and the events that
//! `_tl_restart` applies to requests in flight (drbd_req.c): `RESEND`, `RESTART_FROZEN_DISK_IO`,
//! `FAIL_FROZEN_DISK_IO`, `CONNECTION_LOST_WHILE_PENDING`.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::device::{Device, Leg};
use crate::event::{FrontFault, Level, Tag, Ticket};
use crate::resource::{Resource, Then};
use crate::state::State;
use crate::transfer_log::Sent;

/// `on-no-data-accessible suspend-io` (`OND_SUSPEND_IO`).
pub(crate) const SUSPEND_IO: u32 = 1;

/// The reasons why application I/O is suspended. Several may apply at once.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Suspended {
    /// The administrator ran `suspend-io`.
    pub user: bool,
    /// No UpToDate data is reachable, and `on-no-data-accessible` is `suspend-io`.
    pub no_data: bool,
    /// The peer is lost and has not been fenced yet.
    pub fencing: bool,
}

/// What happens to application requests while I/O is suspended.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Patience {
    /// Requests wait until I/O resumes.
    #[default]
    Endless,
    /// Requests fail as soon as they would have to wait.
    None,
    /// Requests have been failed, so all later ones fail too.
    Lost,
}

impl Suspended {
    pub(crate) fn any(self) -> bool {
        self.user || self.no_data || self.fencing
    }
}

/// Whether this node is a disconnected Primary whose peer is not outdated and could be promoted.
fn may_diverge(state: State) -> bool {
    state.role == Role::Primary && state.conn < C::Connected && state.pdsk > D::Outdated
}

/// Whether this node is Primary and neither disk is UpToDate.
fn is_blind(state: State) -> bool {
    state.role == Role::Primary && state.disk < D::UpToDate && state.pdsk < D::UpToDate
}

impl Resource {
    /// Suspends I/O if a volume's change from `os` to `ns` requires it (`sanitize_state`).
    pub(crate) fn suspend_if_due(&mut self, volume: u16, os: State, ns: State) {
        if self.is_demoting(volume) {
            // Upstream is Secondary as soon as the command arrives. The device is closed, so waiting for data
            // or for fencing would protect nothing, and the demotion might never finish.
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

    /// Suspends I/O, if the policies require it, before the requests in flight on a lost connection are
    /// cleaned up.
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

    /// Handles the writes that a lost peer did not confirm. They are frozen while I/O is suspended for
    /// fencing, and otherwise marked out of sync.
    pub(crate) fn writes_lost(&mut self, lost: Vec<Sent>) {
        if self.suspended.fencing {
            return self.frozen.extend(lost);
        }
        self.writes_went(lost);
    }

    /// Marks writes that the peer does not have as out of sync, and releases their activity log extents.
    pub(crate) fn writes_went(&mut self, lost: Vec<Sent>) {
        for sent in lost {
            let Some(device) = self.devices.get_mut(&sent.volume) else { continue };
            device.set_out_of_sync(sent.range);
            if let Some(disk) = device.disk.as_mut().filter(|_| !sent.extents.is_empty()) {
                disk.hot.release(&sent.extents, self.turn.now);
            }
        }
    }

    /// Freezes a fragment that reached no UpToDate disk while I/O is suspended for lack of data. Returns
    /// whether the fragment is frozen.
    pub(crate) fn freeze(&mut self, volume: u16, tag: Tag) -> bool {
        let suspended = self.suspended;
        let Some(device) = self.devices.get_mut(&volume) else { return false };
        let is_current = device.state.disk == D::UpToDate;
        // A peer that is not UpToDate will be overwritten by a resync from whichever disk returns.
        let is_peer_current = device.state.pdsk == D::UpToDate;
        let Some(part) = device.parts.get_mut(&tag) else { return false };
        let kept = (part.local == Leg::Done && is_current) || (part.remote == Leg::Done && is_peer_current);
        part.frozen |= suspended.no_data && !kept;
        part.frozen
    }

    /// Whether writes for a lost peer are frozen instead of failed.
    pub(crate) fn waits_for_peer(&self) -> bool {
        self.suspended.fencing
    }

    /// Resumes I/O if its reason for suspension is gone: the peer or a disk is back, or the peer is outdated.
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
            // The peer is back with its disk, so both continue in the same generation.
            for device in self.devices.values_mut().filter(|d| d.state.pdsk >= D::Inconsistent) {
                device.new_generation_due = false;
            }
            self.begin_due_generations();
            if !self.suspended.no_data {
                self.begin_frozen_anew();
            }
        } else {
            if before.fencing && is_peer_outdated {
                // Mark the writes even if I/O stays suspended for another reason, because the peer may return
                // from a power failure. Mark them before the new UUID: if the disk fails first, the peer must
                // not count as complete.
                let lost = std::mem::take(&mut self.frozen);
                self.writes_went(lost);
                self.begin_due_generations();
                self.suspended.fencing = false;
            }
            self.suspended.no_data &= !has_data;
            // Do this even if I/O stays suspended for another reason: after `resume-io` the writes must be on
            // the returned disk.
            if before.no_data && !self.suspended.no_data {
                self.restart_failed();
            }
            if !self.suspended.any() {
                self.give_up_frozen();
            }
        }
        self.tell_of_suspension(before);
    }

    /// Resends the unacknowledged writes to a peer that has reconnected without losing power (`RESEND`). It
    /// still has the acknowledged writes, unless it has lost its disk.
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

    /// Resubmits all frozen fragments.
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

    /// Continues without the peer: marks the frozen writes out of sync and finishes them
    /// (`CONNECTION_LOST_WHILE_PENDING`).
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

    /// Generates the new UUIDs that were postponed while I/O was suspended for fencing.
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

    /// Starts a new generation on each Primary volume that still shares its UUID with the lost peer, such as
    /// a disk that returned while I/O was suspended. (Upstream keeps the UUID, and considers the disks in
    /// sync when they reconnect.)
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

    /// Makes suspended I/O fail from now on, so that applications can close the device. Similar to DRBD 9's
    /// `secondary --force`.
    pub(crate) fn give_up(&mut self, ticket: Ticket) {
        if self.role() == Role::Primary && self.patience == Patience::Endless {
            self.patience = Patience::None;
        }
        self.answer(ticket, Ok(Vec::new()));
    }

    /// Fails the suspended requests if the policy says so. Some may be on the local disk only, so the next
    /// handshake treats this node like a crashed Primary.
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
            // No write succeeds from now on, so no new generation is needed.
            device.new_generation_due = false;
            device.writes.values_mut().for_each(|write| write.failed = true);
            // While connected, every write in flight reaches both disks.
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

    /// Handles the `suspend-io` command.
    pub(crate) fn suspend_io(&mut self, ticket: Ticket) {
        let before = self.suspended;
        self.suspended.user = true;
        self.tell_of_suspension(before);
        self.answer(ticket, Ok(Vec::new()));
    }

    /// Handles the `resume-io` command: clears every reason for suspension and continues with the data that
    /// is available.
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
