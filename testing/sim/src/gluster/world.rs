//! Bricks, connections and time.
//!
//! A connection delivers in order. Its two ends learn of its end at different moments, and what was sent before may still arrive.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use gluster_brick::{Brick, Call, Client, ClientId, Notice, Options, Policy, TICK, Ticket};
use gluster_client::{Answer, Sent, Session, Task};
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::program::Fop;
use gluster_format::rpc::Caller;
use gluster_format::xdr::Reader;

use super::disk::Disk;
use super::faults::Ambush;
use super::history::{History, Id};
use super::shape::{Shape, VOLUME_ID};
use super::{MS, story};
use crate::queue::Queue;
use crate::rng::Rng;

/// A call on its way to a brick.
pub struct Message {
    pub xid: u32,
    /// None for a compound call.
    pub procedure: Option<Fop>,
    /// With the payload behind them.
    pub arguments: Vec<u8>,
    pub caller: Caller<'static>,
}

/// Unnamed numbers are those of connections.
pub enum Event {
    Call(usize, Message),
    Reply(usize, u32, Vec<u8>),
    Notice(usize, Notice),
    /// The client returns a recalled lease.
    GiveBack(usize, Gfid),
    /// It sends what is still deferred.
    Linger(usize),
    /// The clock of leases, and how often it has struck.
    Tick(u32),
    EndAtBrick(usize),
    EndAtClient(usize),
    Timer {
        client: usize,
        sender: oneshot::Sender<()>,
    },
    Connect {
        client: usize,
        brick: usize,
    },
    Boot {
        brick: usize,
    },
    Restart {
        client: usize,
    },
}

/// What an event means to a client's process.
pub enum Effect {
    /// A task may go on.
    Woken,
    Connected,
    Killed,
    Restarted,
}

pub struct Connection {
    pub client: usize,
    pub brick: usize,
    /// The brick's end, until the brick has closed it.
    pub peer: Option<Client>,
    pub waiting: Vec<(u32, oneshot::Sender<Answer>, Option<Sent>)>,
    /// The client's leases, if they are agreed.
    pub session: Option<Session>,
    pub is_lingering: bool,
    /// When the latest message arrives at the brick, and at the client.
    pub arrivals: [u64; 2],
}

pub const TO_BRICK: usize = 0;
pub const TO_CLIENT: usize = 1;

#[derive(Default)]
pub struct Server {
    pub disk: Disk,
    pub brick: Option<Brick>,
}

/// What a client believes of its connections.
#[derive(Clone)]
pub struct Links {
    /// By brick.
    pub to: Vec<Option<usize>>,
    pub epoch: u64,
    pub is_alive: bool,
}

pub struct World {
    pub shape: Shape,
    pub now: u64,
    pub rng: Rng,
    queue: Queue<Event>,
    pub servers: Vec<Server>,
    pub connections: Vec<Connection>,
    pub links: Vec<Links>,
    /// By client, for the stage to carry out.
    pub effects: Vec<(usize, Effect)>,
    pub spawned: Vec<(usize, Task)>,
    pub history: History,
    /// The operation that is being polled, after which new inodes are named.
    pub creator: Option<Id>,
    /// The end of the mover's latest pause.
    pub mover_wakes: u64,
    /// The mover's latest run has ended without failures.
    pub is_rebalanced: bool,
    /// The source of xids and lock owners.
    pub serial: u32,
    /// Steps that programs have yet to begin.
    pub steps_left: u64,
    /// Faults may strike.
    pub is_stormy: bool,
    /// One has.
    pub had_fault: bool,
    pub had_power_cut: bool,
    /// Inodes that a brick had removed when it lost power.
    pub once_removed: Vec<Id>,
    /// Inodes that a brick has lost with its power.
    pub uncreated: Vec<Id>,
    /// Clients and the bricks to which they cannot connect.
    pub cuts: Vec<(usize, usize)>,
    pub ambush: Option<Ambush>,
    is_traced: bool,
    pub trace_hash: u64,
    pub events: u64,
    pub calls: u64,
}

/// The world, for the stage and all ports. No client code runs while it is locked.
#[derive(Clone)]
pub struct Shared(Arc<Mutex<World>>);

