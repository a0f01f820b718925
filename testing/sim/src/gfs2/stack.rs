//! The GFS2 simulation's workload: the daemons with their lock managers, the mounts above them, and the
//! shared disk.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use cluster_engine::dlm::{LockspaceReport, LockspaceUpdate};
use cluster_format::dlm::Packet;
use cluster_format::{NodeId, ViewId};
use threads::simulation::Scheduler;

use super::World;
use super::connection::Connection;
use super::daemon::Daemon;
use super::link::Link;
use super::locks::LockWatch;
use super::plan::Plan;
use super::processes::{Mount, SOCKET_NS};
use super::site::Site;
use crate::cluster::load::Workload;
use crate::cluster::world::WorldEvent;
use crate::rng::Rng;
use crate::world::{MS, S};

/// A message between two daemons over a TCP connection.
#[derive(Clone, Debug)]
pub enum Message {
    /// Opens a connection between two lock managers.
    Hello,
    /// A DLM packet between two lock managers.
    Packet(Packet),
    /// The cluster's coordinator node opens a session with a member, to manage its lockspaces in this
    /// membership view.
    Coordinate(ViewId),
    /// The cluster's coordinator node tells a member how to update its DLM lockspaces.
    Update(LockspaceUpdate),
    /// A cluster member reports the state of its DLM lockspaces to the coordinator node.
    Report { number: u64, incarnation: u64, reports: BTreeMap<String, LockspaceReport>, is_evicted: bool },
}

/// An event of the GFS2 workload in the simulation's queue.
#[derive(Debug)]
pub enum Event {
    /// A message arrives at a simulated daemon.
    Arrives { to: usize, connection: Rc<Connection>, message: Message },
    /// A simulated daemon notices that a connection is closed.
    Disconnected { at: usize, connection: Rc<Connection> },
    /// A simulated lock manager on machine `at` completes its attempt to connect to the one on `node`.
    Connect { at: usize, incarnation: u64, node: NodeId },
    /// The simulated lockspace coordinator on machine `at` connects to the member `node`.
    ConnectMember { at: usize, incarnation: u64, node: NodeId, view: ViewId },
    /// A simulated daemon's periodic timer fires.
    Timer { at: usize, incarnation: u64 },
    /// A simulated daemon that was evicted discards its locks.
    Abandons { at: usize, incarnation: u64 },
    /// A mount's next request, or the end of its requests, reaches its lock manager.
    Readable(Arc<Link>),
    /// The simulated node on machine `at` mounts the file system.
    Mounts { at: usize },
    /// The supervisor of this mount starts a new server.
    Restarts(Arc<Link>),
}

/// The state of the simulated GFS2 workload: each node's lock manager and mount, and the shared disk.
#[derive(Debug)]
pub struct Stack {
    pub daemons: Vec<Option<Daemon>>,
    pub mounts: Vec<Option<Mount>>,
    pub site: Arc<Site>,
    pub scheduler: Scheduler,
    pub locks: LockWatch,
    pub started_mounts: u64,
    /// The number of mounts that have ended without a clean unmount.
    pub failed_mounts: u64,
    /// How often a mount was told to recover journals.
    pub recoveries: u64,
    /// The run is about to end, so nodes do not mount again.
    pub is_unmounting: bool,
    pub rng: Rng,
}

impl Stack {
    /// Creates the state of a GFS2 simulation with `machines` machines. The first machine is the quorum
    /// witness, and each of the others gets a journal.
    pub fn new(machines: usize, mut rng: Rng, is_tracing: bool) -> Self {
        let site: Arc<Site> = Arc::new(Site::new(Plan::new(machines as u64 - 1, &mut rng), is_tracing));
        Self {
            daemons: (0..machines).map(|_| None).collect(),
            mounts: (0..machines).map(|_| None).collect(),
            scheduler: Scheduler::new(rng.next(), site.plan.timing),
            site,
            locks: LockWatch::default(),
            started_mounts: 0,
            failed_mounts: 0,
            recoveries: 0,
            is_unmounting: false,
            rng,
        }
    }

    /// The links of the running mounts.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.mounts.iter().flatten().map(|mount| &*mount.link)
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        self.mounts.drain(..).flatten().for_each(|mount| mount.kill(&self.scheduler));
    }
}

impl Workload for Stack {
    type Event = Event;

    fn daemon_started(world: &mut World, at: usize) {
        let incarnation = world.machines[at].incarnation;
        world.workload.daemons[at] = Some(Daemon::new(at as NodeId, incarnation));
        world.schedule(0, WorldEvent::Workload(Event::Timer { at, incarnation }));
        world.schedule(0, WorldEvent::Workload(Event::Mounts { at }));
        world.handle_membership_change(at, false);
    }

