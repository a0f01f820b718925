//! The GFS2 simulation's workload: the daemons with their lock managers, the mounts above them, and the
//! shared disk.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster_engine::dlm::{ClientEvent, ClientRequest, LockspaceReport, LockspaceUpdate};
use cluster_format::dlm::Packet;
use cluster_format::{NodeId, ViewId};

use super::World;
use super::connection::Connection;
use super::daemon::Daemon;
use super::disk::{Disk, Io, IoResult};
use super::mount::{Mount, Out};
use crate::cluster::load::Workload;
use crate::cluster::world::WorldEvent;
use crate::rng::Rng;
use crate::world::{MS, S, US};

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
    /// A mount's request reaches its lock manager. `None` stands for the mount's disconnect.
    ClientRequest { at: usize, incarnation: u64, mount: u64, request: Option<ClientRequest> },
    /// A lock manager's event reaches a mount. `None` means that the connection was closed.
    ToClient { at: usize, mount: u64, event: Option<ClientEvent> },
    /// The simulated shared disk performs a mount's request.
    Io { at: usize, mount: u64, number: u64, io: Io },
    /// The result of a request to the simulated disk reaches the mount that submitted it.
    IoDone { at: usize, mount: u64, number: u64, found: IoResult },
    /// A simulated mount's sleep ends.
    Wakes { at: usize, mount: u64 },
    /// The simulated node on machine `at` mounts the file system.
    Mounts { at: usize },
}

/// The state of the simulated GFS2 workload: each node's lock manager and mount, and the shared disk.
#[derive(Debug)]
pub struct Stack {
    pub daemons: Vec<Option<Daemon>>,
    pub mounts: Vec<Option<Mount>>,
    pub disk: Disk,
    /// The simulated latency between a GFS2 mount and the lock manager daemon on the same machine.
    pub socket_ns: u64,
    /// The id given to the most recently created simulated mount.
    last_mount: u64,
    /// The simulation run is finishing: a node that has unmounted cleanly does not mount again.
    pub is_finishing: bool,
    pub has_finished: Vec<bool>,
    /// The number of file system operations completed so far.
    pub operations_done: u64,
    pub rng: Rng,
}

