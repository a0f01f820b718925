//! Suspension of application I/O: by command, while no UpToDate data is reachable, and until a lost peer is
//! fenced.
//!
//! Upstream: the resource's `susp`, `susp_nod` and `susp_fen`; `RQ_COMPLETION_SUSP`; and the events that
//! `_tl_restart` applies to requests in flight (drbd_req.c): `RESEND`, `RESTART_FROZEN_DISK_IO`,
//! `FAIL_FROZEN_DISK_IO`, `CONNECTION_LOST_WHILE_PENDING`.

use drbd_api::admin::ResourceOptions;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::admin::fencing::STONITH;
use crate::connection::transfer_log::SentWrite;
use crate::device::Device;
use crate::event::{CommandId, RequestError, Tag};
use crate::metadata::activity_log::Extents;
use crate::metadata::waiters::OnDurable;
use crate::resource::Resource;
use crate::state::State;
use crate::state::suspended::{Suspended, SuspendedIoPolicy, WriteLease};
use crate::time::Instant;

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

/// Everything that holds back application I/O. Only this module suspends and resumes it.
#[derive(Debug)]
pub(crate) struct Suspension {
    reasons: Suspended,
    lease: WriteLease,
    /// Writes that the lost peer did not confirm, kept while I/O is suspended for fencing.
    frozen: Vec<SentWrite>,
    io_policy: SuspendedIoPolicy,
    /// The option `on-no-data-accessible`.
    on_no_data: u32,
}

impl Suspension {
    /// Nothing is suspended, and the write lease is unlimited.
    pub fn new(options: &ResourceOptions) -> Self {
        Self {
            reasons: Suspended::default(),
            lease: WriteLease { until: None },
            frozen: Vec::new(),
            io_policy: SuspendedIoPolicy::default(),
            on_no_data: options.on_no_data_accessible,
        }
    }

    pub fn configure(&mut self, options: &ResourceOptions) {
        self.on_no_data = options.on_no_data_accessible;
    }

    pub fn set_lease(&mut self, lease: WriteLease) {
        self.lease = lease;
    }

    pub fn lease(&self) -> WriteLease {
        self.lease
    }

    pub fn reasons(&self) -> Suspended {
        self.reasons
    }

    pub fn frozen(&self) -> &[SentWrite] {
        &self.frozen
    }

    /// Whether suspended requests have been failed, so that all later ones must fail too.
    pub fn has_failed_io(&self) -> bool {
        self.io_policy == SuspendedIoPolicy::Failed
    }

    /// Whether completions must be withheld, because I/O is suspended or the write lease has expired. Once
    /// suspended I/O is being failed, the lease does not delay it.
    pub fn blocks_completion(&self, now: Instant) -> bool {
        !(self.lease.allows(now) || self.has_failed_io()) || self.reasons.any()
    }

    /// Keeps a write that started while I/O is suspended for fencing, as if the lost peer had not confirmed it.
    pub fn freeze(&mut self, write: SentWrite) {
        self.frozen.push(write);
    }

    /// Drops the frozen writes' references to a volume's extents, because its disk and activity log are gone.
    pub fn clear_extents(&mut self, volume: u16) {
        for sent in self.frozen.iter_mut().filter(|sent| sent.volume == volume) {
            sent.extents = Extents::default();
        }
    }

    pub fn check_invariants(&self) {
        assert!(self.frozen.is_empty() || self.reasons.any(), "writes stay frozen although I/O has resumed");
    }
}

impl Resource {
    /// Suspends I/O if a volume's change from `os` to `ns` requires it (`sanitize_state`).
    pub(super) fn suspend_if_due(&mut self, volume: u16, os: State, ns: State) {
        if self.role_changes.is_demoting(volume) {
            // Upstream is Secondary as soon as the command arrives. The device is closed, so waiting for data
            // or for fencing would protect nothing, and the demotion might never finish.
            return;
        }
        let before = self.suspension.reasons;
        let stonith = self.devices[volume].fencing() == STONITH;
        if stonith && may_diverge(ns) && !may_diverge(os) {
            self.suspension.reasons.fencing = true;
        }
        let waits = self.suspension.on_no_data == SUSPEND_IO;
        if waits && is_primary_without_data(ns) && !is_primary_without_data(os) {
            self.suspension.reasons.no_data = true;
        }
        self.log_suspension_change(before);
    }

