//! The nodes, their connections to the coordinator, and the event loop. It stands in for the daemon's threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_controller::{
    AbsenceState, Accounted, Controller, Executor, Extent, Halt, Holds, Job, MemberReport, Origin, Output,
    Situation, Task, Ticket, Time,
};
use cluster_manager_api::{AttributeUpdate, Report};
use cluster_model::{Call, Configuration};
use units::Instant;

use super::agents::Agents;
use super::site::Site;
use crate::Outcome;
use crate::queue::Queue;
use crate::rng::Rng;

pub const SECOND_MS: u64 = 1000;

pub enum Event {
    /// A message arrives, unless its view or its node's daemon has ended.
    ToMember {
        node: String,
        session: u64,
        message: ToMember,
    },
    Report {
        node: String,
        session: u64,
        report: Box<MemberReport>,
        is_evicted: bool,
    },
    CallEnds {
        node: String,
        incarnation: u64,
        call: Call,
    },
    /// The others notice that a node is gone.
    Lose(String),
    Fence(String),
    Join(String),
    Timer,
}

pub enum ToMember {
    Configure(Arc<Configuration>),
    Task(u64, Task),
    CleanUp,
}

pub struct Node {
    /// `None` while the node is off.
    pub executor: Option<Executor>,
    pub incarnation: u64,
    /// The number of its session, while it can reach the coordinator.
    pub session: Option<u64>,
    pub is_leaving: bool,
    /// It was lost and not fenced, and has to stop everything.
    pub is_evicted: bool,
    received: u64,
    halt: Option<Halt>,
    /// The arrival of the last message from it and to it, which keeps each direction in order.
    arrivals_ms: [u64; 2],
}

pub struct World {
    pub rng: Rng,
    pub site: Site,
    pub agents: Agents,
    pub nodes: BTreeMap<String, Node>,
    pub controller: Controller,
    /// The nodes outside the view.
    pub absences: BTreeMap<String, AbsenceState>,
    pub configuration: Arc<Configuration>,
    dependencies: Vec<(String, String, bool)>,
    accounted: Accounted,
    /// The members whose reports say that they were evicted.
    evicted: BTreeSet<String>,
    has_holds: bool,
    queue: Queue<Event>,
    now_ms: u64,
    timer_ms: u64,
    serial: u64,
    tracing: bool,
    outcome: Outcome,
}

impl World {
    pub fn new(seed: u64, tracing: bool, has_holds: bool) -> Self {
        let mut rng = Rng::new(seed, 40);
        let names: Vec<String> = (0..rng.pick(&[2, 2, 3, 3, 4])).map(|index| format!("n{index}")).collect();
        let site = Site::draw(&names, &mut rng);
        Self {
            nodes: names.iter().map(|name| (name.clone(), Node::off(0))).collect(),
            absences: names.into_iter().map(|name| (name, AbsenceState::Left)).collect(),
            controller: Controller::new("", []),
            configuration: Arc::default(),
            dependencies: site.dependencies(),
            agents: Agents::default(),
            accounted: Accounted::default(),
            evicted: BTreeSet::new(),
            queue: Queue::default(),
            outcome: Outcome { fault: None, trace_hash: 0, events: 0, requests: 0 },
            now_ms: 0,
            timer_ms: 0,
            serial: 0,
            rng,
            site,
            has_holds,
            tracing,
        }
    }

    pub fn outcome(self) -> Outcome {
        self.outcome
    }

