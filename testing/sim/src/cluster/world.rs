//! The state of one simulation run: the clock, the event queue, the machines and the network, with the
//! invariant checks.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use cluster_engine::{Action, Config, DiskLease, Event, Membership, View, WITNESS, Witness};
use cluster_format::{Heartbeat, LeaseRecord, Member, QuorumRule};

use super::faults::Faulty;
use super::network::Network;
use super::node::{Daemon, Machine};
use crate::clock::Clock;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::world::{MS, S, US};

/// The index of the witness's machine. Node N runs on machine N.
const WITNESS_AT: usize = WITNESS as usize;

/// The pause between attempts to fence a simulated machine, in nanoseconds.
const FENCE_INTERVAL: u64 = 500 * MS;

/// An event in the simulation's queue.
#[derive(Debug)]
pub enum WorldEvent {
    /// A datagram arrives at a machine.
    Arrives { to: usize, bytes: Rc<[u8]> },
    /// A node's membership timer fires.
    Timer { at: usize, incarnation: u64, due: u64 },
    /// A node starts a read of the witness disk.
    DiskRead { at: usize, incarnation: u64 },
    /// A write takes effect on the witness disk, even if its sender has died since.
    DiskWriteLands(LeaseRecord),
    /// A node's read of the witness disk completes, or its write if `written` is set.
    DiskDone {
        at: usize,
        incarnation: u64,
        began: units::Instant,
        written: Option<LeaseRecord>,
        found: LeaseRecord,
    },
    /// A machine boots, unless it is already running.
    Boots { at: usize },
    /// A simulated fence agent tries to power off the machine of the node `target`.
    Fences { by: (usize, u64), target: Member },
    /// The fence agent reports success to the node that ran it.
    Fenced { by: (usize, u64), target: Member },
}

/// The whole simulated cluster. All randomness derives from the seed, so a run can be replayed exactly.
pub struct World {
    now: Rc<Cell<u64>>,
    queue: Queue<WorldEvent>,
    /// The simulated machines: index 0 is for the cluster's witness, which only votes, and node N runs at
    /// index N.
    pub machines: Vec<Machine>,
    pub network: Network,
    /// The record on the witness disk, or `None` if the witness is a machine or absent.
    pub disk: Option<LeaseRecord>,
    /// The membership configuration with which all machines begin.
    pub config: Config,
    /// The minimum and maximum run time of the simulated fence agent in nanoseconds, or `None` without
    /// fencing.
    pub fencing_ns: Option<(u64, u64)>,
    /// The percentage of fencing attempts that fail.
    fencing_fails_percent: u64,
    /// The random source for packet loss and latency.
    net_rng: Rng,
    /// The random source for the witness disk.
    disk_rng: Rng,
    /// The simulation's random number generator for everything but the network and the witness disk, which
    /// have their own.
    pub rng: Rng,
    /// The invariant violation that ended the run, if any.
    pub fault: Option<String>,
    /// The number of events processed so far.
    pub events: u64,
    /// The number of write leases granted or extended so far.
    pub leases_granted: u64,
    /// A hash over the run's events, for checking that a seed replays identically.
    pub trace_hash: u64,
    tracing: bool,
}

