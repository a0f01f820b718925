//! The GFS2 simulation's workload: the daemons with their lock managers, the mounts above them, and the
//! shared disk.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster_engine::dlm::{News, Order, Part, Told};
use cluster_format::dlm::Packet;
use cluster_format::{NodeId, ViewId};

use super::World;
use super::connection::Connection;
use super::daemon::Daemon;
use super::disk::{Disk, Found, Io};
use super::mount::{Mount, Out};
use crate::cluster::load::Load;
use crate::cluster::world::Happening;
use crate::rng::Rng;
use crate::world::{MS, S, US};

/// A message between two daemons over a TCP connection.
#[derive(Clone, Debug)]
pub enum Said {
    /// Opens a connection between two lock managers.
    Hello,
    /// A DLM packet between two lock managers.
    Packet(Packet),
    /// Opens the coordinator's session with a member, for this view.
    Leads(ViewId),
    /// The coordinator's lockspace commands for a member.
    Told(Told),
    /// A member's lockspace reports for the coordinator.
    Has { number: u64, life: u64, parts: BTreeMap<String, Part>, is_left_over: bool },
}

/// An event of the GFS2 workload in the simulation's queue.
#[derive(Debug)]
pub enum Event {
    /// A message arrives at a daemon.
    Arrives { to: usize, connection: Rc<Connection>, said: Said },
    /// A daemon notices that a connection is closed.
    Ends { at: usize, connection: Rc<Connection> },
    /// A lock manager's attempt to connect to `node` completes.
    Calls { at: usize, life: u64, node: NodeId },
    /// The coordinator connects to a member.
    Leads { at: usize, life: u64, node: NodeId, view: ViewId },
    /// A daemon's periodic timer fires.
    Tends { at: usize, life: u64 },
    /// An evicted daemon discards its locks.
    Abandons { at: usize, life: u64 },
    /// A mount's request reaches its lock manager. `None` stands for the mount's disconnect.
    Order { at: usize, life: u64, mount: u64, order: Option<Order> },
    /// A lock manager's event reaches a mount. `None` means that the connection was closed.
    News { at: usize, mount: u64, news: Option<News> },
    /// The disk performs a mount's request.
    Io { at: usize, mount: u64, number: u64, io: Io },
    /// The result of a disk request reaches the mount.
    Found { at: usize, mount: u64, number: u64, found: Found },
    /// A mount's sleep ends.
    Wakes { at: usize, mount: u64 },
    /// The file system is mounted on a node.
    Mounts { at: usize },
}

/// The state of everything that runs on top of membership.
#[derive(Debug)]
pub struct Stack {
    pub daemons: Vec<Option<Daemon>>,
    pub mounts: Vec<Option<Mount>>,
    pub disk: Disk,
    /// The latency between a client and its local daemon.
    pub socket_ns: u64,
    /// The id of the latest mount.
    latest: u64,
    /// The run is finishing: a node that has unmounted cleanly does not mount again.
    pub ends: bool,
    pub has_ended: Vec<bool>,
    /// The number of file system operations completed so far.
    pub done: u64,
    pub rng: Rng,
}

impl Stack {
    /// Creates the workload for `machines` machines, of which the first is the witness's.
    pub fn new(machines: usize, mut rng: Rng) -> Self {
        let blocks = rng.within(2, 6) as usize;
        Self {
            daemons: (0..machines).map(|_| None).collect(),
            mounts: (0..machines).map(|_| None).collect(),
            disk: Disk::new(blocks, machines - 1),
            socket_ns: 20 * US,
            latest: 0,
            ends: false,
            has_ended: vec![false; machines],
            done: 0,
            rng,
        }
    }
}

impl Load for Stack {
    type Event = Event;

    fn started(world: &mut World, at: usize) {
        let life = world.machines[at].life;
        world.load.daemons[at] = Some(Daemon::new(at as NodeId, life));
        world.plan(0, Happening::Load(Event::Tends { at, life }));
        world.plan(0, Happening::Load(Event::Mounts { at }));
        world.stand(at, false);
    }

