//! [`Resource`], the engine's entry point, and its event loop.

mod invariants;
mod queries;

use std::collections::VecDeque;

use drbd_api::admin::ResourceOptions;
use drbd_format::names::Role;

use crate::admin::fencing::Fencing;
use crate::admin::roles::RoleChanges;
use crate::admin::running_handlers::Handlers;
use crate::connection::Connection;
use crate::context::{Context, Entropy};
use crate::device::Device;
use crate::devices::Devices;
use crate::event::{Actions, AdminCommand, CommandId, Event};
use crate::metadata::waiters::DurableWaiters;
use crate::state::suspended::WriteLease;
use crate::state::suspension::Suspension;
use crate::step::Step;
use crate::time::Instant;

/// The replication state machine of one DRBD resource: a connection and its volumes.
///
/// The driver feeds it events through [`handle`](Self::handle) and executes the resulting actions in order.
/// After each call it rearms its timer from [`deadline`](Self::deadline), and reads the data socket only
/// while [`wants_data`](Self::wants_data) is true.
///
/// Invariants:
/// - A local write starts only when its extents are durable in the activity log (unless `al-updates` is off).
/// - A write that the peer may lack stays in the activity log or the bitmap until the peer confirms it as
///   durable.
/// - A write that only this node has completes only after the new current UUID is durable.
/// - No write completes while I/O is suspended or after the write lease has expired.
#[derive(Debug)]
pub struct Resource {
    pub(crate) ctx: Context,
    pub(crate) devices: Devices,
    pub(crate) connection: Connection,
    pub(crate) suspension: Suspension,
    pub(crate) waiters: DurableWaiters,
    pub(crate) handlers: Handlers,
    pub(crate) role_changes: RoleChanges,
    pub(crate) fencing: Fencing,
    /// Commands that wait for the initial state exchange with the peer.
    delayed: VecDeque<(CommandId, AdminCommand)>,
    step: Step,
}

impl Resource {
    /// Creates a resource that has no volumes, is Secondary and StandAlone, and has an unlimited write lease.
    pub fn new(name: &str, entropy: Entropy) -> Self {
        Self {
            ctx: Context::new(name, entropy),
            devices: Devices::default(),
            connection: Connection::standalone(),
            suspension: Suspension::new(&ResourceOptions::default()),
            waiters: DurableWaiters::default(),
            handlers: Handlers::default(),
            role_changes: RoleChanges::default(),
            fencing: Fencing::default(),
            delayed: VecDeque::new(),
            step: Step::default(),
        }
    }

    /// Adds a volume. Returns false if the volume number is in use.
    pub fn add_volume(&mut self, volume: u16, minor: u32) -> bool {
        if self.devices.contains(volume) {
            return false;
        }
        let device = Device::new(volume, minor, self.connection.state());
        self.devices.insert(device);
        true
    }

    /// Removes a volume (`adm_del_minor`). Returns false if it does not exist, has a disk, is Primary, or has
    /// requests or commands in flight.
    pub fn remove_volume(&mut self, volume: u16) -> bool {
        let Some(device) = self.devices.get(volume) else { return false };
        let is_unused =
            device.state().role == Role::Secondary && device.disk.is_none() && device.leftovers().is_none();
        let has_command =
            self.connection.pending_change.as_ref().is_some_and(|change| change.conflicts_with(volume))
                || self.role_changes.retries_promotion(volume)
                || self.fencing.is_for_promotion()
                || self.waiters.has_work_for(volume);
        let is_removable = is_unused && !has_command;
        if is_removable {
            self.devices.remove(volume);
        }
        is_removable
    }

    /// Limits the protocol version offered in future handshakes. The value is clamped to the supported range.
    pub fn limit_protocol(&mut self, protocol_max: u32) {
        self.connection.codec.limit_protocol(protocol_max);
    }

