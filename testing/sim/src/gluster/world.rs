//! The simulated bricks, network and clock.
//!
//! A connection delivers in order. Its two ends notice a disconnect at different times, and messages sent
//! before it may still arrive.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use gluster_brick::{
    Brick, BrickConfig, Call, Client, ClientId, CompoundError, PendingReply, Policy, TICK, Upcall,
};
use gluster_client::{InFlightCall, RawReply, Session, Task, Volume};
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::lease::Compound;
use gluster_format::program::Fop;
use gluster_format::rpc::Caller;
use gluster_format::write_delegation::GRACE_MIN;
use gluster_format::xdr::{Reader, Xdr};
use parking_lot::{Mutex, MutexGuard};

use super::disk::{Disk, Space};
use super::faults::FaultTrigger;
use super::history::{History, Id, Key};
use super::locks::HeldLocks;
use super::shape::{Phase, Shape, VOLUME_ID};
use super::write_buffers::WriteBuffers;
use super::{MS, trace};
use crate::queue::Queue;
use crate::rng::Rng;

/// An RPC call in flight to a brick.
pub struct Message {
    pub xid: u32,
    /// The file operation; `None` for a compound call.
    pub procedure: Option<Fop>,
    /// The encoded arguments, followed by the payload.
    pub arguments: Vec<u8>,
    pub caller: Caller<'static>,
}

impl Message {
    /// The file operation, also of a compound call.
    fn request(&self) -> Option<Request<'_>> {
        let mut from = Reader::new(&self.arguments);
        let procedure =
            self.procedure.or_else(|| Compound::read(&mut from).expect("as written").procedure)?;
        Some(Request::read(procedure, &mut from).expect("as written"))
    }
}

/// A scheduled event. An unnamed `usize` is a connection number.
pub enum Event {
    Call(usize, Message),
    Reply(usize, u32, Vec<u8>),
    Notice(usize, Upcall),
    /// The client returns a recalled lease.
    ReturnLease(usize, Gfid),
    /// A timer on this simulated connection expires, and the GlusterFS client sends the requests that it had
    /// postponed in order to piggyback them on a later call.
    Linger(usize),
    /// A numbered tick of the simulated timer that drives the bricks' lease timeouts and clients' renewals.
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
    /// A full disk has space again.
    FreeSpace {
        brick: usize,
    },
    ClearLandfill {
        brick: usize,
    },
    Restart {
        client: usize,
    },
}

/// The effect of a simulation event on a client process, such as waking its tasks.
pub enum Effect {
    /// One of the simulated client's blocked tasks can continue.
    Woken,
    Connected,
    /// Another client wants the lock on this inode, in this domain.
    Contended(Gfid, Vec<u8>),
    /// A file that the client has open has migrated.
    Migrated(Gfid),
    Killed,
    Restarted,
}

/// A call that awaits its reply.
pub struct Waiter {
    pub xid: u32,
    pub sender: oneshot::Sender<RawReply>,
    pub sent: Option<InFlightCall>,
}

pub struct Connection {
    pub client: usize,
    pub brick: usize,
    /// The brick's end of the connection; `None` once the brick has closed it.
    pub peer: Option<Client>,
    pub waiting: Vec<Waiter>,
    /// The simulated client's state for the caching leases that it holds through this connection, if it
    /// negotiated leases with the brick.
    pub session: Option<Session>,
    pub is_lingering: bool,
    /// The brick has lost power.
    pub is_powerless: bool,
    /// The arrival time of the last message in each direction, indexed by `TO_BRICK` and `TO_CLIENT`.
    pub arrivals: [u64; 2],
}

pub const TO_BRICK: usize = 0;
pub const TO_CLIENT: usize = 1;
const LANDFILL_INTERVAL: u64 = gluster_brick::LANDFILL_INTERVAL.as_millis() as u64 * super::MS;

#[derive(Default)]
pub struct Server {
    pub disk: Disk,
    pub brick: Option<Arc<Brick>>,
    pub records: super::geo::Records,
    /// The brick is not part of the volume at the moment, and does not start.
    pub is_stopped: bool,
}

/// A simulated client's record of its connections to the bricks.
#[derive(Clone)]
pub struct Links {
    /// For each brick, the number of the simulated client's current connection to it; `None` while
    /// disconnected.
    pub to: Vec<Option<usize>>,
    pub epoch: u64,
    pub is_alive: bool,
    pub volume: Weak<Volume>,
}