impl Shared {
    pub fn new(shape: Shape, seed: u64, is_traced: bool) -> Self {
        let world = World {
            now: 0,
            rng: Rng::new(seed, 2),
            queue: Queue::default(),
            servers: (0..shape.bricks()).map(|_| Server::default()).collect(),
            connections: Vec::new(),
            links: vec![Links { to: vec![None; shape.bricks()], epoch: 0, is_alive: true }; shape.clients()],
            effects: Vec::new(),
            spawned: Vec::new(),
            history: History::new(shape.subvolumes > 1),
            creator: None,
            mover_wakes: 0,
            is_rebalanced: false,
            serial: 0,
            steps_left: shape.steps,
            is_stormy: false,
            had_fault: false,
            had_power_cut: false,
            uncreated: Vec::new(),
            once_removed: Vec::new(),
            cuts: Vec::new(),
            ambush: None,
            is_traced,
            trace_hash: 0,
            events: 0,
            calls: 0,
            shape,
        };
        world.note(|| format!("{:?}", world.shape));
        Self(Arc::new(Mutex::new(world)))
    }

    pub fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl World {
    pub fn note(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{:.2} {}", self.now as f64 / MS as f64, what());
        }
    }

    /// An instant that no other caller gets.
    pub const fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    pub fn plan(&mut self, delay: u64, event: Event) {
        self.queue.add(self.now + delay, event);
    }

    pub fn send(&mut self, connection: usize, direction: usize, event: Event) {
        let longest = if self.rng.chance(3) { 10 * MS } else { MS / 2 };
        let arrival = &mut self.connections[connection].arrivals[direction];
        *arrival = (self.now + self.rng.within(MS / 50, longest)).max(*arrival);
        self.queue.add(*arrival, event);
    }

    /// When all that a client has sent has arrived.
    pub fn horizon(&mut self, client: usize) -> u64 {
        let now = self.tick();
        let own = self.connections.iter().filter(|connection| connection.client == client);
        own.map(|connection| connection.arrivals[TO_BRICK]).fold(now, u64::max)
    }

    /// Whether the client's end of a connection is open.
    fn is_heard(&self, connection: usize) -> bool {
        let Connection { client, brick, .. } = self.connections[connection];
        self.links[client].to[brick] == Some(connection)
    }

    /// Handles the next event; false if there is none until then.
    pub fn step(&mut self, until: u64) -> bool {
        if self.queue.next_time().is_none_or(|time| time > until) {
            self.now = self.now.max(until);
            return false;
        }
        let (time, event) = self.queue.take().expect("it has a time");
        self.now = self.now.max(time);
        self.events += 1;
        match event {
            Event::Call(connection, message) => self.serve(connection, &message),
            Event::Reply(connection, xid, record) => self.receive(connection, xid, record),
            Event::Notice(connection, notice) => self.recall(connection, &notice),
            Event::GiveBack(connection, gfid) => self.renew(connection, |session| {
                session.give_back(gfid);
                true
            }),
            Event::Linger(connection) => {
                self.connections[connection].is_lingering = false;
                self.renew(connection, |session| session.has_prelude());
            }
            Event::Tick(count) => self.tick_leases(count),
            Event::EndAtBrick(connection) => self.end_at_brick(connection),
            Event::EndAtClient(connection) => self.end_at_client(connection),
            Event::Timer { client, sender } => {
                self.effects.extend(sender.send(()).ok().map(|()| (client, Effect::Woken)))
            }
            Event::Connect { client, brick } => self.connect(client, brick),
            Event::Boot { brick } => self.boot(brick),
            Event::Restart { client } => {
                self.links[client].is_alive = true;
                self.effects.push((client, Effect::Restarted));
                (0..self.servers.len()).for_each(|brick| self.connect(client, brick));
            }
        }
        true
    }

    fn serve(&mut self, connection: usize, message: &Message) {
        let Connection { client, brick, peer: Some(peer), .. } = &self.connections[connection] else {
            return;
        };
        let Server { disk, brick: Some(served) } = &self.servers[*brick] else { return };
        let before = disk.changes();
        let call = Call { caller: &message.caller, client: peer };
        let (answer, broken) = match message.procedure {
            Some(procedure) => {
                let mut from = Reader::new(&message.arguments);
                let request = Request::read(procedure, &mut from).expect("as written");
                (served.serve(&call, message.xid, &request, from.rest()), None)
            }
            None => served.serve_compound(&call, message.xid, &message.arguments),
        };
        let changes = before..disk.changes();
        let (client, brick) = (*client, *brick);
        let line = || format!("c{client}>b{brick} {}", story::tell(message, answer.reply.as_deref()));
        self.note(line);
        assert!(broken.is_none(), "b{brick} disconnects c{client}: {broken:?}");
        let mut hasher = DefaultHasher::new();
        (self.trace_hash, self.now, connection, message.arguments.len(), changes.end).hash(&mut hasher);
        (self.trace_hash, self.calls) = (hasher.finish(), self.calls + 1);
        if let Some(mut ambush) = self.ambush.take() {
            self.ambush = (!ambush(self, &line(), brick, changes.clone())).then_some(ambush);
        }
        self.strike(connection, changes);
        self.notify(answer.notices);
        if let Some(mut reply) = answer.reply {
            reply.extend(answer.payload);
            self.tell(connection, Event::Reply(connection, message.xid, reply));
        }
        self.grant(answer.turns);
    }