    /// Processes one event and appends the resulting actions to `out`. Never blocks and never fails.
    pub fn handle(&mut self, now: Instant, event: Event, out: &mut Actions) {
        self.ctx.now = now;
        self.ctx.out = std::mem::take(out);
        match event {
            Event::Submit { volume, request, op, payload } => self.submit(volume, request, op, payload),
            Event::IoDone { tag, outcome } => self.io_done(tag, outcome),
            Event::Inspected { tag, result } => self.inspected(tag, result),
            Event::Opened { socket, outgoing } => self.socket_opened(socket, outgoing),
            Event::DialFailed => self.dial_failed(),
            Event::Received { socket, volume, packet, payload } => {
                self.packet_received(socket, volume, packet, payload);
            }
            Event::DigestMismatch { socket, volume, packet, bytes } => {
                self.digest_mismatch(socket, volume, &packet, bytes);
            }
            Event::Malformed { socket, why } => self.malformed_packet(socket, &why),
            Event::Closed { socket } => self.socket_closed(socket),
            Event::DiskMeasured { volume, sizes } => self.disk_measured(volume, sizes),
            Event::Admin { ticket, command } => {
                if self.devices.is_exchanging_state(&self.connection) && command.waits_for_state_exchange() {
                    self.delayed.push_back((ticket, command));
                } else {
                    self.run_command(ticket, command);
                }
            }
            Event::WriteLease { until } => {
                self.note_write_lease(WriteLease { until });
                self.suspension.set_lease(WriteLease { until });
            }
            Event::PeerFenced => self.peer_fenced(),
            Event::ResyncWaits { volume, waits } => self.set_resync_dependency_pause(volume, waits),
            Event::SendBlocked { socket, waits } => self.send_blocked(socket, waits),
            Event::HandlerExited { run, status } => self.handler_exited(run, status),
            Event::Timeout => {}
        }
        self.run_pending_work();
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        *out = std::mem::take(&mut self.ctx.out);
    }

    /// Runs after every event: starts all work that the event has unblocked or whose time has come.
    fn run_pending_work(&mut self) {
        self.retry_promotion_if_due();
        self.run_due_timeouts();
        self.end_restart_grace_if_due();
        self.thaw_if_due();
        self.apply_suspended_io_policy();
        self.run_delayed_commands();
        let volumes = self.devices.volumes();
        for &volume in &volumes {
            self.resize_if_drained(volume);
        }
        self.process_deferred_packets();
        for &volume in &volumes {
            self.complete_withheld(volume);
            self.resume_parked_writes(volume);
            self.start_queued_requests(volume);
            self.write_activity_log_if_due(volume);
            self.exchange_bitmap_if_due(volume);
            self.resume_conflicting_writes(volume);
            self.resume_throttled_reads(volume);
            self.step_resync(volume, |resync| resync.request_blocks());
            let is_detaching = self.waiters.is_detaching(&self.connection, volume);
            self.step_resync(volume, |resync| resync.finish_if_done(is_detaching));
            self.step_verify(volume, |verify| verify.request_digests());
            self.step_verify(volume, |verify| verify.finish_if_done());
            self.catch_up_if_due(volume);
            self.check_disk_timeout(volume);
            self.probe_disk_if_due(volume);
            self.devices[volume].report_resync_activity(&mut self.ctx);
        }
        self.flusher().close_idle_epoch();
        self.epoch_flusher().acknowledge_epochs();
        for &volume in &volumes {
            self.complete_held_writes(volume);
            self.epoch_flusher().issue_final_flush(volume);
        }
        self.negotiate(|negotiator| negotiator.start_handshake_if_ready());
        self.finish_demotion();
        for &volume in &volumes {
            self.metadata_writer().write_superblock(volume);
        }
        self.run_durable_waiters();
    }

    /// Runs the commands that waited for the initial state exchange, once it is complete.
    fn run_delayed_commands(&mut self) {
        while !self.devices.is_exchanging_state(&self.connection)
            && let Some((ticket, command)) = self.delayed.pop_front()
        {
            self.run_command(ticket, command);
        }
    }
}
