//! [`Resource`], the engine's entry point, and its event loop.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use drbd_api::admin::{Refusal, ResourceOptions};
use drbd_format::names::{ConnectionState as C, Role};

use crate::admin::role_change::{Demotion, Promotion};
use crate::admin::running_handlers::Handlers;
use crate::connection::Connection;
use crate::connection::transfer_log::SentWrite;
use crate::context::{Context, Entropy};
use crate::device::Device;
use crate::event::{Action, Actions, AdminCommand, CommandId, Event, IoRequestId, Tag};
use crate::state::State;
use crate::state::suspended::{Suspended, SuspendedIoPolicy};
use crate::time::Instant;

/// The cluster's write lease. Application writes start and complete only while it is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct WriteLease {
    /// The time at which the write lease expires, or `None` if it never does.
    pub until: Option<Instant>,
}

impl WriteLease {
    pub(crate) fn allows(self, now: Instant) -> bool {
        self.until.is_none_or(|until| now <= until)
    }
}

/// Work that is deferred until `version` of a volume's superblock is durable.
#[derive(Debug)]
pub(crate) struct DurableWaiter {
    pub volume: u16,
    pub version: u64,
    pub then: OnDurable,
}

/// The work to do once a superblock is durable.
#[derive(Debug)]
pub(crate) enum OnDurable {
    /// Once the superblock is durable, reply to this administrative command.
    Reply { ticket: CommandId, warnings: Vec<String> },
    /// Once the superblock is durable, report this write as complete to the application.
    Complete { request: IoRequestId },
    /// Once the superblock is durable, continue this write that was received from a diskless peer.
    PeerWrite { tag: Tag },
    /// Once the superblock is durable, start a resync as the sync source, unless the connection state has
    /// changed in the meantime.
    BeginResync { attempt: Tag },
    /// Once the superblock is durable, detach the disk and reply to the command that asked for it.
    Detach { ticket: CommandId },
    /// Once the superblock is durable, consent to the peer's request to become Primary, unless the connection
    /// has been replaced in the meantime.
    AgreeToPromotion { incarnation: u64 },
}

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
    pub(crate) name: String,
    pub(crate) options: ResourceOptions,
    pub(crate) connection: Connection,
    pub(crate) devices: BTreeMap<u16, Device>,
    pub(crate) lease: WriteLease,
    pub(crate) durable_waiters: Vec<DurableWaiter>,
    /// A `secondary` command that is waiting until its volume has no request in flight and has been flushed.
    pub(crate) demoting: Option<Demotion>,
    /// Commands that wait for the initial state exchange with the peer.
    pub(crate) delayed: VecDeque<(CommandId, AdminCommand)>,
    /// The reasons why application I/O is suspended.
    pub(crate) suspended: Suspended,
    /// Writes that the lost peer did not confirm, kept while I/O is suspended for fencing.
    pub(crate) frozen: Vec<SentWrite>,
    /// Until when another Primary that has closed the connection may return without being fenced.
    pub(crate) restart_grace_until: Option<Instant>,
    /// Whether application requests wait or fail while DRBD has suspended I/O.
    pub(crate) io_policy: SuspendedIoPolicy,
    /// Whether a request to become Primary is waiting for the `fence-peer` handler to exit.
    pub(crate) promoting: bool,
    /// A promotion that was refused because the peer is Primary, and the time of its retry.
    pub(crate) promotion_retry: Option<(Instant, Promotion)>,
    pub(crate) handlers: Handlers,
    pub(crate) ctx: Context,
}

impl Resource {
    /// Whether completions must be withheld, because I/O is suspended or the write lease has expired. Once
    /// suspended I/O is being failed, the lease no longer delays it.
    pub(crate) fn is_completion_blocked(&self) -> bool {
        let is_permitted = self.lease.allows(self.ctx.now) || self.io_policy == SuspendedIoPolicy::Failed;
        !is_permitted || self.suspended.any()
    }

    /// Creates a resource that has no volumes, is Secondary and StandAlone, and has an unlimited write lease.
    pub fn new(name: &str, entropy: Entropy) -> Self {
        Self {
            name: name.to_owned(),
            options: ResourceOptions::default(),
            connection: Connection::standalone(),
            devices: BTreeMap::new(),
            lease: WriteLease { until: None },
            durable_waiters: Vec::new(),
            demoting: None,
            delayed: VecDeque::new(),
            suspended: Suspended::default(),
            frozen: Vec::new(),
            restart_grace_until: None,
            io_policy: SuspendedIoPolicy::default(),
            promoting: false,
            promotion_retry: None,
            handlers: Handlers::default(),
            ctx: Context::new(name, entropy),
        }
    }

    /// Adds a volume. Returns false if the volume number is in use.
    pub fn add_volume(&mut self, volume: u16, minor: u32) -> bool {
        if self.devices.contains_key(&volume) {
            return false;
        }
        let device = Device::new(volume, minor, self.connection.state());
        self.devices.insert(volume, device);
        true
    }

    /// Removes a volume (`adm_del_minor`). Returns false if it does not exist, has a disk, is Primary, or has
    /// requests in flight.
    pub fn remove_volume(&mut self, volume: u16) -> bool {
        let is_removable = self.devices.get(&volume).is_some_and(|device| {
            device.state().role == Role::Secondary && device.disk.is_none() && device.leftovers().is_none()
        });
        if is_removable {
            self.devices.remove(&volume);
        }
        is_removable
    }

