//! [`Resource`], the engine's entry point, and its event loop.

use std::collections::{BTreeMap, VecDeque};

use drbd_format::names::{ConnectionState as C, Role};

use crate::admin::{DiskOptions, Refusal, ResourceOptions};
use crate::device::Device;
use crate::event::{Action, Actions, Event, FrontId, Order, Tag, Ticket};
use crate::handlers::Handlers;
use crate::link::Link;
use crate::roles::{Demotion, Promotion};
use crate::state::State;
use crate::status::{ResourceStatus, WriteOrdering};
use crate::suspension::{Patience, Suspended};
use crate::time::Instant;
use crate::transfer_log::Sent;
use crate::turn::{Entropy, Turn};

/// The cluster's write lease. Application writes start and complete only while it is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Permit {
    /// `None` never expires.
    pub until: Option<Instant>,
}

impl Permit {
    pub(crate) fn allows(self, now: Instant) -> bool {
        self.until.is_none_or(|until| now <= until)
    }
}

/// Work that is deferred until `version` of a volume's superblock is durable.
#[derive(Debug)]
pub(crate) struct WhenStable {
    pub volume: u16,
    pub version: u64,
    pub then: Then,
}

/// The work to do once a superblock is durable.
#[derive(Debug)]
pub(crate) enum Then {
    /// Reply to an administrative command.
    Answer { ticket: Ticket, warnings: Vec<String> },
    /// Complete an application write.
    Complete { request: FrontId },
    /// Continue a write from a diskless peer.
    PeerWrite { tag: Tag },
    /// Start a resync as its source, unless the connection state has changed since.
    BeginResync { attempt: Tag },
    /// Detach the disk and reply to the command.
    Detach { ticket: Ticket },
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
    pub(crate) link: Link,
    pub(crate) devices: BTreeMap<u16, Device>,
    pub(crate) permit: Permit,
    pub(crate) when_stable: Vec<WhenStable>,
    /// The demotion in progress.
    pub(crate) demoting: Option<Demotion>,
    /// Commands that wait for the initial state exchange with the peer.
    pub(crate) delayed: VecDeque<(Ticket, Order)>,
    /// The reasons why application I/O is suspended.
    pub(crate) suspended: Suspended,
    /// Writes that the lost peer did not confirm, kept while I/O is suspended for fencing.
    pub(crate) frozen: Vec<Sent>,
    /// Whether suspended I/O waits or fails.
    pub(crate) patience: Patience,
    /// A promotion waits for the `fence-peer` handler.
    pub(crate) promoting: bool,
    /// A promotion that was refused because the peer is Primary, and the time of its retry.
    pub(crate) second_promotion: Option<(Instant, Promotion)>,
    pub(crate) handlers: Handlers,
    pub(crate) turn: Turn,
}

impl Resource {
    /// Whether completions must be withheld, because I/O is suspended or the write lease has expired. Once
    /// suspended I/O is being failed, the lease no longer delays it.
    pub(crate) fn is_held(&self) -> bool {
        let is_permitted = self.permit.allows(self.turn.now) || self.patience == Patience::Lost;
        !is_permitted || self.suspended.any()
    }

    /// Creates a resource that has no volumes, is Secondary and StandAlone, and has an unlimited write lease.
    pub fn new(name: &str, entropy: Entropy) -> Self {
        Self {
            name: name.to_owned(),
            options: ResourceOptions::default(),
            link: Link::new(),
            devices: BTreeMap::new(),
            permit: Permit { until: None },
            when_stable: Vec::new(),
            demoting: None,
            delayed: VecDeque::new(),
            suspended: Suspended::default(),
            frozen: Vec::new(),
            patience: Patience::default(),
            promoting: false,
            second_promotion: None,
            handlers: Handlers::default(),
            turn: Turn::new(name, entropy),
        }
    }

    /// Adds a volume. Returns false if the volume number is in use.
    pub fn add_volume(&mut self, volume: u16, minor: u32) -> bool {
        if self.devices.contains_key(&volume) {
            return false;
        }
        let mut device = Device::new(volume, minor);
        device.state.conn = self.link.state;
        self.devices.insert(volume, device);
        true
    }