    fn ended(world: &mut World, at: usize, is_off: bool) {
        world.load.daemons[at] = None;
        if is_off {
            world.load.mounts[at] = None;
        } else if let Some(mount) = &world.load.mounts[at] {
            let number = mount.number;
            world.plan(0, Happening::Load(Event::News { at, mount: number, news: None }));
        }
    }

    fn stands(world: &mut World, at: usize, was_lost: bool) {
        if world.load.daemons[at].is_some() {
            world.stand(at, was_lost);
        }
    }

    fn happen(world: &mut World, event: Event) {
        let at = match &event {
            Event::Io { at, mount, number, io } => return world.io(*at, *mount, *number, io),
            Event::Arrives { to, .. } => *to,
            Event::Ends { at, .. }
            | Event::Calls { at, .. }
            | Event::Leads { at, .. }
            | Event::Tends { at, .. }
            | Event::Abandons { at, .. }
            | Event::Order { at, .. }
            | Event::News { at, .. }
            | Event::Found { at, .. }
            | Event::Wakes { at, .. }
            | Event::Mounts { at } => *at,
        };
        if let Some(pause) = world.pause_left(at) {
            return world.plan(pause, Happening::Load(event));
        }
        match event {
            Event::Io { .. } => unreachable!("disk requests are handled above"),
            Event::Arrives { connection, said, .. } => world.arrive(at, connection, said),
            Event::Ends { connection, .. }
                if connection
                    .ends()
                    .into_iter()
                    .any(|(end, life)| end == at && world.load.runs(at, life)) =>
            {
                world.hang_up(at, &connection);
            }
            Event::Calls { life, node, .. } if world.load.runs(at, life) => world.called(at, node),
            Event::Leads { life, node, view, .. } if world.load.runs(at, life) => {
                world.call_member(at, node, view);
            }
            Event::Tends { life, .. } if world.load.runs(at, life) => world.tend(at, life),
            Event::Abandons { life, .. } if world.load.runs(at, life) => world.abandon(at),
            Event::Order { life, mount, order, .. } if world.load.runs(at, life) => {
                world.take_order(at, mount, order);
            }
            Event::News { mount, news, .. } => match news {
                Some(news) => world.mount(at, mount, |mount| mount.hear(news)),
                None => world.unmount(at, mount),
            },
            Event::Found { mount, number, found, .. } => {
                world.mount(at, mount, |mount| mount.found(number, found));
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
        self.load.rng.within(low, high)
    }

    /// Opens a connection between two daemons, if both run and the network allows it.
    pub fn connect(&mut self, from: usize, to: usize) -> Option<Rc<Connection>> {
        if self.network.is_cut(from, to) {
            return None;
        }
        let life = |at: usize| self.load.daemons[at].as_ref().map(|daemon| (at, daemon.life));
        Some(Rc::new(Connection::new(life(from)?, life(to)?)))
    }

    /// Sends a message to the other end of a connection, in order.
    pub fn say(&mut self, from: usize, connection: &Rc<Connection>, said: Said) {
        let to = connection.other(from);
        let delay = if from == to { self.load.socket_ns } else { self.latency() };
        let arrives = connection.arrives(to, self.time() + delay);
        let event = Event::Arrives { to, connection: Rc::clone(connection), said };
        self.plan(arrives - self.time(), Happening::Load(event));
    }

    fn arrive(&mut self, at: usize, connection: Rc<Connection>, said: Said) {
        if connection.is_broken() {
            return;
        }
        let from = connection.other(at);
        let has_ended = connection.ends().into_iter().any(|(end, life)| !self.load.runs(end, life));
        if has_ended || self.network.is_cut(from, at) {
            return self.disconnect(&connection);
        }
        self.note(|| format!("{from} to {at}: {said:?}"));
        match said {
            Said::Hello => self.greet(at, connection),
            Said::Packet(packet) => {
                self.lock(at, |manager, out| manager.receive(from as NodeId, packet, out));
            }
            Said::Leads(view) => self.follow(at, connection, view),
            Said::Told(told) => self.obey(at, &connection, told),
            Said::Has { number, life, parts, is_left_over } => {
                self.hear_member(at, &connection, (number, life), parts, is_left_over);
            }
        }
    }

    /// Breaks a connection. Each end notices after a random delay.
    pub fn disconnect(&mut self, connection: &Rc<Connection>) {
        connection.end();
        for (at, _) in connection.ends() {
            let delay = self.load.rng.pick(&[MS, 100 * MS, 3 * S]);
            let delay = self.load.rng.below(delay);
            self.plan(delay, Happening::Load(Event::Ends { at, connection: Rc::clone(connection) }));
        }
    }

    fn begin_mount(&mut self, at: usize) {
        let load = &mut self.load;
        let Some(daemon) = load.daemons[at].as_ref().map(|daemon| daemon.life) else { return };
        if load.mounts[at].is_some() || load.has_ended[at] {
            return;
        }
        load.latest += 1;
        let number = load.latest;
        let rng = Rng::new(load.rng.next(), 31);
        load.mounts[at] = Some(Mount::new(number, daemon, load.disk.blocks(), load.disk.journals(), rng));
        self.note(|| format!("{at} mounts"));
        let ends = self.load.ends;
        self.mount(at, number, |mount| {
            if ends {
                mount.end()
            }
        });
    }

    /// Removes a mount, cleanly unmounted or not, and schedules the next mount on that node.
    pub fn unmount(&mut self, at: usize, number: u64) {
        let Some(mount) = self.load.mounts[at].take_if(|mount| mount.number == number) else { return };
        self.note(|| format!("{at} is unmounted"));
        let order = Event::Order { at, life: mount.daemon, mount: number, order: None };
        self.plan(self.load.socket_ns, Happening::Load(order));
        let delay = self.load.rng.pick(&[MS, 100 * MS, S]);
        self.plan(delay, Happening::Load(Event::Mounts { at }));
    }

    /// Applies `happens` to a mount, runs its threads, and performs their outputs.
    pub fn mount(&mut self, at: usize, number: u64, happens: impl FnOnce(&mut Mount)) {
        let (now, clock_ns) = (self.time(), self.machines[at].now().0);
        let Some(mount) = self.load.mounts[at].as_mut().filter(|mount| mount.number == number) else {
            return;
        };
        let daemon = mount.daemon;
        happens(mount);
        for out in mount.run(now, clock_ns) {
            match out {
                Out::Order(order) => {
                    let event = Event::Order { at, life: daemon, mount: number, order: Some(order) };
                    self.plan(self.load.socket_ns, Happening::Load(event));
                }
                Out::Io(io, what) => {
                    let delay = self.load.rng.within(20 * US, 200 * US);
                    self.plan(delay, Happening::Load(Event::Io { at, mount: number, number: io, io: what }));
                }
                Out::Wake(time) => {
                    self.plan(time - now, Happening::Load(Event::Wakes { at, mount: number }));
                }
                Out::Done => self.load.done += 1,
                Out::Left => {
                    self.load.has_ended[at] = self.load.ends;
                    self.unmount(at, number);
                }
                Out::Has(name, mode) => self.check_lock(at, name, mode),
                Out::Value(block, content) | Out::Saw(block, content) => self.check_block(at, block, content),
            }
        }
    }

    fn io(&mut self, at: usize, mount: u64, number: u64, io: &Io) {
        let is_there = self.load.mounts[at].as_ref().is_some_and(|known| known.number == mount);
        if !is_there && self.load.rng.chance(50) {
            // The request was in flight when its node died, and may or may not take effect.
            return;
        }
        self.note(|| format!("{at}: {io:x?}"));
        match self.load.disk.take(io) {
            Ok(found) => self.plan(0, Happening::Load(Event::Found { at, mount, number, found })),
            Err(why) => self.fault = Some(format!("{at}: {why}")),
        }
    }
}
