//! The state of one simulation run: the clock, the event queue, the machines and the network, with the
//! invariant checks.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use cluster_engine::{Action, Config, Event, Lease, Membership, View, WITNESS, Witness};
use cluster_format::{Beat, LeaseRecord, Member};

use super::load::Load;
use super::network::Network;
use super::node::{Machine, Program};
use crate::clock::Clock;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::world::{MS, S, US};

/// The index of the witness's machine. Node N runs on machine N.
const WITNESS_AT: usize = WITNESS as usize;

/// The pause between attempts to fence a machine.
const FENCE_INTERVAL: u64 = 500 * MS;

/// An event in the simulation's queue. `E` is the workload's event type.
#[derive(Debug)]
pub enum Happening<E> {
    /// A datagram arrives at a machine.
    Arrives { to: usize, bytes: Rc<[u8]> },
    /// A node's membership timer fires.
    Timer { at: usize, life: u64, due: u64 },
    /// A node starts a read of the witness disk.
    Looks { at: usize, life: u64 },
    /// A write takes effect on the witness disk, even if its sender has died since.
    Lands(LeaseRecord),
    /// A node's read of the witness disk completes, or its write if `written` is set.
    DiskDone { at: usize, life: u64, began: units::Instant, written: Option<LeaseRecord>, found: LeaseRecord },
    /// A machine boots, unless it is already running.
    Boots { at: usize },
    /// A fence agent tries to power off the target's machine.
    Fences { by: (usize, u64), target: Member },
    /// The fence agent reports success to the node that ran it.
    Fenced { by: (usize, u64), target: Member },
    /// An event of the workload.
    Load(E),
}

/// The whole simulated cluster. All randomness derives from the seed, so a run can be replayed exactly.
pub struct World<L: Load> {
    now: Rc<Cell<u64>>,
    queue: Queue<Happening<L::Event>>,
    /// The state of the workload on top of membership.
    pub load: L,
    /// The witness's machine, followed by those of the nodes.
    pub machines: Vec<Machine>,
    pub network: Network,
    /// The record on the witness disk, or `None` if the witness is a machine or absent.
    pub disk: Option<LeaseRecord>,
    /// The membership configuration that all nodes share.
    pub config: Config,
    /// The range of a fence agent's latency in nanoseconds, or `None` without fencing.
    pub fencing_ns: Option<(u64, u64)>,
    /// The percentage of fencing attempts that fail.
    fencing_fails_percent: u64,
    /// The random source for packet loss and latency.
    net_rng: Rng,
    /// The random source for the witness disk.
    disk_rng: Rng,
    /// The random source for everything but the network and the disk.
    pub rng: Rng,
    /// The invariant violation that ended the run, if any.
    pub fault: Option<String>,
    /// The number of events processed so far.
    pub events: u64,
    /// The number of write leases granted or extended so far.
    pub permits: u64,
    /// A hash over the run's events, for checking that a seed replays identically.
    pub trace_hash: u64,
    tracing: bool,
}

impl<L: Load> World<L> {
    /// Builds a cluster from `seed`, with all machines off. The node count is drawn from `sizes`, and clocks
    /// drift by up to `drift_permille`. The last argument builds the workload for a number of machines.
    pub fn new(
        seed: u64,
        tracing: bool,
        drift_permille: u64,
        sizes: &[u32],
        load: impl FnOnce(usize) -> L,
    ) -> Self {
        let mut rng = Rng::new(seed, 21);
        let nodes = rng.pick(sizes);
        let has_witness = rng.chance(if nodes.is_multiple_of(2) { 60 } else { 20 });
        let token = Duration::from_millis(rng.pick(&[300, 1000, 3000]));
        let config = Config {
            votes: (1..=nodes).map(|node| (node, 1)).collect(),
            witness_votes: u32::from(has_witness),
            expected_votes: 0,
            token,
            consensus: token * 6 / 5,
            beat_interval: token / rng.pick(&[5, 10]),
            waits_for_all: rng.chance(20),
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
            load: load(1 + nodes as usize),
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
            permits: 0,
            trace_hash: 0,
            tracing,
        }
    }

    /// The indexes of the machines that run nodes, which excludes the witness.
    pub fn nodes(&self) -> std::ops::Range<usize> {
        1..self.machines.len()
    }

    /// The simulation time in nanoseconds, free of any machine's drift.
    pub fn time(&self) -> u64 {
        self.now.get()
    }