    pub fn trace(&self, text: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:>7} {}", self.now_ms, text());
        }
    }

    pub fn fail(&mut self, why: String) {
        self.trace(|| format!("FAULT: {why}"));
        self.outcome.fault.get_or_insert(format!("resources: {why}"));
    }

    pub fn time(&self) -> Time {
        Time {
            monotonic: Instant(self.now_ms * 1_000_000),
            unix_s: 1_800_000_000 + (self.now_ms / SECOND_MS) as i64,
        }
    }

    pub fn after(&mut self, delay_ms: u64, event: Event) {
        self.queue.add(self.now_ms + delay_ms, event);
    }

    pub fn members(&self) -> Vec<String> {
        self.nodes.keys().filter(|name| !self.absences.contains_key(*name)).cloned().collect()
    }

    /// Processes events for this long.
    pub fn run_for(&mut self, duration_ms: u64) {
        let until_ms = self.now_ms + duration_ms;
        self.advance();
        while self.outcome.fault.is_none()
            && self.queue.next_time().is_some_and(|time_ms| time_ms <= until_ms)
        {
            let Some((time_ms, event)) = self.queue.take() else { break };
            self.now_ms = time_ms;
            self.outcome.events += 1;
            self.outcome.trace_hash = self.outcome.trace_hash.rotate_left(5) ^ time_ms;
            self.handle(event);
            self.advance();
        }
        self.now_ms = until_ms;
    }

    /// Distributes the site's present configuration.
    pub fn configure(&mut self) {
        self.configuration = Arc::new(self.site.configuration());
        self.controller.configure(Arc::clone(&self.configuration));
        for member in self.members() {
            self.send(&member, ToMember::Configure(Arc::clone(&self.configuration)));
        }
    }

    pub fn clean_up(&mut self) {
        for member in self.members() {
            self.controller.count_message(&member);
            self.send(&member, ToMember::CleanUp);
        }
    }

    /// Starts a new view with a new controller, which knows nothing of the previous one's transition.
    pub fn install_view(&mut self) {
        let members = self.members();
        self.trace(|| format!("view {members:?}"));
        let coordinator =
            members.get(self.rng.below(members.len().max(1) as u64) as usize).cloned().unwrap_or_default();
        self.controller = Controller::new(&coordinator, members.clone());
        self.accounted = Accounted::default();
        self.controller.configure(Arc::clone(&self.configuration));
        self.evicted.clear();
        for member in members {
            if self.nodes[&member].session.is_some() {
                self.reconnect(&member);
            }
        }
    }

    /// Replaces a member's session. The messages of the old one are lost.
    pub fn reconnect(&mut self, name: &str) {
        self.disconnect(name);
        self.serial += 1;
        let session = self.serial;
        let now = self.time();
        let configuration = Arc::clone(&self.configuration);
        let node = self.node(name);
        node.session = Some(session);
        node.received = 0;
        node.executor.iter_mut().for_each(|executor| executor.configure(Arc::clone(&configuration), now));
        self.controller.reset_member(name);
        self.send_report(name);
    }

    pub fn disconnect(&mut self, name: &str) {
        let node = self.node(name);
        if let Some((session, executor)) = node.session.take().zip(node.executor.as_mut()) {
            executor.withdraw(Origin::Session(session));
        }
    }

    pub fn power_off(&mut self, name: &str) {
        self.agents.power_off(name);
        let node = self.node(name);
        *node = Node::off(node.incarnation + 1);
    }

    pub fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).expect("events name configured nodes")
    }

    fn arrival_ms(&mut self, name: &str, direction: usize) -> u64 {
        let earliest_ms =
            self.now_ms + if self.rng.chance(5) { self.rng.below(400) } else { self.rng.below(4) };
        let last_ms = &mut self.node(name).arrivals_ms[direction];
        *last_ms = earliest_ms.max(*last_ms);
        *last_ms
    }

    fn send(&mut self, name: &str, message: ToMember) {
        let Some(session) = self.nodes[name].session else { return };
        let time_ms = self.arrival_ms(name, 1);
        self.queue.add(time_ms, Event::ToMember { node: name.to_owned(), session, message });
    }

    pub fn send_report(&mut self, name: &str) {
        let Node {
            executor: Some(executor), session: Some(session), received, is_leaving, is_evicted, ..
        } = &self.nodes[name]
        else {
            return;
        };
        let report = Box::new(MemberReport {
            report: executor.report(),
            attributes: executor.attributes(),
            received: *received,
            pending: executor.pending(Origin::Session(*session)),
            is_leaving: *is_leaving,
        });
        let event =
            Event::Report { node: name.to_owned(), session: *session, report, is_evicted: *is_evicted };
        let time_ms = self.arrival_ms(name, 0);
        self.queue.add(time_ms, event);
    }

    fn handle(&mut self, event: Event) {
        let now = self.time();
        match event {
            Event::ToMember { node, session, message } if self.nodes[&node].session == Some(session) => {
                let Node { executor: Some(executor), received, .. } = self.node(&node) else { return };
                match message {
                    ToMember::Configure(configuration) => executor.configure(configuration, now),
                    ToMember::Task(number, task) => {
                        *received = number;
                        executor.submit(Ticket { origin: Origin::Session(session), number }, task, now);
                    }
                    ToMember::CleanUp => {
                        *received += 1;
                        executor.clean_up(None, now);
                    }
                }
            }
            Event::Report { node, session, report, is_evicted }
                if self.nodes[&node].session == Some(session) =>
            {
                self.evicted.retain(|other| *other != node);
                self.evicted.extend(is_evicted.then(|| node.clone()));
                self.controller.receive(&node, *report, now);
            }
            Event::CallEnds { node, incarnation, call } if self.nodes[&node].incarnation == incarnation => {
                self.end_call(&node, &call)
            }
            Event::Lose(name)
                if self.nodes[&name].session.is_none() && !self.absences.contains_key(&name) =>
            {
                self.absences.insert(name.clone(), AbsenceState::Lost);
                self.install_view();
                let delay_ms = self.rng.within(100, 4 * SECOND_MS);
                self.after(delay_ms, Event::Fence(name));
            }
            Event::Fence(name) => self.fence(&name),
            Event::Join(name) => self.join(&name),
            _ => {}
        }
    }

    fn fence(&mut self, name: &str) {
        if self.absences.get(name) == Some(&AbsenceState::Lost) {
            self.trace(|| format!("{name} is fenced"));
            self.power_off(name);
            self.absences.insert(name.to_owned(), AbsenceState::Fenced);
            let delay_ms = self.rng.within(SECOND_MS, 5 * SECOND_MS);
            self.after(delay_ms, Event::Join(name.to_owned()));
        }
    }

    fn join(&mut self, name: &str) {
        let Some(absence) = self.absences.remove(name) else { return };
        self.serial += 1;
        let configuration = Arc::clone(&self.configuration);
        let serial = self.serial;
        let node = self.node(name);
        node.executor.get_or_insert_with(|| Executor::new(name, configuration));
        node.session = Some(serial);
        if absence == AbsenceState::Lost {
            node.is_evicted = true;
            node.halt = Some(Halt::new(name, serial, Extent::Stop, BTreeSet::new()));
        }
        self.install_view();
    }

    fn end_call(&mut self, name: &str, call: &Call) {
        let outcome = self.agents.end(name, call);
        let now = self.time();
        let is_quiet = !call.interval.is_zero() && [0, 8].contains(&outcome.exit_code);
        if !is_quiet {
            self.trace(|| format!("{name} {} {} = {}", call.resource, call.action, outcome.exit_code));
        }
        let score = (call.action != "stop").then(|| self.rng.pick(&["10", "10", "20"]).to_owned());
        let Some(executor) = &mut self.node(name).executor else { return };
        if call.meta.contains_key("promoted_max") && ["start", "stop"].contains(&call.action.as_str()) {
            let update = AttributeUpdate {
                name: format!("master-{}", call.resource),
                value: score,
                delay_ms: None,
                is_private: false,
            };
            executor.set_attribute(update, now).expect("the attribute is valid");
        }
        executor.complete(&call.resource, &outcome, now);
    }

    /// Polls every state machine, and sets the timer for the earliest deadline.
    fn advance(&mut self) {
        for name in self.nodes.keys().cloned().collect::<Vec<String>>() {
            self.advance_node(&name);
        }
        self.advance_controller();
        let deadlines = self.nodes.values().filter_map(|node| node.executor.as_ref()?.deadline());
        let Some(earliest) = deadlines.chain(self.controller.deadline()).min() else { return };
        let time_ms = earliest.0.div_ceil(1_000_000).max(self.now_ms + 50);
        if self.timer_ms <= self.now_ms || time_ms < self.timer_ms {
            self.timer_ms = time_ms;
            self.queue.add(time_ms, Event::Timer);
        }
    }

    fn advance_node(&mut self, name: &str) {
        let now = self.time();
        let Node { executor: Some(executor), halt, is_evicted, incarnation, .. } = self.node(name) else {
            return;
        };
        halt.iter_mut().for_each(|halt| drop(halt.advance(executor, now)));
        let has_halted = halt.take_if(|halt| halt.is_done()).is_some();
        *is_evicted &= !has_halted;
        let jobs = executor.poll(now);
        let incarnation = *incarnation;
        if executor.take_changed() || has_halted {
            self.send_report(name);
        }
        for job in jobs {
            let Job::Agent(call) = job else {
                return self.fail("unfencing without a device that provides it".to_owned());
            };
            if call.interval.is_zero() {
                self.trace(|| format!("{name} {} {} …", call.resource, call.action));
            }
            self.outcome.requests += 1;
            let order = self.agents.check_order(name, &call, &self.dependencies);
            if let Err(why) = order.and_then(|()| self.agents.begin(name, &call, &self.configuration)) {
                self.fail(why);
            }
            let took_ms =
                if self.rng.chance(4) { self.rng.within(500, 3 * SECOND_MS) } else { self.rng.within(1, 80) };
            self.after(took_ms, Event::CallEnds { node: name.to_owned(), incarnation, call });
        }
    }

    fn advance_controller(&mut self) {
        let members = self.members().into_iter().filter(|name| !self.evicted.contains(name));
        if self.members().iter().any(|name| self.controller.latest(name).is_none()) {
            return;
        }
        let mut holds = Holds::default();
        if self.has_holds && (!self.absences.is_empty() || !self.evicted.is_empty()) {
            let reports: BTreeMap<String, Report> = members
                .filter_map(|name| self.controller.outlook(&name).map(|report| (name, report)))
                .collect();
            if !self.absences.is_empty() {
                self.accounted.observe(&self.configuration, &reports);
            }
            let situation = Situation {
                configuration: &self.configuration,
                absences: &self.absences,
                node_count: self.nodes.len(),
                has_evicted_member: !self.evicted.is_empty(),
                has_evicted_member_in_maintenance: false,
                has_write_lease: true,
            };
            holds = Holds::new(&situation, &self.accounted);
        }
        self.controller.restrict(true, self.evicted.clone(), holds.held().clone());
        for output in self.controller.poll(self.time()) {
            match output {
                Output::Task { node, number, task } => self.send(&node, ToMember::Task(number, task)),
                Output::Fence(fence) => {
                    self.trace(|| format!("fencing {}: {}", fence.node, fence.reason));
                    self.power_off(&fence.node);
                    self.after(SECOND_MS, Event::Lose(fence.node));
                }
                Output::Warn(warning) => self.trace(|| warning),
            }
        }
    }
}

impl Node {
    fn off(incarnation: u64) -> Self {
        let executor = None;
        let session = None;
        let halt = None;
        Self {
            executor,
            incarnation,
            session,
            is_leaving: false,
            is_evicted: false,
            received: 0,
            halt,
            arrivals_ms: [0; 2],
        }
    }
}