impl Stack {
    /// Creates the state of a GFS2 simulation with `machines` machines. The first machine is the quorum
    /// witness, and each of the others gets a journal.
    pub fn new(machines: usize, mut rng: Rng) -> Self {
        let blocks = rng.within(2, 6) as usize;
        Self {
            daemons: (0..machines).map(|_| None).collect(),
            mounts: (0..machines).map(|_| None).collect(),
            disk: Disk::new(blocks, machines - 1),
            socket_ns: 20 * US,
            last_mount: 0,
            is_finishing: false,
            has_finished: vec![false; machines],
            operations_done: 0,
            rng,
        }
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
            world.workload.mounts[at] = None;
        } else if let Some(mount) = &world.workload.mounts[at] {
            let number = mount.number;
            world.schedule(0, WorldEvent::Workload(Event::ToClient { at, mount: number, event: None }));
        }
    }

    fn membership_changed(world: &mut World, at: usize, was_lost: bool) {
        if world.workload.daemons[at].is_some() {
            world.handle_membership_change(at, was_lost);
        }
    }

    fn handle(world: &mut World, event: Event) {
        let at = match &event {
            Event::Io { at, mount, number, io } => return world.io(*at, *mount, *number, io),
            Event::Arrives { to, .. } => *to,
            Event::Disconnected { at, .. }
            | Event::Connect { at, .. }
            | Event::ConnectMember { at, .. }
            | Event::Timer { at, .. }
            | Event::Abandons { at, .. }
            | Event::ClientRequest { at, .. }
            | Event::ToClient { at, .. }
            | Event::IoDone { at, .. }
            | Event::Wakes { at, .. }
            | Event::Mounts { at } => *at,
        };
        if let Some(pause) = world.pause_left(at) {
            return world.schedule(pause, WorldEvent::Workload(event));
        }
        match event {
            Event::Io { .. } => unreachable!("disk requests are handled above"),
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
            Event::ClientRequest { incarnation, mount, request, .. }
                if world.workload.runs(at, incarnation) =>
            {
                world.handle_client_request(at, mount, request);
            }
            Event::ToClient { mount, event: client_event, .. } => match client_event {
                Some(client_event) => world.mount(at, mount, |mount| mount.handle_event(client_event)),
                None => world.unmount(at, mount),
            },
            Event::IoDone { mount, number, found, .. } => {
                world.mount(at, mount, |mount| mount.complete_io(number, found));
            }
            Event::Wakes { mount, .. } => world.mount(at, mount, |_| ()),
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
        let delay = if from == to { self.workload.socket_ns } else { self.latency() };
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

    fn begin_mount(&mut self, at: usize) {
        let load = &mut self.workload;
        let Some(daemon) = load.daemons[at].as_ref().map(|daemon| daemon.incarnation) else { return };
        if load.mounts[at].is_some() || load.has_finished[at] {
            return;
        }
        load.last_mount += 1;
        let number = load.last_mount;
        let rng = Rng::new(load.rng.next(), 31);
        load.mounts[at] = Some(Mount::new(number, daemon, load.disk.blocks(), load.disk.journals(), rng));
        self.trace(|| format!("{at} mounts"));
        let ends = self.workload.is_finishing;
        self.mount(at, number, |mount| {
            if ends {
                mount.request_unmount()
            }
        });
    }

    /// Removes a simulated mount, cleanly unmounted or not, and schedules the next mount on that node.
    pub fn unmount(&mut self, at: usize, number: u64) {
        let Some(mount) = self.workload.mounts[at].take_if(|mount| mount.number == number) else { return };
        self.trace(|| format!("{at} is unmounted"));
        let request = Event::ClientRequest { at, incarnation: mount.daemon, mount: number, request: None };
        self.schedule(self.workload.socket_ns, WorldEvent::Workload(request));
        let delay = self.workload.rng.pick(&[MS, 100 * MS, S]);
        self.schedule(delay, WorldEvent::Workload(Event::Mounts { at }));
    }

    /// Applies the closure `happens` to a simulated mount, runs the mount's threads, and performs their
    /// outputs.
    pub fn mount(&mut self, at: usize, number: u64, happens: impl FnOnce(&mut Mount)) {
        let (now, clock_ns) = (self.time(), self.machines[at].now().0);
        let Some(mount) = self.workload.mounts[at].as_mut().filter(|mount| mount.number == number) else {
            return;
        };
        let daemon = mount.daemon;
        happens(mount);
        for out in mount.run(now, clock_ns) {
            match out {
                Out::Request(request) => {
                    let event = Event::ClientRequest {
                        at,
                        incarnation: daemon,
                        mount: number,
                        request: Some(request),
                    };
                    self.schedule(self.workload.socket_ns, WorldEvent::Workload(event));
                }
                Out::Io(io, what) => {
                    let delay = self.workload.rng.within(20 * US, 200 * US);
                    self.schedule(
                        delay,
                        WorldEvent::Workload(Event::Io { at, mount: number, number: io, io: what }),
                    );
                }
                Out::Wake(time) => {
                    self.schedule(time - now, WorldEvent::Workload(Event::Wakes { at, mount: number }));
                }
                Out::Done => self.workload.operations_done += 1,
                Out::Unmounted => {
                    self.workload.has_finished[at] = self.workload.is_finishing;
                    self.unmount(at, number);
                }
                Out::Acquired(name, mode) => self.check_lock(at, name, mode),
                Out::Lvb(block, content) | Out::Saw(block, content) => self.check_block(at, block, content),
            }
        }
    }

    fn io(&mut self, at: usize, mount: u64, number: u64, io: &Io) {
        let is_there = self.workload.mounts[at].as_ref().is_some_and(|known| known.number == mount);
        if !is_there && self.workload.rng.chance(50) {
            // The request was in flight when its node died, and may or may not take effect.
            return;
        }
        self.trace(|| format!("{at}: {io:x?}"));
        match self.workload.disk.perform(io) {
            Ok(found) => self.schedule(0, WorldEvent::Workload(Event::IoDone { at, mount, number, found })),
            Err(why) => self.fault = Some(format!("{at}: {why}")),
        }
    }
}