    /// The remaining nanoseconds for which a machine is frozen, or `None` if it is not.
    pub fn pause_left(&self, at: usize) -> Option<u64> {
        self.machines[at].paused_until.checked_sub(self.now.get()).filter(|left| *left > 0)
    }

    /// Prints a line with the simulation time, if tracing is on.
    pub fn note(&self, what: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:10.3} ms  {}", self.now.get() as f64 / 1e6, what());
        }
    }

    /// Queues an event to occur `in_ns` nanoseconds from now.
    pub fn plan(&mut self, in_ns: u64, what: Happening<L::Event>) {
        self.queue.add(self.now.get() + in_ns, what);
    }

    /// Processes events for `ns` nanoseconds of simulation time, or until an invariant is violated.
    pub fn run_for(&mut self, ns: u64) {
        let end = self.now.get() + ns;
        while self.fault.is_none()
            && let Some(time) = self.queue.next_time().filter(|time| *time <= end)
            && let Some((_, what)) = self.queue.take()
        {
            self.now.set(time);
            self.events += 1;
            self.trace_hash = self.trace_hash.rotate_left(5) ^ time;
            self.happen(what);
        }
        if self.fault.is_none() {
            self.now.set(end);
        }
    }

    fn happen(&mut self, what: Happening<L::Event>) {
        let at = match &what {
            Happening::Arrives { to, .. } => *to,
            Happening::Timer { at, .. } => *at,
            Happening::Fenced { by, .. } => by.0,
            Happening::Looks { at, .. } | Happening::DiskDone { at, .. } => *at,
            Happening::Lands(record) => {
                self.disk = Some(*record);
                return;
            }
            Happening::Boots { at } => return self.boot(*at),
            Happening::Fences { by, target } => return self.fence(*by, *target),
            Happening::Load(_) => {
                let Happening::Load(event) = what else { unreachable!("just seen") };
                return L::happen(self, event);
            }
        };
        let paused_until = self.machines[at].paused_until;
        if paused_until > self.now.get() {
            return self.queue.add(paused_until, what);
        }
        match what {
            Happening::Arrives { to, bytes } => match Beat::decode(&bytes) {
                Ok(beat) => self.hear(to, beat),
                Err(why) => self.fault = Some(format!("a heartbeat does not decode: {why}")),
            },
            Happening::Timer { at, life, due } => {
                let machine = &self.machines[at];
                if machine.life == life && machine.timer_at == due {
                    self.tell(at, Event::Timeout);
                }
            }
            Happening::Looks { at, life } if self.machines[at].life == life => self.look(at),
            Happening::DiskDone { at, life, began, written, found } if self.machines[at].life == life => {
                self.disk_done(at, began, written, found);
            }
            Happening::Fenced { by: (at, life), target } if self.machines[at].life == life => {
                self.tell(at, Event::Fenced(target));
            }
            _ => {}
        }
    }

    /// Boots a machine with a new incarnation, unless it is already running.
    fn boot(&mut self, at: usize) {
        if !matches!(self.machines[at].program, Program::Nothing) {
            return;
        }
        self.note(|| format!("{at} boots"));
        // Incarnations are random, so the engine cannot rely on their order.
        let life = self.rng.next() | 1;
        let (config, machine) = (self.config.clone(), &mut self.machines[at]);
        let now = machine.now();
        machine.life = life;
        machine.paused_until = 0;
        machine.permit = Default::default();
        (machine.has_written, machine.is_passed_over) = (false, false);
        machine.timer_at = 0;
        if at == WITNESS_AT && self.disk.is_some() {
            // A witness disk needs no machine.
        } else if at == WITNESS_AT {
            machine.program = Program::Witness(Box::new(Witness::new(config, life, now, machine.served)));
        } else {
            machine.lease = self.disk.map(|_| Lease::new(config.clone(), Member { node: at as u32, life }));
            machine.program =
                Program::Node(Box::new(Membership::new(config, at as u32, life, now, machine.permitted)));
            self.tell(at, Event::Timeout);
            if self.disk.is_some() {
                self.plan(0, Happening::Looks { at, life });
            }
            L::started(self, at);
        }
    }

    /// Cuts a machine's power, which ends its daemon and its workload.
    pub fn power_off(&mut self, at: usize) {
        self.note(|| format!("{at} is off"));
        self.machines[at].program = Program::Nothing;
        L::ended(self, at, true);
    }

    /// Kills the cluster or witness daemon on a machine, leaving the workload running.
    pub fn kill(&mut self, at: usize) {
        self.note(|| format!("the daemon of {at} is killed"));
        self.machines[at].program = Program::Nothing;
        L::ended(self, at, false);
    }

    /// Freezes a machine for `ns` nanoseconds. Its events are postponed, but its clock keeps running.
    pub fn pause(&mut self, at: usize, ns: u64) {
        self.note(|| format!("{at} is frozen for {} ms", ns / MS));
        self.machines[at].paused_until = self.now.get() + ns;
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

    fn look(&mut self, at: usize) {
        let (began, life) = (self.machines[at].now(), self.machines[at].life);
        if self.machines[at].node().is_none() {
            return;
        }
        let (found, delay) = (self.disk.unwrap_or_default(), self.disk_latency());
        self.plan(delay, Happening::DiskDone { at, life, began, written: None, found });
    }

    fn disk_done(
        &mut self,
        at: usize,
        began: units::Instant,
        written: Option<LeaseRecord>,
        found: LeaseRecord,
    ) {
        let machine = &mut self.machines[at];
        let (now, life) = (machine.now(), machine.life);
        let Program::Node(node) = &machine.program else { return };
        let (view, lease) = (node.view(), machine.lease.as_mut().expect("every node has one with a disk"));
        let (write, vote) = match written {
            Some(record) => (None, lease.wrote(record, now, view)),
            None => lease.read(began, now, found, view, 0),
        };
        if let Some(vote) = vote {
            self.tell(at, Event::Beat(vote));
        }
        if let Some(record) = write {
            let (there, back) = (self.disk_latency(), self.disk_latency());
            self.plan(there, Happening::Lands(record));
            self.plan(there + back, Happening::DiskDone { at, life, began, written: write, found });
        } else {
            let interval = self.config.beat_interval.as_nanos() as u64;
            self.plan(interval, Happening::Looks { at, life });
        }
    }

    fn fence(&mut self, by: (usize, u64), target: Member) {
        // The requesting node may have died, or the target may have rejoined.
        let fencer = self.machines[by.0].node().filter(|_| self.machines[by.0].life == by.1);
        let is_wanted =
            fencer.is_some_and(|node| !node.view().members.iter().any(|member| member.node == target.node));
        if !is_wanted || self.fencing_ns.is_none() {
            return;
        }
        if self.rng.chance(self.fencing_fails_percent) {
            self.note(|| format!("{} fails to fence {}", by.0, target.node));
            return self.plan(FENCE_INTERVAL, Happening::Fences { by, target });
        }
        self.note(|| format!("{} fences {}", by.0, target.node));
        self.power_off(target.node as usize);
        let (answer, boot) = (self.rng.within(MS, 100 * MS), self.rng.within(100 * MS, 20 * S));
        self.plan(answer, Happening::Fenced { by, target });
        self.plan(boot, Happening::Boots { at: target.node as usize });
    }

    fn hear(&mut self, to: usize, beat: Beat) {
        let from = beat.from.node as usize;
        let machine = &mut self.machines[to];
        let now = machine.now();
        match &mut machine.program {
            Program::Nothing => {}
            Program::Node(_) => self.tell(to, Event::Beat(beat)),
            Program::Witness(witness) => {
                let answer = witness.answer(now, beat);
                machine.served = witness.served();
                if let Some(answer) = answer {
                    self.send(to, from, &answer.encode().into());
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: &Rc<[u8]>) {
        for delay in self.network.travels(from, to, &mut self.net_rng) {
            self.plan(delay, Happening::Arrives { to, bytes: Rc::clone(bytes) });
        }
    }

    /// Passes an event to a node's state machine, performs its actions and checks the invariants.
    pub fn tell(&mut self, at: usize, event: Event) {
        let machine = &mut self.machines[at];
        let (now, life) = (machine.now(), machine.life);
        let Program::Node(node) = &mut machine.program else { return };
        let before = node.view().clone();
        let (view_before, mut has_lost) = (machine.permit.0.view, false);
        let mut actions = Vec::new();
        node.handle(now, event, &mut actions);
        if node.permitted() != machine.permitted {
            node.handle(now, Event::Remembered(node.permitted()), &mut actions);
        }
        let is_news = std::mem::replace(&mut machine.permitted, node.permitted()) != node.permitted();
        let permitted_view = (is_news && node.permitted() == node.view().id).then(|| node.view().clone());
        let (deadline, may_fence) = (node.deadline(), node.may_fence());
        let due = machine.clock.shows(deadline).max(self.now.get() + 1);
        if machine.timer_at != due {
            machine.timer_at = due;
            self.queue.add(due, Happening::Timer { at, life, due });
        }
        permitted_view.into_iter().for_each(|view| self.pass_over(&view));
        for action in actions {
            match action {
                Action::Send(beat) => {
                    let bytes: Rc<[u8]> = beat.encode().into();
                    self.trace_hash ^= bytes.len() as u64;
                    let first = usize::from(self.config.witness_votes == 0);
                    for to in (first..self.machines.len()).filter(|to| *to != at) {
                        self.send(at, to, &bytes);
                    }
                }
                Action::Install { view, was_lost } => {
                    self.note(|| {
                        format!("{at} is in {}{}", show(&view), if was_lost { ", was evicted" } else { "" })
                    });
                    has_lost |= was_lost;
                    if was_lost {
                        let machine = &mut self.machines[at];
                        (machine.has_written, machine.is_passed_over) = (false, false);
                    }
                    if may_fence {
                        self.fence_lost(at, &before, &view);
                    }
                }
                Action::Permit(permit) => {
                    let view = self.machines[at].node().map(|node| node.view().clone()).unwrap_or_default();
                    if self.machines[at].permit.1 != view {
                        self.note(|| format!("{at} may write in {}", show(&view)));
                    }
                    self.machines[at].permit = (permit, view);
                    self.machines[at].has_written = true;
                    self.permits += 1;
                    if self.machines[at].is_passed_over {
                        let why = "has not learned of its eviction";
                        self.fault = Some(format!("{at} may write, and {why}"));
                    }
                    self.check_permit(at);
                }
            }
        }
        let machine = &self.machines[at];
        let view = machine.node().map(|node| node.view().id);
        if has_lost || (view, machine.permit.0.view) != (Some(before.id), view_before) {
            L::stands(self, at, has_lost);
        }
    }

    fn fence_lost(&mut self, at: usize, before: &View, view: &View) {
        let Some((low, high)) = self.fencing_ns else { return };
        let by = (at, self.machines[at].life);
        for &target in before.members.iter().filter(|member| !view.members.contains(member)) {
            let is_back = view.members.iter().any(|member| member.node == target.node);
            if !is_back {
                let delay = self.rng.within(low, high);
                self.plan(delay, Happening::Fences { by, target });
            }
        }
    }

    /// Marks the nodes outside `view` as evicted, once all its members know of a write lease in it. Those
    /// nodes must learn of the eviction before they write again.
    fn pass_over(&mut self, view: &View) {
        let is_known = |member: &Member| {
            let machine = &self.machines[member.node as usize];
            // A member that learns of the lease only in a later view does not count.
            machine.permitted == view.id && machine.node().is_some_and(|node| node.view().id == view.id)
        };
        if !view.members.iter().all(is_known) {
            return;
        }
        for at in self.nodes() {
            let machine = &mut self.machines[at];
            let is_outside = !view.members.contains(&Member { node: at as u32, life: machine.life });
            machine.is_passed_over |= is_outside && machine.has_written;
        }
    }

    /// Checks the central invariant: of two nodes with write leases, the later view contains both.
    fn check_permit(&mut self, at: usize) {
        let Some(mine) = self.machines[at].writes_in() else { return };
        for other in self.nodes().filter(|other| *other != at) {
            let Some(theirs) = self.machines[other].writes_in() else { continue };
            let (later, outsider) = if theirs.id > mine.id { (theirs, at) } else { (mine, other) };
            let life = self.machines[outsider].life;
            let is_inside = later.members.contains(&Member { node: outsider as u32, life });
            if !is_inside {
                let (mine, theirs) = (show(mine), show(theirs));
                self.fault = Some(format!("{at} may write in {mine}, and {other} in {theirs}"));
                return;
            }
        }
    }
}

/// Formats a view as its number, coordinator and members, for traces and failure messages.
pub fn show(view: &View) -> String {
    let nodes: Vec<_> = view.members.iter().map(|member| member.node.to_string()).collect();
    format!("view {} of {} {{{}}}", view.id.number, view.id.representative.node, nodes.join(" "))
}