/// The whole state of a GlusterFS simulation except the clients' tasks: clock, event queue, bricks,
/// connections and the log of operations.
pub struct World {
    pub shape: Shape,
    pub now: u64,
    pub rng: Rng,
    queue: Queue<Event>,
    pub servers: Vec<Server>,
    pub connections: Vec<Connection>,
    pub links: Vec<Links>,
    /// The pending effects of simulation events, each with the number of the client process to which it must
    /// be applied.
    pub effects: Vec<(usize, Effect)>,
    pub spawned: Vec<(usize, Task)>,
    pub history: History,
    pub write_buffers: WriteBuffers,
    pub locks: HeldLocks,
    /// The number of commands of the change of bricks that have been run.
    pub commands_done: usize,
    /// Selects the volfile that a new mount gets.
    pub phase: Phase,
    /// `remove-brick commit` has run during the workload.
    pub has_lost_subvolume: bool,
    /// The simulated operation that is currently running. Its number is embedded in any gfid that is
    /// generated.
    pub creator: Option<Id>,
    /// The simulated time at which the rebalance process's latest sleep ends.
    pub rebalance_wakes_at: u64,
    /// The latest rebalance finished without failures.
    pub is_rebalanced: bool,
    /// The counter from which the simulation takes RPC transaction IDs and lock owners.
    pub serial: u32,
    /// The number of operations that the simulated applications have yet to start.
    pub steps_left: u64,
    /// Whether the simulation is currently allowed to inject faults.
    pub injects_faults: bool,
    /// At least one fault has been injected.
    pub had_fault: bool,
    pub had_power_cut: bool,
    pub had_full_disk: bool,
    /// The end of the latest silence, and the total length of all.
    pub silence_ends: u64,
    pub silent_for: u64,
    /// The bricks to which some client has lost a connection.
    pub disturbed: BTreeSet<usize>,
    /// The inodes that a simulated brick had removed before it lost power. They are remembered because the
    /// power cut may undo the removal.
    pub once_removed: Vec<Id>,
    /// The inodes that were on a simulated brick before a power cut and were missing from it afterwards.
    pub uncreated: Vec<Id>,
    /// The blocks of dispersed files whose stripe a client has examined while too few fragments matched.
    pub unconfirmed: BTreeSet<Key>,
    /// Each brick and inode in whose copy a bit has flipped, with the contents before that.
    pub rotten: Vec<(usize, Id, Vec<u8>)>,
    /// The pairs of simulated client and brick between which the network is cut.
    pub cuts: Vec<(usize, usize)>,
    pub fault_trigger: Option<FaultTrigger>,
    is_traced: bool,
    pub trace_hash: u64,
    pub events: u64,
    pub calls: u64,
}

/// The simulated bricks, network and clock, shared by the simulation's driver and all clients' transports. No
/// client code runs while it is locked.
#[derive(Clone)]
pub struct SharedWorld(Arc<Mutex<World>>);

impl SharedWorld {
    pub fn new(shape: Shape, seed: u64, is_traced: bool) -> Self {
        let world = World {
            now: 0,
            rng: Rng::new(seed, 2),
            queue: Queue::default(),
            servers: (0..shape.secondary_bricks().end).map(|_| Server::default()).collect(),
            connections: Vec::new(),
            links: vec![
                Links {
                    to: vec![None; shape.secondary_bricks().end],
                    epoch: 0,
                    is_alive: true,
                    volume: Weak::new()
                };
                shape.clients()
            ],
            effects: Vec::new(),
            spawned: Vec::new(),
            history: History::new(shape.subvolumes > 1),
            write_buffers: WriteBuffers::default(),
            locks: HeldLocks::default(),
            commands_done: 0,
            phase: Phase::Before,
            has_lost_subvolume: false,
            creator: None,
            rebalance_wakes_at: 0,
            is_rebalanced: false,
            serial: 0,
            steps_left: shape.steps,
            injects_faults: false,
            had_fault: false,
            had_power_cut: false,
            had_full_disk: false,
            silence_ends: 0,
            silent_for: 0,
            disturbed: BTreeSet::new(),
            uncreated: Vec::new(),
            once_removed: Vec::new(),
            unconfirmed: BTreeSet::new(),
            rotten: Vec::new(),
            cuts: Vec::new(),
            fault_trigger: None,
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
        self.0.lock()
    }
}

impl World {
    pub fn note(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{:.2} {}", self.now as f64 / MS as f64, what());
        }
    }