    /// Removes a volume (`adm_del_minor`). Returns false if it does not exist, has a disk, is Primary, or has
    /// requests in flight.
    pub fn remove_volume(&mut self, volume: u16) -> bool {
        let is_removable = self.devices.get(&volume).is_some_and(|device| {
            device.state.role == Role::Secondary && device.disk.is_none() && device.leftovers().is_none()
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
        self.turn.now = now;
        self.turn.out = std::mem::take(out);
        match event {
            Event::Submit { volume, request, op, payload } => self.submit(volume, request, op, payload),
            Event::IoDone { tag, outcome } => self.io_done(tag, outcome),
            Event::Inspected { tag, finding } => self.inspected(tag, finding),
            Event::Opened { socket, outgoing } => self.opened(socket, outgoing),
            Event::DialFailed => self.dial_failed(),
            Event::Received { socket, volume, packet, payload } => {
                self.received(socket, volume, packet, payload);
            }
            Event::Altered { socket, volume, packet, bytes } => {
                self.altered(socket, volume, &packet, bytes);
            }
            Event::Malformed { socket, why } => self.malformed(socket, &why),
            Event::Closed { socket } => self.closed(socket),
            Event::DiskMeasured { volume, sizes } => self.disk_measured(volume, sizes),
            Event::Admin { ticket, order } => self.order(ticket, order),
            Event::Permit { until } => self.permit = Permit { until },
            Event::PeerFenced => self.peer_fenced(),
            Event::ResyncWaits { volume, waits } => self.wait_for_others(volume, waits),
            Event::Sending { socket, waits } => self.sending(socket, waits),
            Event::HandlerEnded { run, status } => self.handler_ended(run, status),
            Event::Timeout => {}
        }
        self.settle();
        *out = std::mem::take(&mut self.turn.out);
    }

    /// Runs after every event: starts all work that the event has unblocked or whose time has come.
    fn settle(&mut self) {
        self.keep_time();
        self.thaw_if_due();
        self.fail_what_waits();
        self.give_delayed_orders();
        let volumes = self.volumes();
        for &volume in &volumes {
            self.resize_if_quiet(volume);
        }
        self.take_deferred();
        for &volume in &volumes {
            self.complete_withheld(volume);
            self.resume_held(volume);
            self.plan_activity_log(volume);
            self.exchange_bitmap_if_due(volume);
            self.resume_contested_writes(volume);
            self.resume_slowed_reads(volume);
            self.request_resync_blocks(volume);
            self.finish_resync_if_done(volume);
            self.request_digests(volume);
            self.finish_verify_if_done(volume);
            self.catch_up_if_due(volume);
            self.drop_overdue_disk(volume);
        }
        self.close_idle_epoch();
        self.acknowledge_epochs();
        self.finish_demotion();
        for &volume in &volumes {
            self.write_superblock(volume);
        }
        self.run_when_stable();
    }

    /// Whether the connection or any volume is still in the initial state exchange (`WFReportParams`).
    pub(crate) fn is_introducing(&self) -> bool {
        self.link.is_introducing() || self.devices.values().any(|d| d.state.conn == C::WFReportParams)
    }

    pub(crate) fn volumes(&self) -> Vec<u16> {
        self.devices.keys().copied().collect()
    }

    pub(crate) fn answer(&mut self, ticket: Ticket, outcome: Result<Vec<String>, Refusal>) {
        self.turn.out.push(Action::Answer { ticket, outcome });
    }

    /// Returns the strongest write ordering method that the options of all disks allow
    /// (`drbd_bump_write_ordering`).
    fn write_ordering(&self) -> WriteOrdering {
        let all = |has: fn(&DiskOptions) -> bool| {
            self.devices.values().filter_map(|d| d.disk.as_ref()).all(|disk| has(&disk.options))
        };
        match (all(|options| options.disk_flushes), all(|options| options.disk_drain)) {
            (true, _) => WriteOrdering::Flush,
            (false, true) => WriteOrdering::Drain,
            (false, false) => WriteOrdering::None,
        }
    }

    /// Returns a volume's state, or `None` if the volume does not exist.
    pub fn state(&self, volume: u16) -> Option<State> {
        self.devices.get(&volume).map(|device| device.state)
    }

    /// Returns a snapshot of the state and counters, for tools, metrics and tests.
    pub fn status(&self) -> ResourceStatus {
        let write_ordering = self.write_ordering();
        ResourceStatus {
            name: self.name.clone(),
            role: self.role(),
            peer_role: self.peer_role(),
            connection: self.link.state,
            protocol: self.link.configuration.as_ref().map(|c| c.options.protocol),
            addresses: self.link.configuration.as_ref().map(|c| (c.local, c.peer)),
            devices: self
                .devices
                .values()
                .map(|d| {
                    let mut status = d.status(&self.link, self.turn.now, self.permit, self.suspended);
                    status.counters.write_ordering = write_ordering;
                    status
                })
                .collect(),
        }
    }

    /// Describes a lock, socket or request that is still outstanding. Tests use it to check that an idle
    /// resource leaks nothing.
    pub fn leftovers(&self) -> Option<String> {
        let link = (!self.link.unnamed.is_empty()).then(|| "an unidentified socket".to_owned());
        let link = link.or_else(|| (!self.link.log.is_empty()).then(|| "unconfirmed epochs".to_owned()));
        let link = link.or_else(|| (!self.frozen.is_empty()).then(|| "frozen writes".to_owned()));
        let waiting =
            (!self.when_stable.is_empty()).then(|| "work that waits for a superblock write".to_owned());
        link.or(waiting).or_else(|| {
            self.devices
                .values()
                .find_map(|d| d.leftovers().map(|what| format!("volume {}: {what}", d.volume)))
        })
    }

    /// Whether the resource may be removed: it is Secondary, StandAlone and has no disk.
    pub fn is_unconfigured(&self) -> bool {
        self.role() == Role::Secondary
            && self.link.state == C::StandAlone
            && self.devices.values().all(|d| d.disk.is_none())
    }
}
