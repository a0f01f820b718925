//! The state and event loop of one DRBD run: clock, event queue, two nodes, the network and the reference
//! model.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use drbd_api::admin::ResourceOptions;
use drbd_engine::Resource;
use drbd_engine::event::AdminCommand;
use drbd_engine::event::Event as EngineEvent;
use drbd_engine::handlers::{Handler, HandlerRun};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_node::driver::{DiskToken, Driver};

use crate::clock::Clock;
use crate::drbd::check::{self, Fault};
use crate::drbd::disk::Disk;
use crate::drbd::model::Model;
use crate::drbd::network::Connection;
use crate::drbd::node::Node;
use crate::drbd::plan::Plan;
use crate::drbd::ports::{Effect, SimPorts};
use crate::drbd::workload::Workload;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::world::S;

/// The number of the simulated resource's only volume.
pub const VOLUME: u16 = 0;

/// More timer events than this at a single simulated instant are reported as a busy loop in the engine.
const TIMER_TURNS_MAX: u32 = 1000;

/// A scheduled event of the DRBD simulation.
#[derive(Debug)]
pub enum Event {
    /// A disk operation completes.
    Disk { node: usize, incarnation: u64, token: DiskToken, number: u64 },
    /// The timer of a simulated node's DRBD state machine expires.
    Timer { node: usize, life: u64, at: u64 },
    /// A connection attempt reaches the other node.
    DialArrives { from: usize, incarnation: u64 },
    /// The initiator learns that its connection attempt has succeeded.
    DialDone { from: usize, incarnation: u64, connection: usize },
    /// The initiator learns that its connection attempt has failed.
    DialFails { from: usize, incarnation: u64 },
    /// The next item in transit reaches one end of a connection.
    Arrives { connection: usize, side: usize },
    /// A handler exits. `status` is `None` for `fence-peer`, whose result is determined at that time.
    HandlerExits { node: usize, incarnation: u64, run: HandlerRun, status: Option<u8> },
    /// The application on a node submits its next request.
    Work { node: usize, generation: u64 },
}

/// The complete state of one run of the DRBD simulation: the clock, the event queue, both nodes, the network
/// and the reference model.
pub struct World {
    /// The simulated time in nanoseconds.
    pub now: Rc<Cell<u64>>,
    queue: Queue<Event>,
    pub plan: Plan,
    pub nodes: [Node; 2],
    /// Every connection made during the run, including closed ones.
    pub connections: Vec<Connection>,
    /// For each node, whether its outgoing traffic is blocked.
    pub cut: [bool; 2],
    /// The number of upcoming simulated connection attempts that appear to succeed for the initiator,
    /// although the other node never accepts them.
    pub lost_accepts: u32,
    /// Latency that is added to the simulated TCP connections, in nanoseconds: one value for those with an
    /// even index, and one for those with an odd index.
    pub lag: [u64; 2],
    /// The random stream for disk timing and faults.
    pub disk_rng: Rng,
    /// The random stream for network timing and faults.
    pub net_rng: Rng,
    /// The random stream for choosing the simulation's faults and administrative commands.
    pub rng: Rng,
    /// The random stream for handlers and for suspending I/O.
    pub handler_rng: Rng,
    pub work: Workload,
    /// The reference model of what each sector may legally hold. It exists from the first promotion on.
    pub model: Option<Model>,
    /// Set after a split brain: the node whose writes the main reference model does not follow, and a second
    /// model that applies if that node wins.
    pub rival: Option<(usize, Model)>,
    /// For each node, whether it has completed writes alone since two Primaries were disconnected.
    pub acked_alone: [bool; 2],
    /// Since both nodes were last in sync, a split brain was detected or one node was invalidated.
    pub divergence_known: bool,
    /// For each node, whether it has agreed to a full resync of its disk since both were last in sync.
    pub invalidated: [bool; 2],
    /// The time at which the first of the two nodes last became Connected, on the reference model's logical
    /// clock.
    pub connected_at: u64,
    /// For each node, its abandoned or failed writes that may still reach the other node.
    pub orphaned_writes: [Vec<usize>; 2],
    /// Both nodes considered themselves in sync after the last event.
    pub was_in_sync: bool,
    /// `--discard-my-data` was used since both nodes were last in sync.
    pub discarding: bool,
    /// For each node, whether it failed as the only Primary and no node has been promoted since.
    pub has_no_successor: [bool; 2],
    /// For each simulated node, whether it has failed while it was Primary, with no sync or promotion since.
    pub lost_primaries: [bool; 2],
    /// Since the last sync, a disk has failed while no other UpToDate disk was connected.
    pub lost_last_disk: bool,
    /// The number of packets that the simulated network has corrupted in transit.
    pub altered: u64,
    pub found_altered: u64,
    /// Whether the simulated handlers may refuse a resync. False during the initial sync and the final
    /// checks.
    pub handlers_refuse: bool,
    /// Only faults occur that applications must not notice: no request may fail, no node be fenced, and no brain split.
    pub is_spared: bool,
    /// The first check that failed in this simulation run.
    pub fault: Option<Fault>,
    /// Print a trace of the run.
    pub tracing: bool,
    hash: u64,
    /// The number of events processed.
    pub events: u64,
}