impl World {
    /// Builds a simulated cluster from `seed`, with all machines off. The node count is drawn from `sizes`,
    /// and clocks drift by up to `drift_permille`.
    pub fn new(seed: u64, tracing: bool, drift_permille: u64, sizes: &[u32]) -> Self {
        let mut rng = Rng::new(seed, 21);
        let nodes = rng.pick(sizes);
        let has_witness = rng.chance(if nodes.is_multiple_of(2) { 60 } else { 20 });
        let token = Duration::from_millis(rng.pick(&[300, 1000, 3000]));
        let config = Config {
            rule: QuorumRule::of_equals(nodes, has_witness.into()),
            token,
            consensus: token * 6 / 5,
            heartbeat_interval: token / rng.pick(&[5, 10]),
            waits_for_all: rng.chance(20),
            standing_window: None,
        };
        let now = Rc::new(Cell::new(0));
        let machines = (0..=nodes).map(|_| {
            let drifts = rng.chance(50);
            let permille =
                if drifts { rng.within(1000 - drift_permille, 1001 + drift_permille) } else { 1000 };
            Machine::new(Clock::new(Rc::clone(&now), permille))
        });
        let machines = machines.collect();
        let latency = rng.pick(&[(50 * US, 300 * US), (100 * US, 5 * MS), (MS, 40 * MS)]);
        let fencing_ns = rng.chance(50).then(|| rng.pick(&[(MS, 50 * MS), (500 * MS, 3 * S)]));
        let fencing_fails_percent = rng.pick(&[0, 0, 60]);
        let mut disk_rng = Rng::new(seed, 23);
        Self {
            now,
            queue: Queue::default(),
            disk: (has_witness && disk_rng.chance(40)).then(LeaseRecord::default),
            disk_rng,
            machines,
            network: Network::new(latency),
            config,
            fencing_ns,
            fencing_fails_percent,
            net_rng: Rng::new(seed, 22),
            rng,
            fault: None,
            events: 0,
            leases_granted: 0,
            trace_hash: 0,
            tracing,
        }
    }

    /// The indexes of the machines that run nodes, which excludes the witness.
    pub fn nodes(&self) -> std::ops::Range<usize> {
        1..self.machines.len()
    }

    /// The remaining nanoseconds for which a machine is frozen, or `None` if it is not.
    pub fn pause_left(&self, at: usize) -> Option<u64> {
        self.machines[at].paused_until.checked_sub(self.now.get()).filter(|left| *left > 0)
    }

    /// Queues an event to occur `in_ns` nanoseconds from now.
    pub fn schedule(&mut self, in_ns: u64, what: WorldEvent) {
        self.queue.add(self.now.get() + in_ns, what);
    }

    /// Processes events for `ns` nanoseconds of simulation time, or until an invariant is violated.
    pub fn run_for(&mut self, ns: u64) {
        let end = self.now.get() + ns;
        while self.fault.is_none() && self.queue.next_time().is_some_and(|time| time <= end) {
            let (time, what) = self.queue.take().expect("an event is due");
            self.now.set(time);
            self.events += 1;
            self.trace_hash = self.trace_hash.rotate_left(5) ^ time;
            self.handle(what);
        }
        if self.fault.is_none() {
            self.now.set(end);
        }
    }

    fn handle(&mut self, what: WorldEvent) {
        let at = match &what {
            WorldEvent::Arrives { to, .. } => *to,
            WorldEvent::Timer { at, .. } => *at,
            WorldEvent::Fenced { by, .. } => by.0,
            WorldEvent::DiskRead { at, .. } | WorldEvent::DiskDone { at, .. } => *at,
            WorldEvent::DiskWriteLands(record) => {
                self.disk = Some(*record);
                return;
            }
            WorldEvent::Boots { at } => return self.boot(*at),
            WorldEvent::Fences { by, target } => return self.fence(*by, *target),
        };
        let paused_until = self.machines[at].paused_until;
        if paused_until > self.now.get() {
            return self.queue.add(paused_until, what);
        }
        match what {
            WorldEvent::Arrives { to, bytes } => match Heartbeat::decode(&bytes) {
                Ok(heartbeat) => self.deliver(to, heartbeat),
                Err(why) => self.fault = Some(format!("a heartbeat does not decode: {why}")),
            },
            WorldEvent::Timer { at, incarnation, due } => {
                let machine = &self.machines[at];
                if machine.incarnation == incarnation && machine.timer_at == due {
                    self.drive_node(at, Event::Timeout);
                }
            }
            WorldEvent::DiskRead { at, incarnation } if self.machines[at].incarnation == incarnation => {
                self.read_disk(at)
            }
            WorldEvent::DiskDone { at, incarnation, began, written, found }
                if self.machines[at].incarnation == incarnation =>
            {
                self.disk_done(at, began, written, found);
            }
            WorldEvent::Fenced { by: (at, incarnation), target }
                if self.machines[at].incarnation == incarnation =>
            {
                self.drive_node(at, Event::Fenced(target));
            }
            _ => {}
        }
    }