    /// Advances the simulated clock by 1 ns and returns the new time, so that every call gets a unique
    /// timestamp.
    pub const fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    pub fn schedule_in(&mut self, delay: u64, event: Event) {
        self.queue.add(self.now + delay, event);
    }

    pub fn send(&mut self, connection: usize, direction: usize, event: Event) {
        let longest = if self.rng.chance(3) { 10 * MS } else { MS / 2 };
        let arrival = &mut self.connections[connection].arrivals[direction];
        *arrival = (self.now + self.rng.within(MS / 50, longest)).max(*arrival);
        self.queue.add(*arrival, event);
    }

    /// The simulated time by which all calls that a client has sent will have reached their bricks.
    pub fn horizon(&mut self, client: usize) -> u64 {
        let now = self.tick();
        let own = self.connections.iter().filter(|connection| connection.client == client);
        own.map(|connection| connection.arrivals[TO_BRICK]).fold(now, u64::max)
    }

    /// Whether the client's end of a connection is open.
    fn is_open_at_client(&self, connection: usize) -> bool {
        let Connection { client, brick, .. } = self.connections[connection];
        self.links[client].to[brick] == Some(connection)
    }

    /// Processes the simulation's next scheduled event. If none is due by the simulated time `until`,
    /// advances the clock to that time and returns false.
    pub fn step(&mut self, until: u64) -> bool {
        if self.queue.next_time().is_none_or(|time| time > until) {
            self.now = self.now.max(until);
            return false;
        }
        let (time, event) = self.queue.take().expect("the queue is not empty");
        self.now = self.now.max(time);
        self.events += 1;
        match event {
            Event::Call(connection, message) => self.serve(connection, &message),
            Event::Reply(connection, xid, record) => self.receive(connection, xid, record),
            Event::Notice(connection, notice) => self.receive_upcall(connection, &notice),
            Event::ReturnLease(connection, gfid) => self.renew(connection, |session| {
                session.return_lease(gfid);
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
            Event::FreeSpace { brick } => self.set_space(brick, Space::Ample),
            Event::ClearLandfill { brick } => {
                if let Some(served) = &self.servers[brick].brick {
                    served.clear_landfill().expect("a working disk");
                }
            }
            Event::Restart { client } => {
                self.links[client].is_alive = true;
                self.effects.push((client, Effect::Restarted));
                let wanted = self.write_buffers.inodes_to_reclaim(client);
                for brick in 0..self.servers.len() {
                    self.connect_reclaiming(client, brick, &wanted);
                }
            }
        }
        true
    }

    fn serve(&mut self, connection: usize, message: &Message) {
        let Connection { client, brick, peer: Some(peer), .. } = &self.connections[connection] else {
            return;
        };
        let Server { disk, brick: Some(served), .. } = &self.servers[*brick] else { return };
        let before = disk.changes();
        let call = Call { caller: &message.caller, client: peer };
        let mut fills_landfill = false;
        let withheld = if message.procedure.is_none() { served.renew_leases(peer) } else { Vec::new() };
        let (answer, broken) = match message.procedure {
            Some(procedure) => {
                let mut from = Reader::new(&message.arguments);
                let request = Request::read(procedure, &mut from).expect("as written");
                fills_landfill = matches!(&request, Request::RmDir(removal) if removal.flags != 0);
                (served.serve(&call, message.xid, &request, from.rest()), None)
            }
            None => served.serve_compound(&call, message.xid, &message.arguments),
        };
        let changes = before..disk.changes();
        let client = *client;
        let brick = *brick;
        let line = || format!("c{client}>b{brick} {}", trace::format_call(message, answer.reply.as_deref()));
        self.note(line);
        self.notify(withheld);
        let is_justified = match broken {
            Some(CompoundError::Revoked) => self.silent_for > 0,
            // The write that a deferred dirty mark announces must not run without it.
            Some(CompoundError::Deferred(rustix::io::Errno::NOSPC)) => self.had_full_disk,
            _ => false,
        };
        if is_justified {
            self.note(|| format!("== b{brick} disconnects c{client}: {broken:?}"));
            self.had_fault = true;
            self.notify(answer.upcalls);
            self.grant(answer.unblocked);
            self.end_at_brick(connection);
            return self.send(connection, TO_CLIENT, Event::EndAtClient(connection));
        }
        assert!(broken.is_none(), "b{brick} disconnects c{client}: {broken:?}");
        let mut hasher = DefaultHasher::new();
        (self.trace_hash, self.now, connection, message.arguments.len(), changes.end).hash(&mut hasher);
        self.trace_hash = hasher.finish();
        self.calls += 1;
        let may_be_torn = (self.had_fault || self.had_full_disk)
            && self.shape.is_dispersed()
            && brick < self.shape.servers();
        if let Some(request) = may_be_torn.then(|| message.request()).flatten() {
            self.note_unconfirmed_stripes(client, brick, &request);
        }
        if let Some(mut trigger) = self.fault_trigger.take() {
            self.fault_trigger = (!trigger(self, &line(), brick, changes.clone())).then_some(trigger);
        }
        // A script has no background work.
        if fills_landfill && self.shape.steps > 0 {
            self.schedule_in(
                LANDFILL_INTERVAL - self.now % LANDFILL_INTERVAL,
                Event::ClearLandfill { brick },
            );
        }
        self.maybe_inject_fault(connection, changes);
        self.notify(answer.upcalls);
        if let Some(reply) = answer.reply {
            let reply = answer.payload.append_to(reply).expect("a simulated disk has no pipes");
            self.deliver_to_client(connection, Event::Reply(connection, message.xid, reply));
        }
        self.grant(answer.unblocked);
        self.maybe_sign_or_scrub(brick);
        self.maybe_flush_journal(brick);
    }

    fn notify(&mut self, notices: Vec<Upcall>) {
        for notice in notices {
            let to = notice.client.0 as usize;
            self.deliver_to_client(to, Event::Notice(to, notice));
        }
    }

    pub fn tick_leases(&mut self, count: u32) {
        for brick in 0..self.servers.len() {
            let Some((notices, overdue)) = self.servers[brick].brick.as_deref().map(Brick::tick) else {
                continue;
            };
            assert!(overdue.is_empty(), "a lease of b{brick} is not returned");
            self.notify(notices);
            let unblocked: Option<Vec<PendingReply>> =
                self.servers[brick].brick.as_deref().map(Brick::expire_leases);
            self.grant(unblocked.unwrap_or_default());
            let written = self.servers[brick].brick.as_deref().map(Brick::retry_locked_io);
            self.grant(written.unwrap_or_default());
        }
        if (TICK * count).as_nanos().is_multiple_of(Session::RENEWAL_INTERVAL.as_nanos()) {
            (0..self.connections.len())
                .for_each(|connection| self.renew(connection, |session| !session.is_idle()));
        }
        self.schedule_in(TICK.as_nanos() as u64, Event::Tick(count + 1));
    }

    /// Sends an event to a connection's client, unless the brick has closed the connection or died.
    fn deliver_to_client(&mut self, connection: usize, event: Event) {
        if self.connections[connection].peer.is_some() {
            self.send(connection, TO_CLIENT, event);
        }
    }

    /// Sends the simulated clients the replies to lock requests that had blocked and that a brick has now
    /// granted.
    pub fn grant(&mut self, mut turns: Vec<PendingReply>) {
        // Sort for determinism: the brick keeps locks in hash tables.
        turns.sort_by_key(|ticket| ticket.xid);
        for PendingReply { client, xid, reply } in turns {
            self.deliver_to_client(client.0 as usize, Event::Reply(client.0 as usize, xid, reply));
        }
    }

    pub fn start_brick(&mut self, brick: usize) {
        self.servers[brick].is_stopped = false;
        self.boot(brick);
    }

    pub fn stop_brick(&mut self, brick: usize) {
        self.servers[brick].is_stopped = true;
        self.kill_brick(brick);
    }

    fn boot(&mut self, brick: usize) {
        if self.servers[brick].is_stopped || self.servers[brick].brick.is_some() {
            return;
        }
        let options = BrickConfig {
            directory: format!("/brick{brick}").into(),
            volume_id: VOLUME_ID,
            volume: "v".into(),
            host: "here".into(),
            server: None,
        };
        // Any other pause would depend on the host's clock.
        let contention_interval = Some(Duration::ZERO);
        let is_arbiter = self.shape.is_arbiter(brick);
        let bitrot = (self.shape.has_bitrot && !is_arbiter).then_some(super::bitrot::POLICY);
        let keeps_journal = self.shape.secondary.is_some();
        let policy = Policy { is_arbiter, bitrot, keeps_journal, contention_interval, ..Policy::default() };
        let server = &mut self.servers[brick];
        let served = Brick::open_on(server.disk.mount(), options, policy).expect("a brick starts");
        served.check_reserve();
        server.brick = Some(Arc::new(served));
        self.note(|| format!("== b{brick} boots"));
        for client in 0..self.links.len() {
            let delay = self.rng.below(self.shape.outage / 2);
            self.schedule_in(delay, Event::Connect { client, brick });
        }
    }

    pub fn connect(&mut self, client: usize, brick: usize) {
        let wanted = self.links[client]
            .volume
            .upgrade()
            .map(|it| it.delegations().pinned_on(brick))
            .unwrap_or_default();
        self.connect_reclaiming(client, brick, &wanted);
    }

    fn connect_reclaiming(&mut self, client: usize, brick: usize, wanted: &[Gfid]) {
        if self.cuts.contains(&(client, brick))
            || brick >= self.shape.servers() && client != self.shape.replicator()
        {
            return;
        }
        let links = &mut self.links[client];
        let number = self.connections.len();
        if self.servers[brick].brick.is_none() || links.to[brick].is_some() || !links.is_alive {
            return;
        }
        (links.to[brick], links.epoch) = (Some(number), links.epoch + 1);
        let peer = Client::new(ClientId(number as u64));
        peer.set_knows_damage();
        if let Some(served) = self.servers[brick].brick.as_ref()
            && client < self.shape.mounts
        {
            served.identify(&peer, self.write_buffers.mount_id(client));
        }
        let session =
            self.shape.has_leases(client, brick).then(|| self.start_session((client, brick), &peer, wanted));
        self.connections.push(Connection {
            client,
            brick,
            peer: Some(peer),
            waiting: Vec::new(),
            session,
            is_lingering: false,
            is_powerless: false,
            arrivals: [0; 2],
        });
        self.effects.push((client, Effect::Connected));
        self.note(|| format!("== c{client} has b{brick}"));
    }

    /// Does what SETVOLUME does for a mount with leases.
    fn start_session(&mut self, (client, brick): (usize, usize), peer: &Client, wanted: &[Gfid]) -> Session {
        // A brick waits for the end of the previous connection before it hands delegations over.
        if !wanted.is_empty() {
            for number in 0..self.connections.len() {
                if (self.connections[number].client, self.connections[number].brick) == (client, brick) {
                    self.end_at_brick(number);
                }
            }
        }
        let served: &Brick = self.servers[brick].brick.as_ref().expect("the brick runs");
        let (reclaimed, unblocked) = served.attach_mount(peer, self.write_buffers.mount_id(client), wanted);
        self.grant(unblocked);
        Session::default().with_reclaimed(&reclaimed)
    }

    /// Closes the brick's end of a connection, which releases the client's files and locks.
    pub fn end_at_brick(&mut self, connection: usize) {
        let Connection { brick, peer, .. } = &mut self.connections[connection];
        if let (Some(peer), Some(served)) = (peer.take(), &self.servers[*brick].brick) {
            served.reserve_open_files(&peer, GRACE_MIN);
            self.grant(served.release_client(&peer));
        }
    }

    /// Closes the client's end of a connection: its calls fail, and it reconnects later.
    pub fn end_at_client(&mut self, connection: usize) {
        if !self.is_open_at_client(connection) {
            return;
        }
        let Connection { client, brick, .. } = self.connections[connection];
        self.connections[connection].waiting.clear();
        self.connections[connection].session = None;
        self.disturbed.extend((brick < self.shape.servers()).then_some(brick));
        self.history.disturb(client);

        self.links[client].to[brick] = None;
        self.links[client].epoch += 1;
        self.effects.push((client, Effect::Woken));
        self.note(|| format!("== c{client} loses b{brick}"));
        let delay = self.rng.below(self.shape.outage);
        self.schedule_in(delay, Event::Connect { client, brick });
    }
}