    fn daemon_stopped(world: &mut World, at: usize, is_off: bool) {
        world.workload.daemons[at] = None;
        if is_off {
            world.end_mount(at, false);
            let Stack { site, rng, .. } = &mut world.workload;
            let lost: Vec<u64> = site.disk.with(|disk| disk.cut_power(at, rng));
            world.trace(|| format!("{at} loses writes to the blocks {lost:?}"));
        } else if let Some(mount) = &world.workload.mounts[at] {
            mount.link.hang_up();
        }
    }

    fn membership_changed(world: &mut World, at: usize, was_lost: bool) {
        if world.workload.daemons[at].is_some() {
            world.handle_membership_change(at, was_lost);
        }
    }

    fn handle(world: &mut World, event: Event) {
        let at = match &event {
            Event::Readable(link) | Event::Restarts(link) => link.initiator.node,
            Event::Arrives { to, .. } => *to,
            Event::Disconnected { at, .. }
            | Event::Connect { at, .. }
            | Event::ConnectMember { at, .. }
            | Event::Timer { at, .. }
            | Event::Abandons { at, .. }
            | Event::Mounts { at } => *at,
        };
        if let Some(pause) = world.pause_left(at) {
            return world.schedule(pause, WorldEvent::Workload(event));
        }
        match event {
            Event::Arrives { connection, message, .. } => world.arrive(at, connection, message),
            Event::Disconnected { connection, .. }
                if connection
                    .ends()
                    .into_iter()
                    .any(|(end, incarnation)| end == at && world.workload.runs(at, incarnation)) =>
            {
                world.handle_disconnect(at, &connection);
            }
            Event::Connect { incarnation, node, .. } if world.workload.runs(at, incarnation) => {
                world.finish_connecting(at, node)
            }
            Event::ConnectMember { incarnation, node, view, .. } if world.workload.runs(at, incarnation) => {
                world.connect_member(at, node, view);
            }
            Event::Timer { incarnation, .. } if world.workload.runs(at, incarnation) => {
                world.run_timer(at, incarnation)
            }
            Event::Abandons { incarnation, .. } if world.workload.runs(at, incarnation) => world.abandon(at),
            Event::Readable(link) => world.read_socket(&link),
            Event::Restarts(link) if !link.is_killed() => world.start_server(at),
            Event::Mounts { .. } => world.begin_mount(at),
            _ => {}
        }
    }
}

impl World {
    /// Draws a one-way network latency in nanoseconds.
    pub fn latency(&mut self) -> u64 {
        let (low, high) = self.network.latency;
        self.workload.rng.within(low, high)
    }

    /// Opens a connection between two simulated daemons, if both run and the network allows it.
    pub fn connect(&mut self, from: usize, to: usize) -> Option<Rc<Connection>> {
        if self.network.is_cut(from, to) {
            return None;
        }
        let incarnation =
            |at: usize| self.workload.daemons[at].as_ref().map(|daemon| (at, daemon.incarnation));
        Some(Rc::new(Connection::new(incarnation(from)?, incarnation(to)?)))
    }

    /// Sends a message to the other end of a connection, in order.
    pub fn send_message(&mut self, from: usize, connection: &Rc<Connection>, message: Message) {
        let to = connection.other(from);
        let delay = if from == to { SOCKET_NS } else { self.latency() };
        let arrives = connection.arrival_time(to, self.time() + delay);
        let event = Event::Arrives { to, connection: Rc::clone(connection), message };
        self.schedule(arrives - self.time(), WorldEvent::Workload(event));
    }

    fn arrive(&mut self, at: usize, connection: Rc<Connection>, message: Message) {
        if connection.is_broken() {
            return;
        }
        let from = connection.other(at);
        let has_ended =
            connection.ends().into_iter().any(|(end, incarnation)| !self.workload.runs(end, incarnation));
        if has_ended || self.network.is_cut(from, at) {
            return self.disconnect(&connection);
        }
        self.trace(|| format!("{from} to {at}: {message:?}"));
        match message {
            Message::Hello => self.register_connection(at, connection),
            Message::Packet(packet) => {
                self.drive_dlm(at, |manager, out| manager.receive(from as NodeId, packet, out));
            }
            Message::Coordinate(view) => self.accept_coordinator(at, connection, view),
            Message::Update(update) => self.apply_update(at, &connection, update),
            Message::Report { number, incarnation, reports, is_evicted } => {
                self.receive_report(at, &connection, (number, incarnation), reports, is_evicted);
            }
        }
    }

    /// Breaks a connection. Each end notices after a random delay.
    pub fn disconnect(&mut self, connection: &Rc<Connection>) {
        connection.close();
        for (at, _) in connection.ends() {
            let delay = self.workload.rng.pick(&[MS, 100 * MS, 3 * S]);
            let delay = self.workload.rng.below(delay);
            self.schedule(
                delay,
                WorldEvent::Workload(Event::Disconnected { at, connection: Rc::clone(connection) }),
            );
        }
    }
}