impl World {
    /// Creates two powered-off nodes with empty disks.
    pub fn new(seed: u64, tracing: bool) -> Self {
        let plan = Plan::of(seed);
        let address = |node: u8| std::net::SocketAddr::from(([172, 16, 16, 4 - node], 7788));
        let nodes = [0, 1].map(|n| Node::new(address(n), Disk::new(plan.disk_bytes)));
        Self {
            now: Rc::new(Cell::new(0)),
            queue: Queue::default(),
            nodes,
            connections: Vec::new(),
            cut: [false; 2],
            lost_accepts: 0,
            lag: [0; 2],
            disk_rng: Rng::new(seed, 2),
            net_rng: Rng::new(seed, 3),
            rng: Rng::new(seed, 4),
            handler_rng: Rng::new(seed, 7),
            work: Workload::new(Rng::new(seed, 5)),
            model: None,
            rival: None,
            acked_alone: [false; 2],
            divergence_known: false,
            invalidated: [false; 2],
            connected_at: 0,
            orphaned_writes: [const { Vec::new() }; 2],
            was_in_sync: false,
            discarding: false,
            has_no_successor: [false; 2],
            lost_primaries: [false; 2],
            lost_last_disk: false,
            altered: 0,
            found_altered: 0,
            handlers_refuse: false,
            is_spared: false,
            fault: None,
            tracing,
            hash: 0xcbf2_9ce4_8422_2325,
            events: 0,
            plan,
        }
    }

    /// Returns a hash of the run's events and of the content of both disks.
    pub fn trace_hash(&self) -> u64 {
        let sectors = self.nodes.iter().flat_map(|n| n.disk.sectors());
        sectors.fold(self.hash, |hash, sector| mixed(hash, sector.hash()))
    }

    fn mix(&mut self, word: u64) {
        self.hash = mixed(self.hash, word);
    }

