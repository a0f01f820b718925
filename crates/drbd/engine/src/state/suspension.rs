//! Suspension of application I/O: by command, while no UpToDate data is reachable, and until a lost peer is
//! fenced.
//!
//! Upstream: the resource's `susp`, `susp_nod` and `susp_fen`; `RQ_COMPLETION_SUSP`; and the events that
//! `_tl_restart` applies to requests in flight (drbd_req.c): `RESEND`, `RESTART_FROZEN_DISK_IO`,
//! `FAIL_FROZEN_DISK_IO`, `CONNECTION_LOST_WHILE_PENDING`.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::admin::fencing::STONITH;
use crate::connection::transfer_log::SentWrite;
use crate::device::Device;
use crate::event::{CommandId, Level, RequestError, Tag};
use crate::resource::{OnDurable, Resource};
use crate::state::State;
use crate::state::suspended::{Suspended, SuspendedIoPolicy};

/// `on-no-data-accessible suspend-io` (`OND_SUSPEND_IO`).
pub(crate) const SUSPEND_IO: u32 = 1;

/// Whether this node is a disconnected Primary whose peer is not outdated and could be promoted.
fn may_diverge(state: State) -> bool {
    state.role == Role::Primary && state.conn < C::Connected && state.pdsk > D::Outdated
}