    /// Suspends I/O, if the policies require it, before the requests in flight on a lost connection are
    /// cleaned up.
    pub(crate) fn suspend_before_loss(&mut self, why: C) {
        for volume in self.devices.volumes() {
            let os = self.devices[volume].state();
            self.suspend_if_due(volume, os, State::sanitized(State { conn: why, ..os }));
        }
    }

    /// Suspends I/O as `resource-and-stonith` does, whatever the policy is.
    pub(crate) fn suspend_for_fencing(&mut self) {
        let before = self.suspension.reasons;
        self.suspension.reasons.fencing = true;
        self.log_suspension_change(before);
    }

    /// Undoes [`Self::suspend_for_fencing`], and continues without the peer.
    pub(crate) fn resume_unfenced(&mut self) {
        let before = self.suspension.reasons;
        self.stop_waiting_for_peer();
        if !self.suspension.reasons.any() {
            self.abandon_frozen();
        }
        self.log_suspension_change(before);
    }

    /// Marks the frozen writes even if I/O stays suspended for another reason, because the peer may return from a
    /// power failure.
    fn stop_waiting_for_peer(&mut self) {
        self.give_up_peer();
        self.suspension.reasons.fencing = false;
    }

    fn log_suspension_change(&mut self, before: Suspended) {
        if before.any() != self.suspension.reasons.any() {
            let (from, to) = (u8::from(before.any()), u8::from(self.suspension.reasons.any()));
            self.ctx.info(format_args!("susp( {from} -> {to} )"));
        }
    }

    /// Handles the writes that a lost peer did not confirm. They are frozen while I/O is suspended for
    /// fencing, and otherwise marked out of sync.
    pub(crate) fn handle_unconfirmed_writes(&mut self, lost: Vec<SentWrite>) {
        if self.suspension.reasons.fencing {
            return self.suspension.frozen.extend(lost);
        }
        self.devices.mark_out_of_sync(lost, self.ctx.now);
    }

    /// Resumes I/O if its reason for suspension is gone: the peer or a disk is back, or the peer is outdated.
    pub(crate) fn thaw_if_due(&mut self) {
        if !self.suspension.reasons.any() || self.devices.is_empty() {
            return;
        }
        let before = self.suspension.reasons;
        let all = |holds: &dyn Fn(State) -> bool| self.devices.iter().all(|d| holds(d.state()));
        let is_connected = self.connection.is_open() && all(&|s| s.conn >= C::Connected);
        let is_peer_outdated = all(&|s| s.pdsk <= D::Outdated);
        let has_data = all(&|s| s.has_current_data());
        if is_connected {
            self.suspension.reasons.fencing = false;
            self.suspension.reasons.no_data &= !has_data;
            // The peer is back with its disk, so both continue in the same generation.
            for device in self.devices.iter_mut().filter(|d| d.state().pdsk >= D::Inconsistent) {
                device.exposed.take_postponed_uuid();
            }
            self.uuid_rotator().generate_due_uuids();
            if !self.suspension.reasons.no_data {
                self.resend_frozen();
            }
        } else {
            if before.fencing && is_peer_outdated {
                self.stop_waiting_for_peer();
            }
            self.suspension.reasons.no_data &= !has_data;
            // Do this even if I/O stays suspended for another reason: after `resume-io` the writes must be on
            // the returned disk.
            if before.no_data && !self.suspension.reasons.no_data {
                self.restart_frozen();
            }
            if !self.suspension.reasons.any() {
                self.abandon_frozen();
            }
        }
        self.log_suspension_change(before);
    }

    /// Resends the unacknowledged writes to a peer that has reconnected without losing power (`RESEND`). It
    /// still has the acknowledged writes, unless it has lost its disk.
    fn resend_frozen(&mut self) {
        let has_disk = |device: &Device| device.state().pdsk >= D::Inconsistent;
        let (kept, lost): (Vec<_>, _) = std::mem::take(&mut self.suspension.frozen)
            .into_iter()
            .partition(|sent| self.devices.get(sent.volume).is_some_and(has_disk));
        self.devices.mark_out_of_sync(lost, self.ctx.now);
        self.devices.release_extents(&kept, self.ctx.now);
        self.restart_frozen();
        self.flusher().finish_settled_flushes();
    }