    /// Boots a machine with a new incarnation, unless it is already running.
    fn boot(&mut self, at: usize) {
        if !matches!(self.machines[at].daemon, Daemon::Stopped) {
            return;
        }
        self.trace(|| format!("{at} boots"));
        // Incarnations are random, so the engine cannot rely on their order.
        let incarnation = self.rng.next() | 1;
        let machine = &mut self.machines[at];
        let config = machine.config.as_ref().unwrap_or(&self.config).clone();
        machine.saved_token = machine.saved_token.max(config.token);
        let now = machine.now();
        machine.incarnation = incarnation;
        machine.paused_until = 0;
        machine.write_lease = Default::default();
        machine.has_written = false;
        machine.is_evicted = false;
        machine.timer_at = 0;
        if at == WITNESS_AT && self.disk.is_some() {
            // A witness disk needs no machine.
        } else if at == WITNESS_AT {
            let mut witness = Witness::new(config, incarnation, now, machine.witness_history);
            witness.honour_earlier_token(now, machine.saved_token);
            machine.daemon = Daemon::Witness(Box::new(witness));
        } else {
            machine.disk_lease =
                self.disk.map(|_| DiskLease::new(config.clone(), Member { node: at as u32, incarnation }));
            let mut node = Membership::new(config, at as u32, incarnation, now, machine.persisted_view);
            node.honour_earlier_token(now, machine.saved_token);
            machine.daemon = Daemon::Node(Box::new(node));
            self.drive_node(at, Event::Timeout);
            if self.disk.is_some() {
                self.schedule(0, WorldEvent::DiskRead { at, incarnation });
            }
        }
    }

    /// Draws a disk latency: usually milliseconds, but sometimes several token timeouts.
    fn disk_latency(&mut self) -> u64 {
        let token = self.config.token.as_nanos() as u64;
        if self.disk_rng.chance(2) {
            self.disk_rng.within(0, 4 * token)
        } else {
            self.disk_rng.within(50 * US, 10 * MS)
        }
    }

    fn read_disk(&mut self, at: usize) {
        let began = self.machines[at].now();
        let incarnation = self.machines[at].incarnation;
        if self.machines[at].node().is_none() {
            return;
        }
        let found = self.disk.unwrap_or_default();
        let delay = self.disk_latency();
        self.schedule(delay, WorldEvent::DiskDone { at, incarnation, began, written: None, found });
    }

    fn disk_done(
        &mut self,
        at: usize,
        began: units::Instant,
        written: Option<LeaseRecord>,
        found: LeaseRecord,
    ) {
        let machine = &mut self.machines[at];
        let now = machine.now();
        let incarnation = machine.incarnation;
        let has_lease = machine.writes_in().is_some();
        let Daemon::Node(node) = &machine.daemon else { return };
        let view = node.view();
        let lease = machine.disk_lease.as_mut().expect("every node has one with a disk");
        let (write, vote) = match written {
            Some(record) => (None, lease.handle_write(record, now, view)),
            None => lease.handle_read(began, now, found, view, 0),
        };
        if has_lease && written.is_none() {
            lease.note_write_lease();
        }
        if let Some(vote) = vote {
            self.drive_node(at, Event::Heartbeat(vote));
        }
        if let Some(record) = write {
            let there = self.disk_latency();
            let back = self.disk_latency();
            self.schedule(there, WorldEvent::DiskWriteLands(record));
            self.schedule(
                there + back,
                WorldEvent::DiskDone { at, incarnation, began, written: write, found },
            );
        } else {
            let interval = self.config.heartbeat_interval.as_nanos() as u64;
            self.schedule(interval, WorldEvent::DiskRead { at, incarnation });
        }
    }