    fn notify(&mut self, notices: Vec<Notice>) {
        for notice in notices {
            let to = notice.client.0 as usize;
            self.tell(to, Event::Notice(to, notice));
        }
    }

    pub fn tick_leases(&mut self, count: u32) {
        for brick in 0..self.servers.len() {
            let Some((notices, overdue)) = self.servers[brick].brick.as_ref().map(Brick::tick) else {
                continue;
            };
            assert!(overdue.is_empty(), "a lease of b{brick} is not returned");
            self.notify(notices);
        }
        if (TICK * count).as_nanos().is_multiple_of(Session::RENEWAL.as_nanos()) {
            (0..self.connections.len())
                .for_each(|connection| self.renew(connection, |session| !session.is_idle()));
        }
        self.plan(TICK.as_nanos() as u64, Event::Tick(count + 1));
    }

    /// A brick sends something, unless it has closed the connection or died.
    fn tell(&mut self, connection: usize, event: Event) {
        if self.connections[connection].peer.is_some() {
            self.send(connection, TO_CLIENT, event);
        }
    }

    /// Answers calls that have waited for locks.
    fn grant(&mut self, mut turns: Vec<Ticket>) {
        // The brick keeps locks in hash tables.
        turns.sort_by_key(|ticket| ticket.xid);
        for Ticket { client, xid, answer } in turns {
            self.tell(client.0 as usize, Event::Reply(client.0 as usize, xid, answer));
        }
    }

    pub fn boot(&mut self, brick: usize) {
        let options = Options {
            directory: format!("/brick{brick}").into(),
            volume_id: VOLUME_ID,
            volume: "v".into(),
            host: "here".into(),
            server: None,
        };
        // Any other pause would depend on the host's clock.
        let contention_pause = Some(Duration::ZERO);
        let policy =
            Policy { is_arbiter: self.shape.is_arbiter(brick), contention_pause, ..Policy::default() };
        let server = &mut self.servers[brick];
        server.brick = Some(Brick::open_on(server.disk.mount(), options, policy).expect("a brick starts"));
        self.note(|| format!("== b{brick} boots"));
        for client in 0..self.links.len() {
            let delay = self.rng.below(self.shape.outage / 2);
            self.plan(delay, Event::Connect { client, brick });
        }
    }

    pub fn connect(&mut self, client: usize, brick: usize) {
        if self.cuts.contains(&(client, brick)) {
            return;
        }
        let (links, number) = (&mut self.links[client], self.connections.len());
        if self.servers[brick].brick.is_none() || links.to[brick].is_some() || !links.is_alive {
            return;
        }
        (links.to[brick], links.epoch) = (Some(number), links.epoch + 1);
        let peer = Some(Client::new(ClientId(number as u64)));
        self.connections.push(Connection {
            client,
            brick,
            peer,
            waiting: Vec::new(),
            session: self.shape.has_leases(client, brick).then(Session::default),
            is_lingering: false,
            arrivals: [0; 2],
        });
        self.effects.push((client, Effect::Connected));
        self.note(|| format!("== c{client} has b{brick}"));
    }

    /// The brick closes the client's files and frees its locks.
    pub fn end_at_brick(&mut self, connection: usize) {
        let Connection { brick, peer, .. } = &mut self.connections[connection];
        if let (Some(peer), Some(served)) = (peer.take(), &self.servers[*brick].brick) {
            self.grant(served.forget(&peer));
        }
    }

    /// The client's calls fail, and it connects again later.
    pub fn end_at_client(&mut self, connection: usize) {
        if !self.is_heard(connection) {
            return;
        }
        let Connection { client, brick, .. } = self.connections[connection];
        self.connections[connection].waiting.clear();
        self.connections[connection].session = None;
        self.links[client].to[brick] = None;
        self.links[client].epoch += 1;
        self.effects.push((client, Effect::Woken));
        self.note(|| format!("== c{client} loses b{brick}"));
        let delay = self.rng.below(self.shape.outage);
        self.plan(delay, Event::Connect { client, brick });
    }
}