/// Whether this node is Primary and neither disk is UpToDate.
fn is_primary_without_data(state: State) -> bool {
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
        let stonith = self.devices.get(&volume).is_some_and(|d| d.fencing() == STONITH);
        if stonith && may_diverge(ns) && !may_diverge(os) {
            self.suspended.fencing = true;
        }
        let waits = self.options.on_no_data_accessible == SUSPEND_IO;
        if waits && is_primary_without_data(ns) && !is_primary_without_data(os) {
            self.suspended.no_data = true;
        }
        self.log_suspension_change(before);
    }

    /// Suspends I/O, if the policies require it, before the requests in flight on a lost connection are
    /// cleaned up.
    pub(crate) fn suspend_before_loss(&mut self, why: C) {
        for volume in self.volumes() {
            let Some(os) = self.devices.get(&volume).map(|d| d.state()) else { continue };
            self.suspend_if_due(volume, os, State::sanitized(State { conn: why, ..os }));
        }
    }

    /// Suspends I/O as `resource-and-stonith` does, whatever the policy is.
    pub(crate) fn suspend_for_fencing(&mut self) {
        let before = self.suspended;
        self.suspended.fencing = true;
        self.log_suspension_change(before);
    }

    /// Undoes [`Self::suspend_for_fencing`], and continues without the peer.
    pub(crate) fn resume_unfenced(&mut self) {
        let before = self.suspended;
        self.stop_waiting_for_peer();
        if !self.suspended.any() {
            self.abandon_frozen();
        }
        self.log_suspension_change(before);
    }

    /// Marks the frozen writes even if I/O stays suspended for another reason, because the peer may return from a
    /// power failure. Marks them before the new UUID: if the disk fails first, the peer must not count as complete.
    fn stop_waiting_for_peer(&mut self) {
        let lost = std::mem::take(&mut self.frozen);
        self.mark_writes_out_of_sync(lost);
        self.generate_due_uuids();
        self.suspended.fencing = false;
    }

    fn log_suspension_change(&mut self, before: Suspended) {
        if before.any() != self.suspended.any() {
            let (from, to) = (u8::from(before.any()), u8::from(self.suspended.any()));
            self.ctx.info(format_args!("susp( {from} -> {to} )"));
        }
    }

    /// Handles the writes that a lost peer did not confirm. They are frozen while I/O is suspended for
    /// fencing, and otherwise marked out of sync.
    pub(crate) fn handle_unconfirmed_writes(&mut self, lost: Vec<SentWrite>) {
        if self.suspended.fencing {
            return self.frozen.extend(lost);
        }
        self.mark_writes_out_of_sync(lost);
    }

    /// Marks writes that the peer does not have as out of sync, and releases their activity log extents.
    pub(crate) fn mark_writes_out_of_sync(&mut self, lost: Vec<SentWrite>) {
        for sent in lost {
            let Some(device) = self.devices.get_mut(&sent.volume) else { continue };
            device.set_out_of_sync(sent.range);
            device.release_extents(&sent.extents, self.ctx.now);
        }
    }

    /// Releases the activity log extents of writes that the peer has on its disk.
    pub(crate) fn release_sent_extents(&mut self, writes: &[SentWrite]) {
        for sent in writes {
            if let Some(device) = self.devices.get_mut(&sent.volume) {
                device.release_extents(&sent.extents, self.ctx.now);
            }
        }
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
        let all = |holds: &dyn Fn(State) -> bool| self.devices.values().all(|d| holds(d.state()));
        let is_connected = self.connection.is_open() && all(&|s| s.conn >= C::Connected);
        let is_peer_outdated = all(&|s| s.pdsk <= D::Outdated);
        let has_data = all(&|s| s.has_current_data());
        if is_connected {
            self.suspended.fencing = false;
            self.suspended.no_data &= !has_data;
            // The peer is back with its disk, so both continue in the same generation.
            for device in self.devices.values_mut().filter(|d| d.state().pdsk >= D::Inconsistent) {
                device.exposed.take_postponed_uuid();
            }
            self.generate_due_uuids();
            if !self.suspended.no_data {
                self.resend_frozen();
            }
        } else {
            if before.fencing && is_peer_outdated {
                self.stop_waiting_for_peer();
            }
            self.suspended.no_data &= !has_data;
            // Do this even if I/O stays suspended for another reason: after `resume-io` the writes must be on
            // the returned disk.
            if before.no_data && !self.suspended.no_data {
                self.restart_frozen();
            }
            if !self.suspended.any() {
                self.abandon_frozen();
            }
        }
        self.log_suspension_change(before);
    }

    /// Resends the unacknowledged writes to a peer that has reconnected without losing power (`RESEND`). It
    /// still has the acknowledged writes, unless it has lost its disk.
    fn resend_frozen(&mut self) {
        let has_disk = |device: &Device| device.state().pdsk >= D::Inconsistent;
        let (kept, lost): (Vec<_>, _) = std::mem::take(&mut self.frozen)
            .into_iter()
            .partition(|sent| self.devices.get(&sent.volume).is_some_and(has_disk));
        self.mark_writes_out_of_sync(lost);

        self.release_sent_extents(&kept);
        self.restart_frozen();
        self.finish_settled_flushes();
    }

    /// Resubmits all write fragments whose outcome was held back while I/O was suspended.
    fn restart_frozen(&mut self) {
        for volume in self.volumes() {
            for tag in self.frozen_fragments(volume) {
                let Some(device) = self.devices.get_mut(&volume) else { continue };
                let Some(fragment) = device.requests.fragment_mut(tag) else { continue };
                fragment.thaw();
                fragment.schedule_restart();
                if let Some(disk) = &mut device.disk {
                    disk.activity_log.release(fragment.owned_extents(), self.ctx.now);
                }
                self.finish_fragment_if_done(volume, tag);
            }
        }
    }

    /// Continues without the peer: marks the frozen writes out of sync and finishes them
    /// (`CONNECTION_LOST_WHILE_PENDING`).
    pub(crate) fn abandon_frozen(&mut self) {
        let lost = std::mem::take(&mut self.frozen);
        self.mark_writes_out_of_sync(lost);
        for volume in self.volumes() {
            for tag in self.frozen_fragments(volume) {
                if let Some(fragment) =
                    self.devices.get_mut(&volume).and_then(|d| d.requests.fragment_mut(tag))
                {
                    fragment.thaw();
                }
                self.finish_fragment_if_done(volume, tag);
            }
        }
        self.finish_settled_flushes();
    }

    fn frozen_fragments(&self, volume: u16) -> Vec<Tag> {
        self.devices.get(&volume).map(|d| d.requests.frozen_fragments()).unwrap_or_default()
    }

    /// Generates the new UUIDs that were postponed while I/O was suspended for fencing.
    pub(crate) fn generate_due_uuids(&mut self) {
        for volume in self.volumes() {
            let Some(device) = self.devices.get_mut(&volume) else { continue };
            if !device.exposed.take_postponed_uuid() {
                continue;
            }
            if device.disk.is_some() {
                self.new_current_generation(volume);
            } else {
                let random = self.ctx.random_u64();
                if let Some(device) = self.devices.get_mut(&volume) {
                    device.exposed.new_generation(random);
                }
                let text =
                    "Resumed without access to data; please tear down before attempting to re-configure.";
                self.ctx.log(Level::Warning, text);
            }
        }
    }

    /// Starts a new generation on each Primary volume that still shares its UUID with the lost peer, such as
    /// a disk that returned while I/O was suspended. (Upstream keeps the UUID, and considers the disks in
    /// sync when they reconnect.)
    fn new_uuids_if_shared(&mut self) {
        for volume in self.volumes() {
            let is_shared = |device: &Device| {
                let disk = device.disk.as_ref();
                device.state().role == Role::Primary
                    && disk.is_some_and(|disk| disk.uuids.needs_new_generation())
            };
            if self.devices.get(&volume).is_some_and(is_shared) {
                self.new_current_generation(volume);
            }
        }
    }

    /// Makes suspended I/O fail from now on, so that applications can close the device. Similar to DRBD 9's
    /// `secondary --force`.
    pub(crate) fn fail_suspended_io(&mut self, ticket: CommandId) {
        if self.role() == Role::Primary && self.io_policy == SuspendedIoPolicy::Wait {
            self.io_policy = SuspendedIoPolicy::Fail;
        }
        self.reply(ticket, Ok(Vec::new()));
    }

    /// Fails the suspended requests if the policy says so. Some may be on the local disk only, so the next
    /// handshake treats this node like a crashed Primary.
    pub(crate) fn apply_suspended_io_policy(&mut self) {
        if self.role() != Role::Primary {
            self.io_policy = SuspendedIoPolicy::Wait;
        }
        if self.io_policy == SuspendedIoPolicy::Wait || !self.is_completion_blocked() {
            return;
        }
        let before = std::mem::take(&mut self.suspended);
        self.io_policy = SuspendedIoPolicy::Failed;
        for volume in self.volumes() {
            let Some(device) = self.devices.get_mut(&volume) else { continue };
            // No write succeeds from now on, so no new generation is needed.
            device.exposed.take_postponed_uuid();
            // While connected, every write in flight reaches both disks.
            let is_cut_off = device.state().conn < C::Connected;
            if let Some(disk) = device.disk.as_mut().filter(|_| is_cut_off) {
                disk.mark_crashed_primary();
                disk.mark_dirty();
            }
            for queued in device.requests.fail_all() {
                self.fail_request(volume, queued.request, queued.payload, RequestError::Io);
            }
        }
        self.abandon_frozen();
        self.log_suspension_change(before);
    }

    /// Suspends application I/O on all volumes, until `resume-io`.
    pub(crate) fn suspend_io(&mut self, ticket: CommandId) {
        let before = self.suspended;
        self.suspended.user = true;
        self.log_suspension_change(before);
        self.reply(ticket, Ok(Vec::new()));
    }

    /// Handles the `resume-io` command: clears every reason for suspension and continues with the data that
    /// is available.
    pub(crate) fn resume_io(&mut self, ticket: CommandId, volume: u16) {
        let before = self.suspended;
        self.generate_due_uuids();
        self.suspended = Suspended::default();
        if self.connection.is_open() && self.devices.values().all(|d| d.state().conn >= C::Connected) {
            self.resend_frozen();
        } else {
            self.new_uuids_if_shared();
            self.abandon_frozen();
        }
        self.log_suspension_change(before);
        self.when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