    fn fence(&mut self, by: (usize, u64), target: Member) {
        // The requesting node may have died, or the target may have rejoined.
        let fencer = self.machines[by.0].node().filter(|_| self.machines[by.0].incarnation == by.1);
        let is_wanted =
            fencer.is_some_and(|node| !node.view().members.iter().any(|member| member.node == target.node));
        if !is_wanted || self.fencing_ns.is_none() {
            return;
        }
        if self.rng.chance(self.fencing_fails_percent) {
            self.trace(|| format!("{} fails to fence {}", by.0, target.node));
            return self.schedule(FENCE_INTERVAL, WorldEvent::Fences { by, target });
        }
        self.trace(|| format!("{} fences {}", by.0, target.node));
        self.power_off(target.node as usize);
        let answer = self.rng.within(MS, 100 * MS);
        let boot = self.rng.within(100 * MS, 20 * S);
        self.schedule(answer, WorldEvent::Fenced { by, target });
        self.schedule(boot, WorldEvent::Boots { at: target.node as usize });
    }

    fn deliver(&mut self, to: usize, heartbeat: Heartbeat) {
        let from = heartbeat.from.node as usize;
        let machine = &mut self.machines[to];
        let now = machine.now();
        match &mut machine.daemon {
            Daemon::Stopped => {}
            Daemon::Node(_) => self.drive_node(to, Event::Heartbeat(heartbeat)),
            Daemon::Witness(witness) => {
                let answer = witness.handle_heartbeat(now, heartbeat);
                machine.witness_history = witness.write_history();
                if let Some(answer) = answer {
                    self.send(to, from, &answer.encode().into());
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: &Rc<[u8]>) {
        for delay in self.network.delivery_delays(from, to, &mut self.net_rng) {
            self.schedule(delay, WorldEvent::Arrives { to, bytes: Rc::clone(bytes) });
        }
    }

    /// Passes an event to a node's state machine, performs its actions and checks the invariants.
    pub fn drive_node(&mut self, at: usize, event: Event) {
        let machine = &mut self.machines[at];
        let now = machine.now();
        let incarnation = machine.incarnation;
        let Daemon::Node(node) = &mut machine.daemon else { return };
        let before = node.view().clone();
        let mut actions = Vec::new();
        node.handle(now, event, &mut actions);
        if node.last_write_view() != machine.persisted_view {
            node.handle(now, Event::Persisted(node.last_write_view()), &mut actions);
        }
        let is_new_view =
            std::mem::replace(&mut machine.persisted_view, node.last_write_view()) != node.last_write_view();
        let permitted_view =
            (is_new_view && node.last_write_view() == node.view().id).then(|| node.view().clone());
        let deadline = node.deadline();
        let may_fence = node.may_fence();
        let due = machine.clock.world_time_of(deadline).max(self.now.get() + 1);
        if machine.timer_at != due {
            machine.timer_at = due;
            self.queue.add(due, WorldEvent::Timer { at, incarnation, due });
        }
        permitted_view.into_iter().for_each(|view| self.mark_evicted(&view));
        for action in actions {
            match action {
                Action::Send(heartbeat) => {
                    let bytes: Rc<[u8]> = heartbeat.encode().into();
                    self.trace_hash ^= bytes.len() as u64;
                    let first = usize::from(self.config.rule.witness_votes == 0);
                    for to in (first..self.machines.len()).filter(|to| *to != at) {
                        self.send(at, to, &bytes);
                    }
                }
                Action::Install { view, was_evicted } => {
                    self.trace(|| {
                        format!(
                            "{at} is in {}{}",
                            format_view(&view),
                            if was_evicted { ", was evicted" } else { "" }
                        )
                    });
                    if was_evicted {
                        let machine = &mut self.machines[at];
                        machine.has_written = false;
                        machine.is_evicted = false;
                    }
                    if may_fence {
                        self.fence_lost(at, &before, &view);
                    }
                }
                Action::WriteLease(write_lease) => {
                    let view = self.machines[at].node().map(|node| node.view().clone()).unwrap_or_default();
                    if self.machines[at].write_lease.1 != view {
                        self.trace(|| format!("{at} may write in {}", format_view(&view)));
                    }
                    self.machines[at].write_lease = (write_lease, view);
                    self.machines[at].has_written = true;
                    self.leases_granted += 1;
                    if self.machines[at].is_evicted {
                        let why = "has not learned of its eviction";
                        self.fault = Some(format!("{at} may write, and {why}"));
                    }
                    self.check_write_leases(at);
                }
            }
        }
    }

    fn fence_lost(&mut self, at: usize, before: &View, view: &View) {
        let Some((low, high)) = self.fencing_ns else { return };
        let by = (at, self.machines[at].incarnation);
        for &target in before.members.iter().filter(|member| !view.members.contains(member)) {
            let is_back = view.members.iter().any(|member| member.node == target.node);
            if !is_back {
                let delay = self.rng.within(low, high);
                self.schedule(delay, WorldEvent::Fences { by, target });
            }
        }
    }

    /// Marks the simulated nodes outside `view` as evicted, once all members of `view` know of a write lease
    /// in it. The marked nodes must learn of their eviction before they write again.
    fn mark_evicted(&mut self, view: &View) {
        let is_known = |member: &Member| {
            let machine = &self.machines[member.node as usize];
            // A member that learns of the lease only in a later view does not count.
            machine.persisted_view == view.id && machine.node().is_some_and(|node| node.view().id == view.id)
        };
        if !view.members.iter().all(is_known) {
            return;
        }
        for at in self.nodes() {
            let machine = &mut self.machines[at];
            let is_outside =
                !view.members.contains(&Member { node: at as u32, incarnation: machine.incarnation });
            machine.is_evicted |= is_outside && machine.has_written;
        }
    }

    /// Checks the simulation's central invariant: if two nodes hold write leases at once, the later of their
    /// two views contains both nodes.
    fn check_write_leases(&mut self, at: usize) {
        let Some(mine) = self.machines[at].writes_in() else { return };
        for other in self.nodes().filter(|other| *other != at) {
            let Some(theirs) = self.machines[other].writes_in() else { continue };
            let (later, outsider) = if theirs.id > mine.id { (theirs, at) } else { (mine, other) };
            let incarnation = self.machines[outsider].incarnation;
            let is_inside = later.members.contains(&Member { node: outsider as u32, incarnation });
            if !is_inside {
                let mine = format_view(mine);
                let theirs = format_view(theirs);
                self.fault = Some(format!("{at} may write in {mine}, and {other} in {theirs}"));
                return;
            }
        }
    }
}

impl Faulty for World {
    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn machine_count(&self) -> usize {
        self.machines.len()
    }

    fn token_ns(&self) -> u64 {
        self.config.token.as_nanos() as u64
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:10.3} ms  {}", self.now.get() as f64 / 1e6, what());
        }
    }

    fn change_network(&mut self, change: impl FnOnce(&mut Network)) {
        change(&mut self.network);
    }

    fn power_off(&mut self, at: usize) {
        self.trace(|| format!("{at} is off"));
        self.machines[at].daemon = Daemon::Stopped;
    }

    fn boot_after(&mut self, in_ns: u64, at: usize) {
        self.schedule(in_ns, WorldEvent::Boots { at });
    }

    fn pause(&mut self, at: usize, ns: u64) {
        self.trace(|| format!("{at} is frozen for {} ms", ns / MS));
        self.machines[at].paused_until = self.now.get() + ns;
    }
}

/// Formats a view as its number, coordinator and members, for traces and failure messages.
pub fn format_view(view: &View) -> String {
    let nodes: Vec<_> = view.members.iter().map(|member| member.node.to_string()).collect();
    format!("view {} of {} {{{}}}", view.id.number, view.id.coordinator.node, nodes.join(" "))
}
