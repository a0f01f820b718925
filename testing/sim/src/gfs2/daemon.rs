//! A model of the cluster daemon around the real lock manager, mirroring `dlm` and `resources::executor` of
//! `cluster-node`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster_engine::dlm::{Manager, News, Order, Output, Part, ProgramId, Told};
use cluster_format::{NodeId, ViewId};

use super::World;
use units::Instant;

use super::connection::Connection;
use super::leader::Leader;
use super::stack::{Event, Said, Stack};
use crate::cluster::world::Happening;
use crate::world::{MS, US};

/// The interval of the daemon's retry timer.
const TEND_INTERVAL: u64 = 100 * MS;

/// Unused resources are dropped once in this many timer ticks.
const FORGET_TURNS: u64 = 100;

/// The DLM state of one node's daemon.
#[derive(Debug)]
pub struct Daemon {
    /// The incarnation of the daemon process.
    pub life: u64,
    pub manager: Manager,
    /// The lock manager's incarnation, which changes whenever all lock state is discarded.
    locks_life: u64,
    lives: BTreeMap<NodeId, u64>,
    parts: BTreeMap<String, Part>,
    /// The connection used for sending to each node.
    wires: BTreeMap<NodeId, Rc<Connection>>,
    /// All open connections to other lock managers.
    pub connections: Vec<Rc<Connection>>,
    called: BTreeSet<NodeId>,
    /// The connection to the coordinator, and the view that it is for.
    session: Option<(Rc<Connection>, ViewId)>,
    /// Connections from coordinators of views that this node has not installed yet.
    early: Vec<(Rc<Connection>, ViewId)>,
    /// The number of the latest update from the coordinator.
    number: u64,
    /// The node was evicted and has not discarded its locks yet.
    is_left_over: bool,
    pub leader: Option<Leader>,
    turns: u64,
}

impl Daemon {
    pub fn new(me: NodeId, life: u64) -> Self {
        Self {
            life,
            manager: Manager::new(me),
            locks_life: life,
            lives: BTreeMap::new(),
            parts: BTreeMap::new(),
            wires: BTreeMap::new(),
            connections: Vec::new(),
            called: BTreeSet::new(),
            session: None,
            early: Vec::new(),
            number: 0,
            is_left_over: false,
            leader: None,
            turns: 0,
        }
    }
}

/// Borrows the daemon of a machine on which it is known to run.
macro_rules! daemon {
    ($world:expr, $at:expr) => {
        $world.load.daemons[$at].as_mut().expect("the daemon is running")
    };
}

impl World {
    /// Calls a node's lock manager, first pausing it if there is no write lease, and performs its outputs.
    pub fn lock(&mut self, at: usize, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        let may_lock = self.leave_to_write(at) > self.machines[at].now();
        let daemon = daemon!(self, at);
        if !may_lock {
            daemon.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut daemon.manager, &mut out);
        for output in out {
            match output {
                Output::Packet(to, packet) => match daemon!(self, at).wires.get(&to).cloned() {
                    Some(wire) => self.say(at, &wire, Said::Packet(packet)),
                    // Reliable packets are retransmitted once the connection is up.
                    None => self.call(at, to),
                },
                Output::News(program, news) => self.tell_program(at, program, Some(news)),
                Output::End(program) => self.tell_program(at, program, None),
            }
        }
    }

    /// Until when clients may write. After an eviction they may not, until the old locks are discarded.
    fn leave_to_write(&self, at: usize) -> Instant {
        let is_left_over = self.load.daemons[at].as_ref().is_some_and(|daemon| daemon.is_left_over);
        if is_left_over { Instant::default() } else { self.machines[at].permit.0.until }
    }

    fn tell_program(&mut self, at: usize, program: ProgramId, news: Option<News>) {
        self.plan(self.load.socket_ns, Happening::Load(Event::News { at, mount: program, news }));
    }

    /// Passes a client's request to the lock manager. `None` stands for the client's disconnect.
    pub fn take_order(&mut self, at: usize, program: ProgramId, order: Option<Order>) {
        let Some(order) = order else {
            self.lock(at, |manager, out| manager.end(program, out));
            return self.tell_parts(at);
        };
        let (joins, is_guarded) = (matches!(order, Order::Join(_)), order == Order::Guard);
        self.lock(at, |manager, out| manager.order(program, order, out));
        if joins {
            self.tell_parts(at);
        }
        if is_guarded {
            self.permit(at);
        }
    }

    /// Sends the current write lease to the clients that write to shared storage.
    fn permit(&mut self, at: usize) {
        let until = self.leave_to_write(at);
        let programs: Vec<ProgramId> = daemon!(self, at).manager.guarded().collect();
        for program in programs {
            self.tell_program(at, program, Some(News::Permit(until.0)));
        }
    }

    /// Reports the node's lockspaces to the coordinator, if they have changed.
    fn tell_parts(&mut self, at: usize) {
        let daemon = daemon!(self, at);
        let parts = daemon.manager.parts();
        if parts != daemon.parts {
            daemon.parts = parts;
            self.report(at);
        }
    }

    fn report(&mut self, at: usize) {
        let daemon = daemon!(self, at);
        let Some((session, _)) = daemon.session.clone() else { return };
        let (number, life, parts) = (daemon.number, daemon.locks_life, daemon.parts.clone());
        let is_left_over = daemon.is_left_over;
        self.say(at, &session, Said::Has { number, life, parts, is_left_over });
    }