    /// Prints a line with the current time, if tracing is on.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:>12.6} {}", self.now.get() as f64 / S as f64, line());
        }
    }

    /// Records a failed check as the result of the simulation run, unless an earlier check has failed.
    pub fn expect(&mut self, outcome: Result<(), Fault>) {
        if let Err((check, why)) = outcome
            && self.fault.is_none()
        {
            self.note(|| format!("FAULT {check}: {why}"));
            self.fault = Some((check, why));
        }
    }

    /// Schedules `event` for `time`, or for now if that has passed.
    pub fn at(&mut self, time: u64, event: Event) {
        self.queue.add(time.max(self.now.get()), event);
    }

    /// Schedules `event` after `delay` nanoseconds.
    pub fn after(&mut self, delay: u64, event: Event) {
        self.at(self.now.get() + delay, event);
    }

    /// Runs the simulation for `duration` nanoseconds.
    pub fn run_for(&mut self, duration: u64) {
        self.run_until(duration, |_| false);
    }

    /// Runs the simulation until `holds` is true, a check fails, or `limit` nanoseconds have passed. Returns
    /// true in the first case.
    pub fn run_until(&mut self, limit: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.now.get() + limit;
        loop {
            if self.fault.is_some() {
                return false;
            }
            if holds(self) {
                return true;
            }
            match self.queue.next_time() {
                Some(time) if time <= end => self.step(),
                _ => {
                    self.now.set(end);
                    return false;
                }
            }
        }
    }

    fn step(&mut self) {
        let Some((time, event)) = self.queue.take() else { return };
        self.now.set(time);
        self.events += 1;
        self.mix(time);
        match event {
            Event::Disk { node, incarnation, token, number } => {
                self.disk_completed(node, incarnation, token, number)
            }
            Event::Timer { node, life: incarnation, at } => self.timer(node, incarnation, at),
            Event::DialArrives { from, incarnation } => self.dial_arrives(from, incarnation),
            Event::DialDone { from, incarnation, connection } => {
                self.dial_done(from, incarnation, connection)
            }
            Event::DialFails { from, incarnation } => self.dial_fails(from, incarnation),
            Event::Arrives { connection, side } => self.arrives(connection, side),
            Event::HandlerExits { node, incarnation, run, status } => {
                self.handler_exited(node, incarnation, run, status)
            }
            Event::Work { node, generation } => self.work(node, generation),
        }
    }

    /// Starts a node's daemon with an unconfigured resource.
    pub fn start_daemon(&mut self, node: usize) {
        let mut entropy = Rng::new(self.disk_rng.next(), 6);
        let entropy = Box::new(move |bytes: &mut [u8]| entropy.fill(bytes));
        let mut engine = Resource::new("r0", entropy);
        engine.add_volume(VOLUME, 0);
        if self.tracing {
            engine.check_exhaustively();
        }
        let disk_bytes = Rc::clone(&self.nodes[node].disk.size_bytes);
        engine.limit_protocol(self.plan.protocol_max[node]);
        let clock = self.clock(node);
        let ports = SimPorts { clock, disk_bytes, effects: VecDeque::new() };
        let n = &mut self.nodes[node];
        n.incarnation += 1;
        n.driver = Some(Driver::new(engine, ports));
        self.note(|| format!("node {node}: the daemon starts"));
        self.drive(node, |_| {});
        if self.plan.suspends_without_data {
            let options = ResourceOptions { on_no_data_accessible: 1, ..ResourceOptions::default() };
            self.command(node, AdminCommand::ResourceOptions(options));
        }
    }

    fn clock(&self, node: usize) -> Clock {
        Clock::new(Rc::clone(&self.now), self.plan.clock_permille[node])
    }

    fn disk_completed(&mut self, node: usize, incarnation: u64, token: DiskToken, number: u64) {
        if self.nodes[node].incarnation != incarnation || self.nodes[node].driver.is_none() {
            return;
        }
        let Some(outcome) = self.nodes[node].disk.finish(number, &mut self.disk_rng) else { return };
        self.drive(node, |driver| driver.disk_done(token, outcome));
    }

    fn handler_exited(&mut self, node: usize, incarnation: u64, run: HandlerRun, status: Option<u8>) {
        if self.nodes[node].incarnation == incarnation {
            let status = status.unwrap_or_else(|| self.fence_peer(1 - node));
            self.drive(node, |driver| driver.handle(EngineEvent::HandlerExited { run, status }));
        }
    }

    /// Simulates `fence-peer`, which outdates the peer over a separate network. Returns the handler's exit
    /// status.
    fn fence_peer(&mut self, peer: usize) -> u8 {
        if !self.nodes[peer].is_up() {
            return 5;
        }
        if self.nodes[peer].is_primary() {
            return 6;
        }
        let ticket = self.command(peer, AdminCommand::Outdate { volume: VOLUME });
        match self.nodes[peer].replies.get(&ticket) {
            Some(Err(_)) => 3,
            _ => 4,
        }
    }

    fn timer(&mut self, node: usize, incarnation: u64, at: u64) {
        let n = &mut self.nodes[node];
        if n.incarnation != incarnation || n.timer_queued != Some(at) {
            return;
        }
        n.timer_queued = None;
        if n.timer != Some(at) {
            return self.queue_timer(node);
        }
        n.timer = None;
        n.timer_turns = if n.timer_turns.0 == at { (at, n.timer_turns.1 + 1) } else { (at, 0) };
        if n.timer_turns.1 > TIMER_TURNS_MAX {
            self.expect(Err((
                "the_timer_makes_progress",
                format!("node {node} asks for the same instant again"),
            )));
            return;
        }
        self.drive(node, |driver| driver.handle(EngineEvent::Timeout));
    }

    /// Calls `what` on a simulated node's driver. Then performs the I/O that the driver has requested,
    /// delivers pending socket input, rearms the timer and checks the node's state.
    pub fn drive(&mut self, node: usize, what: impl FnOnce(&mut Driver<SimPorts>)) {
        let Some(driver) = &mut self.nodes[node].driver else { return };
        what(driver);
        self.execute(node);
        self.read_sockets(node);
        self.arm_timer(node);
        self.observe(node);
    }

    /// Performs the disk, network and other operations that a simulated node's driver has queued.
    pub fn execute(&mut self, node: usize) {
        while let Some(effect) = self.nodes[node].driver.as_mut().and_then(|s| s.ports.effects.pop_front()) {
            match effect {
                Effect::Disk(area, token, op) => {
                    let delay = self.plan.disk_delay(&op, &mut self.disk_rng);
                    let incarnation = self.nodes[node].incarnation;
                    let number = self.nodes[node].disk.submit(area, op);
                    self.after(delay, Event::Disk { node, incarnation, token, number });
                }
                Effect::DropDisk => self.disk_left(node),
                Effect::Listen(listening) => self.nodes[node].listening = listening,
                Effect::Dial => self.dials(node),
                Effect::Send(socket, head, data) => self.sends(node, socket, head, data),
                Effect::Close(socket, drain) => self.closes(node, socket, drain),
                Effect::Complete(request, outcome) => self.completed(node, request, outcome),
                Effect::RunHandler(call) => {
                    if self.is_spared
                        && matches!(call.handler, Handler::FencePeer | Handler::InitialSplitBrain)
                    {
                        let why = format!("node {node} runs {}", call.handler.name());
                        self.expect(Err(("a_restart_is_harmless", why)));
                    }
                    let (time, status) =
                        self.plan.handler(call.handler, self.handlers_refuse, &mut self.handler_rng);
                    let status = if call.handler == Handler::FencePeer { None } else { Some(status) };
                    let incarnation = self.nodes[node].incarnation;
                    self.after(time, Event::HandlerExits { node, incarnation, run: call.run, status });
                }
                Effect::Resized(sectors) => self.nodes[node].size_sectors = sectors,
                Effect::Reply(ticket, outcome) => {
                    self.note(|| format!("node {node}: answer {outcome:?}"));
                    self.nodes[node].replies.insert(ticket, outcome);
                }
                Effect::Log(level, text) => {
                    self.mix(text.len() as u64);
                    self.note(|| format!("node {node}: {level:?} {text}"));
                    self.nodes[node].found_differing.extend(differing(&text));
                    self.found_altered += u64::from(text.contains("Digest integrity check FAILED"));
                    self.nodes[node].generations += u32::from(text.contains("new current UUID "));
                    self.divergence_known |= text.contains("Split-Brain detected");
                    // A disconnected node may hold writes that the other never got, whatever the other's disk
                    // state is.
                    let is_last = self.nodes[node].connection() < C::Connected
                        || self.nodes[1 - node].disk_state() != D::UpToDate;
                    self.lost_last_disk |= text.contains("local IO failed") && is_last;
                    self.nodes[node].split_brain |= text.contains("Split-Brain detected but unresolved");
                    self.nodes[node].split_brain_solved |= text.contains("automatically solved");
                    if text.contains("misbehaved") || text.contains("malformed") {
                        self.expect(Err(("peers_speak_the_protocol", format!("node {node}: {text}"))));
                    }
                }
            }
        }
    }

    fn arm_timer(&mut self, node: usize) {
        let n = &self.nodes[node];
        let Some(deadline) = n.driver.as_ref().and_then(|s| s.engine.deadline()) else { return };
        let at = self.clock(node).world_time_of(deadline).max(self.now.get());
        self.nodes[node].timer = Some(at);
        self.queue_timer(node);
    }

    /// Queues a timer event unless an earlier one is queued. Most deadlines are postponed long before they
    /// are reached.
    fn queue_timer(&mut self, node: usize) {
        let Node { incarnation, timer, timer_queued, .. } = &mut self.nodes[node];
        if let Some(at) = *timer
            && timer_queued.is_none_or(|queued| at < queued)
        {
            *timer_queued = Some(at);
            let incarnation = *incarnation;
            self.at(at, Event::Timer { node, life: incarnation, at });
        }
    }

    /// Checks that a simulated node's new state is legal, and tells the reference model about connection and
    /// resync changes.
    fn observe(&mut self, node: usize) {
        let Some(state) = self.nodes[node].driver.as_ref().and_then(|s| s.engine.state(VOLUME)) else {
            return;
        };
        let before = self.nodes[node].connection();
        if self.nodes[node].state != Some(state) {
            self.expect(check::state_is_legal(&state));
        }
        self.nodes[node].state = Some(state);
        let after = self.nodes[node].connection();
        if before >= C::Connected && after < C::Connected {
            self.lost_contact(node);
        }
        if before < C::Connected
            && after >= C::Connected
            && self.nodes[1 - node].connection() < C::Connected
            && let Some(model) = &mut self.model
        {
            self.connected_at = model.now();
        }
        let serves_alone = after >= C::Connected && state.disk == D::UpToDate && state.pdsk == D::Diskless;
        if before < C::Connected
            && serves_alone
            && self.lost_last_disk
            && let Some(model) = &mut self.model
        {
            model.keep_only(node);
        }
        self.follow_invalidation(node, before);
        if before != C::SyncSource && after == C::SyncSource {
            self.became_source(node);
        }
        let is_rival = self.rival.as_ref().is_some_and(|(rival, _)| *rival == node);
        if is_rival && before != C::SyncTarget && after == C::SyncTarget {
            // The resync overwrites the writes that this node completed while disconnected.
            self.end_orphaned_writes(node);
            self.rival = None;
        }
        if !self.plan.net.allow_two_primaries {
            self.expect(check::one_primary(&self.nodes[0], &self.nodes[1]));
        }
        let in_sync = self.nodes.iter().all(Node::believes_in_sync);
        if in_sync && !self.was_in_sync {
            self.became_in_sync();
        }
        self.was_in_sync = in_sync;
    }

    /// Updates the model after a node has lost its connection. If both nodes are UpToDate Primaries, each
    /// gets its own model from now on.
    fn lost_contact(&mut self, node: usize) {
        let goes_on = |n: &Node| n.is_primary() && n.disk_state() == D::UpToDate;
        if !self.is_spared && self.rival.is_none() && self.nodes.iter().all(goes_on) {
            self.note(|| format!("node {node}: parts from another primary"));
            self.acked_alone = [false; 2];
            self.rival = self.model.clone().map(|mut model| {
                model.disk_left(1 - node);
                (node, model)
            });
            if let Some(model) = &mut self.model {
                model.disk_left(node);
            }
        }
        self.end_orphaned_writes(1 - node);
        // The other application's pending writes have either arrived by now or never will.
        if self.rival.is_some()
            && let Some(model) = self.model_of(node)
        {
            model.end_pending_writes(1 - node);
        }
    }

    /// Call it before the node's model is replaced, because the indexes refer to that model.
    fn end_orphaned_writes(&mut self, node: usize) {
        for index in std::mem::take(&mut self.orphaned_writes[node]) {
            if let Some(model) = self.model_of(node) {
                model.ended(index);
            }
        }
    }

    fn became_source(&mut self, node: usize) {
        // The rival has won the split brain, so its model applies.
        if let Some((_, rival_model)) = self.rival.take_if(|(rival, _)| *rival == node) {
            self.abandon_requests(1 - node);
            self.end_orphaned_writes(1 - node);
            let victim_model = self.model.replace(rival_model);
            // The victim keeps its data until it is a sync target. If the connection is lost before that, the
            // split brain is resolved anew, and a policy may choose the other way.
            if self.nodes[1 - node].disk_state() != D::Inconsistent {
                self.rival = victim_model.map(|model| (1 - node, model));
            }
        }
        let unsucceeded = self.has_no_successor[node];
        // An unplanned split brain that a policy has resolved also has one winner.
        let solved =
            self.nodes.iter().all(|n| n.generations > 0) && self.nodes.iter().any(|n| n.split_brain_solved);
        // If two Primaries fail before either generates a UUID, their UUIDs are equal. Rule 40 then picks a
        // winner without knowing which has lost more.
        let arbitrated = self.lost_primaries == [true; 2] && self.nodes.iter().all(|n| n.generations == 0);
        // A double fault: the disk that failed last could not record that it was the only one.
        let discarding = self.discarding || solved || arbitrated || self.lost_last_disk;
        if let Some(model) = &mut self.model {
            if discarding {
                model.keep_only(node);
            } else if unsucceeded {
                model.fail_over_to(node);
            }
        }
    }

    fn became_in_sync(&mut self) {
        self.note(|| "both are in sync".to_owned());
        // With protocols A and B a write completes before the peer has it, so only writes from before the
        // handshake are certain.
        let synchronous = self.plan.net.protocol == drbd_api::admin::ReplicationProtocol::C;
        let oldest_read = self.oldest_read();
        if let Some(model) = &mut self.model {
            model.oldest_read = oldest_read;
            model.in_sync(if synchronous { u64::MAX } else { self.connected_at });
        }
        if self.acked_alone == [true; 2] && !self.divergence_known {
            self.expect(Err(("a_split_brain_is_detected", "both were acknowledged writes alone".into())));
        }
        self.acked_alone = [false; 2];
        self.divergence_known = false;
        self.invalidated = [false; 2];
        self.discarding = false;
        self.lost_primaries = [false; 2];
        self.lost_last_disk = false;
        self.rival = None;
        for node in &mut self.nodes {
            node.generations = 0;
            node.split_brain = false;
            node.split_brain_solved = false;
        }
    }
}

/// Returns the blocks that a log line of online verify reports as out of sync.
fn differing(line: &str) -> Vec<u64> {
    let range = line.split_once("Out of sync: start=").and_then(|(_, rest)| {
        let (start, rest) = rest.split_once(", size=")?;
        let size: u64 = rest.split_once(' ')?.0.parse().ok()?;
        Some((start.parse::<u64>().ok()?, size))
    });
    range.map_or_else(Vec::new, |(start, size)| (start / 8..(start + size).div_ceil(8)).collect())
}

fn mixed(hash: u64, word: u64) -> u64 {
    (hash ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23)
}