    /// Resubmits all write fragments whose outcome was held back while I/O was suspended.
    fn restart_frozen(&mut self) {
        for volume in self.devices.volumes() {
            for tag in self.frozen_fragments(volume) {
                let device = &mut self.devices[volume];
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
    fn abandon_frozen(&mut self) {
        let lost = std::mem::take(&mut self.suspension.frozen);
        self.devices.mark_out_of_sync(lost, self.ctx.now);
        for volume in self.devices.volumes() {
            for tag in self.frozen_fragments(volume) {
                if let Some(fragment) = self.devices[volume].requests.fragment_mut(tag) {
                    fragment.thaw();
                }
                self.finish_fragment_if_done(volume, tag);
            }
        }
        self.flusher().finish_settled_flushes();
    }

    fn frozen_fragments(&self, volume: u16) -> Vec<Tag> {
        self.devices[volume].requests.frozen_fragments()
    }

    /// Makes suspended I/O fail from now on, so that applications can close the device. Similar to DRBD 9's
    /// `secondary --force`.
    pub(crate) fn fail_suspended_io(&mut self, ticket: CommandId) {
        if self.devices.role() == Role::Primary && self.suspension.io_policy == SuspendedIoPolicy::Wait {
            self.suspension.io_policy = SuspendedIoPolicy::Fail;
        }
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Fails the suspended I/O at once, and all later I/O until the node is Secondary.
    pub(super) fn fail_io(&mut self) {
        self.suspension.io_policy = SuspendedIoPolicy::Fail;
        self.apply_suspended_io_policy();
    }

    /// Fails the suspended requests if the policy says so. Some may be on the local disk only, so the next
    /// handshake treats this node like a crashed Primary.
    pub(crate) fn apply_suspended_io_policy(&mut self) {
        if self.devices.role() != Role::Primary {
            self.suspension.io_policy = SuspendedIoPolicy::Wait;
        }
        if self.suspension.io_policy == SuspendedIoPolicy::Wait
            || !self.suspension.blocks_completion(self.ctx.now)
        {
            return;
        }
        let before = std::mem::take(&mut self.suspension.reasons);
        self.suspension.io_policy = SuspendedIoPolicy::Failed;
        for volume in self.devices.volumes() {
            let device = &mut self.devices[volume];
            // No write succeeds from now on, so no new generation is needed.
            device.exposed.take_postponed_uuid();
            // While connected, every write in flight reaches both disks.
            let is_cut_off = device.state().conn < C::Connected;
            if let Some(disk) = device.disk.as_mut()
                && is_cut_off
            {
                disk.mark_crashed_primary();
                disk.mark_dirty();
            }
            for queued in device.requests.fail_all() {
                self.ctx.fail_request(volume, queued.request, queued.payload, RequestError::Io);
            }
        }
        self.abandon_frozen();
        self.log_suspension_change(before);
    }

    /// Suspends application I/O on all volumes, until `resume-io`.
    pub(crate) fn suspend_io(&mut self, ticket: CommandId) {
        let before = self.suspension.reasons;
        self.suspension.reasons.user = true;
        self.log_suspension_change(before);
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Handles the `resume-io` command: clears every reason for suspension and continues with the data that
    /// is available.
    pub(crate) fn resume_io(&mut self, ticket: CommandId, volume: u16) {
        let before = self.suspension.reasons;
        self.uuid_rotator().generate_due_uuids();
        self.suspension.reasons = Suspended::default();
        if self.connection.is_open() && self.devices.iter().all(|d| d.state().conn >= C::Connected) {
            self.resend_frozen();
        } else {
            self.uuid_rotator().new_uuids_if_shared();
            self.abandon_frozen();
        }
        self.log_suspension_change(before);
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }

    /// Marks the frozen writes out of sync, and then generates the postponed UUIDs. In the other order, a disk that
    /// failed in between would let the peer count as complete.
    pub(super) fn give_up_peer(&mut self) {
        let lost = std::mem::take(&mut self.suspension.frozen);
        self.devices.mark_out_of_sync(lost, self.ctx.now);
        self.uuid_rotator().generate_due_uuids();
    }

    pub(super) fn mark_frozen_out_of_sync(&mut self, volume: u16) {
        let lost = self.suspension.frozen.extract_if(.., |sent| sent.volume == volume).collect();
        self.devices.mark_out_of_sync(lost, self.ctx.now);
    }

    /// Withdraws `suspend-io`, for a handshake that is being aborted.
    pub(super) fn clear_user_suspension(&mut self) {
        self.suspension.reasons.user = false;
    }

    /// Stops waiting for a fencing that will not be attempted, and continues without the peer.
    pub(crate) fn cancel_fencing(&mut self) {
        self.suspension.reasons.fencing = false;
        if !self.suspension.reasons.any() {
            self.abandon_frozen();
        }
    }
}