    /// Runs one tick of the daemon's timer, and schedules the next.
    pub fn tend(&mut self, at: usize, life: u64) {
        self.permit(at);
        let daemon = daemon!(self, at);
        daemon.turns += 1;
        let is_due = daemon.turns.is_multiple_of(FORGET_TURNS);
        self.lock(at, |manager, out| {
            manager.ask_again(out);
            if is_due {
                manager.forget_unused(out);
            }
        });
        let daemon = daemon!(self, at);
        let unheard: Vec<_> =
            daemon.manager.unheard().filter(|node| !daemon.wires.contains_key(node)).collect();
        unheard.into_iter().for_each(|node| self.call(at, node));
        self.tell_parts(at);
        self.lead(at);
        self.plan(TEND_INTERVAL, Happening::Load(Event::Tends { at, life }));
    }

    fn call(&mut self, at: usize, node: NodeId) {
        let daemon = daemon!(self, at);
        if daemon.called.insert(node) {
            let life = daemon.life;
            let delay = self.latency();
            self.plan(delay, Happening::Load(Event::Calls { at, life, node }));
        }
    }

    /// Completes a connection attempt to another lock manager, if that node is reachable.
    pub fn called(&mut self, at: usize, node: NodeId) {
        daemon!(self, at).called.remove(&node);
        if let Some(connection) = self.connect(at, node as usize) {
            self.say(at, &connection, Said::Hello);
            self.greet(at, connection);
        }
    }

    /// Adds a connection. If it is the first to that node, unacknowledged packets are retransmitted on it.
    pub fn greet(&mut self, at: usize, connection: Rc<Connection>) {
        let node = connection.other(at) as NodeId;
        let daemon = daemon!(self, at);
        daemon.connections.push(Rc::clone(&connection));
        if daemon.wires.contains_key(&node) {
            return;
        }
        daemon.wires.insert(node, Rc::clone(&connection));
        for packet in daemon.manager.repeat(node) {
            self.say(at, &connection, Said::Packet(packet));
        }
    }

    /// Removes a connection after the daemon has noticed that it is closed.
    pub fn hang_up(&mut self, at: usize, connection: &Rc<Connection>) {
        let daemon = daemon!(self, at);
        daemon.wires.retain(|_, wire| !Rc::ptr_eq(wire, connection));
        daemon.connections.retain(|wire| !Rc::ptr_eq(wire, connection));
        if daemon.session.as_ref().is_some_and(|(session, _)| Rc::ptr_eq(session, connection)) {
            daemon.session = None;
        }
        self.lose_follower(at, connection);
    }

    /// Accepts a coordinator's connection, or parks it until this node has installed its view.
    pub fn follow(&mut self, at: usize, connection: Rc<Connection>, view: ViewId) {
        let own = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        if own == Some(view) {
            (daemon.session, daemon.number) = (Some((connection, view)), 0);
            self.report(at);
        } else {
            daemon.early.push((connection, view));
        }
    }

    /// Applies the coordinator's update and reports back. An update from a stale session closes the
    /// connection.
    pub fn obey(&mut self, at: usize, connection: &Rc<Connection>, told: Told) {
        let own = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        let is_valid = |(session, view): &(Rc<_>, _)| Rc::ptr_eq(session, connection) && own == Some(*view);
        if !daemon.session.as_ref().is_some_and(is_valid) {
            return self.disconnect(connection);
        }
        let number = told.number;
        let (strangers, changes) = told.heed(at as NodeId, daemon.locks_life, &mut daemon.lives);
        for node in strangers {
            let daemon = daemon!(self, at);
            daemon.manager.forget(node);
            daemon.wires.remove(&node);
            let is_theirs = |wire: &mut Rc<Connection>| wire.other(at) == node as usize;
            let ended: Vec<_> = daemon.connections.extract_if(.., is_theirs).collect();
            ended.into_iter().for_each(|wire| self.disconnect(&wire));
        }
        for (name, change) in changes {
            self.note(|| format!("{at}: {change:?}"));
            self.lock(at, |manager, out| manager.change(&name, change, out));
        }
        let daemon = daemon!(self, at);
        (daemon.number, daemon.parts) = (number, daemon.manager.parts());
        self.report(at);
    }

    /// Reacts to a new view, a new write lease or an eviction.
    pub fn stand(&mut self, at: usize, was_lost: bool) {
        let view = self.machines[at].node().map(|node| node.view().id);
        let daemon = daemon!(self, at);
        if daemon.session.as_ref().is_some_and(|(_, session)| Some(*session) != view) {
            daemon.session = None;
        }
        if was_lost {
            daemon.is_left_over = true;
            let life = daemon.life;
            // The thread that discards the locks may still be busy stopping a resource.
            let delay = self.rng.pick(&[10 * US, MS, 500 * MS]);
            self.plan(delay, Happening::Load(Event::Abandons { at, life }));
        }
        for (connection, early) in std::mem::take(&mut daemon!(self, at).early) {
            // A coordinator whose view is still not installed is parked again.
            if !connection.is_broken() {
                self.follow(at, connection, early);
            }
        }
        self.begin_to_lead(at);
    }

    /// Discards all locks and disconnects all clients and peers after an eviction.
    pub fn abandon(&mut self, at: usize) {
        let life = self.rng.next();
        let daemon = daemon!(self, at);
        let programs = daemon.manager.abandon();
        daemon.locks_life = life;
        daemon.wires.clear();
        let connections = std::mem::take(&mut daemon.connections);
        connections.into_iter().for_each(|wire| self.disconnect(&wire));
        programs.into_iter().for_each(|program| self.tell_program(at, program, None));
        let daemon = daemon!(self, at);
        (daemon.parts, daemon.is_left_over) = (daemon.manager.parts(), false);
        self.report(at);
    }
}

impl Stack {
    /// Whether this incarnation of the daemon is running on machine `at`.
    pub fn runs(&self, at: usize, life: u64) -> bool {
        self.daemons[at].as_ref().is_some_and(|daemon| daemon.life == life)
    }
}