    /// Whether the volume exists and has a disk attached.
    pub fn has_disk(&self, volume: u16) -> bool {
        self.devices.get(&volume).is_some_and(|device| device.disk.is_some())
    }

    pub fn name(&self) -> &str {
        &self.name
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
            Event::Admin { ticket, command } => self.run_command(ticket, command),
            Event::WriteLease { until } => self.lease = WriteLease { until },
            Event::PeerFenced => self.peer_fenced(),
            Event::ResyncWaits { volume, waits } => self.set_resync_dependency_pause(volume, waits),
            Event::SendBlocked { socket, waits } => self.send_blocked(socket, waits),
            Event::HandlerExited { run, status } => self.handler_exited(run, status),
            Event::Timeout => {}
        }
        self.run_pending_work();
        *out = std::mem::take(&mut self.ctx.out);
    }

    /// Runs after every event: starts all work that the event has unblocked or whose time has come.
    fn run_pending_work(&mut self) {
        self.handle_timers();
        self.end_restart_grace_if_due();
        self.thaw_if_due();
        self.apply_suspended_io_policy();
        self.run_delayed_commands();
        let volumes = self.volumes();
        for &volume in &volumes {
            self.resize_if_drained(volume);
        }
        self.process_deferred_packets();
        for &volume in &volumes {
            self.complete_withheld(volume);
            self.resume_parked_writes(volume);
            self.start_queued_requests(volume);
            self.write_activity_log(volume);
            self.exchange_bitmap_if_due(volume);
            self.resume_conflicting_writes(volume);
            self.resume_throttled_reads(volume);
            self.request_resync_blocks(volume);
            self.finish_resync_if_done(volume);
            self.request_digests(volume);
            self.finish_verify_if_done(volume);
            self.catch_up_if_due(volume);
            self.check_disk_timeout(volume);
        }
        self.close_idle_epoch();
        self.acknowledge_epochs();
        for &volume in &volumes {
            self.complete_held_writes(volume);
            self.issue_final_flush(volume);
        }
        self.start_handshake_if_ready();
        self.finish_demotion();
        for &volume in &volumes {
            self.write_superblock(volume);
        }
        self.run_durable_waiters();
    }

    /// Whether the connection or any volume is still in the initial state exchange (`WFReportParams`).
    pub(crate) fn is_exchanging_state(&self) -> bool {
        self.connection.is_exchanging_state()
            || self.devices.values().any(|d| d.state().conn == C::WFReportParams)
    }

    pub(crate) fn volumes(&self) -> Vec<u16> {
        self.devices.keys().copied().collect()
    }

    pub(crate) fn reply(&mut self, ticket: CommandId, outcome: Result<Vec<String>, Refusal>) {
        self.ctx.out.push(Action::Reply { ticket, outcome });
    }

    /// Returns a volume's state, or `None` if the volume does not exist.
    pub fn state(&self, volume: u16) -> Option<State> {
        self.devices.get(&volume).map(|device| device.state())
    }

    /// Describes a lock, socket or request that is still outstanding. Tests use it to check that an idle
    /// resource leaks nothing.
    pub fn leftovers(&self) -> Option<String> {
        let kinds = [
            (self.connection.sockets.unidentified_since().is_some(), "an unidentified socket"),
            (!self.connection.transfer_log.is_empty(), "unconfirmed epochs"),
            (!self.frozen.is_empty(), "frozen writes"),
            (!self.durable_waiters.is_empty(), "work that waits for a superblock write"),
        ];
        let of_device = |d: &Device| d.leftovers().map(|what| format!("volume {}: {what}", d.volume()));
        kinds
            .into_iter()
            .find_map(|(is_left, what)| is_left.then(|| what.to_owned()))
            .or_else(|| self.devices.values().find_map(of_device))
    }

    /// Whether the resource may be removed: it is Secondary, StandAlone and has no disk.
    pub fn is_unconfigured(&self) -> bool {
        self.role() == Role::Secondary
            && self.connection.state() == C::StandAlone
            && self.devices.values().all(|d| d.disk.is_none())
    }

    /// Returns the time at which the driver must send [`Event::Timeout`] if no other event arrives first.
    pub fn deadline(&self) -> Option<Instant> {
        let now = self.ctx.now;
        let lease_expiry = self.lease.until.filter(|until| *until >= now);
        let of_devices = self.devices.values().flat_map(|d| {
            let cooling: Option<Instant> = d.disk.as_ref().and_then(|disk| disk.activity_log.next_cooling());
            [
                d.resync_deadline(now),
                d.verify_deadline(now),
                d.catch_up.deadline(),
                d.disk_deadline(),
                d.peer_reads.deadline(),
                cooling,
            ]
        });
        let of_resource = [
            self.restart_grace_deadline(),
            self.connection_deadline(),
            self.connection.idle_epoch_deadline(),
            lease_expiry.map(|until| until + Duration::from_nanos(1)),
        ];
        of_resource.into_iter().chain(of_devices).flatten().min()
    }
}
