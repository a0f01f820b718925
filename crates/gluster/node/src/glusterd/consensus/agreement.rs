//! Simulates five servers with lost and delayed messages, partitions and crashes. Checks that no two servers
//! diverge and that no confirmed change is lost.
//!
//! A seed determines the faults. Election timeouts are not reproducible, because this test has no scheduler
//! of `threads`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use gluster_api::{Refusal, outcome};
use gluster_engine::pool::{Change, Peer, Pool};
use prost::Message as _;
use raft::eraftpb::Message;
use threads::Instant;
use threads::mpsc::{Receiver, Sender, channel};
use uuid::Uuid;

use super::{Committed, Envelope, Event, RaftDriver, RaftHost, RaftStorage, TICK, new_raw_node, raft_id};

const SERVERS: usize = 5;

const STEPS: usize = 1500;

/// The number of Raft ticks within which all simulated servers must agree after fault injection ends.
const CONVERGENCE_TICKS: usize = 500;

struct Outbox(Sender<Envelope>);

impl RaftHost for Outbox {
    fn send(&self, envelope: Envelope) {
        let _ = self.0.send(envelope);
    }

    fn changed(&self, _committed: Committed) {}
}

struct World {
    rng: Rng,
    now: Instant,
    directory: PathBuf,
    members: Vec<Option<RaftDriver>>,
    outbox: (Sender<Envelope>, Receiver<Envelope>),
    in_flight: Vec<Envelope>,
    /// For each simulated server, whether a network partition separates it from all others.
    is_partitioned: [bool; SERVERS],
    /// The test changes proposed so far in the simulation, each of which adds a name to a peer: that name,
    /// and the channel for the result.
    proposed: Vec<(String, Receiver<Result<(), Refusal>>)>,
    confirmed: Vec<String>,
    /// The changes whose commands were told that they have no effect.
    refused: Vec<String>,
    /// The pool's configuration at each Raft log index, as the first simulated server to reach that index had
    /// it.
    agreed: BTreeMap<u64, Arc<Pool>>,
    /// Whether simulated servers can lose their Raft logs in this run, as if they were reinstalled.
    reinstalls: bool,
}

fn id(server: usize) -> Uuid {
    Uuid::from_u64_pair(server as u64 + 1, 0)
}

impl World {
    fn new(seed: u64, directory: &Path) -> Self {
        let mut world = Self {
            rng: Rng::with_seed(seed),
            now: Instant::now(),
            directory: directory.to_owned(),
            members: (0..SERVERS).map(|_| None).collect(),
            outbox: channel(),
            in_flight: Vec::new(),
            is_partitioned: [false; SERVERS],
            proposed: Vec::new(),
            confirmed: Vec::new(),
            refused: Vec::new(),
            agreed: BTreeMap::new(),
            reinstalls: false,
        };
        world.start(0, RaftStorage::alone(&world.path(0), id(0), None));
        for server in 1..SERVERS {
            world.start(server, RaftStorage::non_voter(&world.path(server), id(server), Pool::default()));
            let (reply, outcome) = channel();
            let peer = Peer { id: id(server), names: vec![format!("server-{server}")] };
            world.inject(0, Event::Propose(Change::AddPeer(peer), None, reply));
            let outcome = (0..CONVERGENCE_TICKS).find_map(|_| {
                world.tick();
                outcome.try_iter().next()
            });
            assert_eq!(outcome, Some(Ok(())), "server {server} joins");
        }
        world
    }

    /// Proposes a change, and returns the channel for its result.
    fn propose(&mut self, server: usize, change: Change) -> Receiver<Result<(), Refusal>> {
        let (reply, outcome) = channel();
        self.inject(server, Event::Propose(change, None, reply));
        outcome
    }

    /// Ticks until a result arrives.
    fn await_result(&mut self, result: &Receiver<Result<(), Refusal>>) -> Result<(), Refusal> {
        let found = (0..CONVERGENCE_TICKS).find_map(|_| {
            self.tick();
            result.try_iter().next()
        });
        found.expect("every wait ends")
    }

    fn raise_protocol(&mut self) {
        let raise = Change::RaiseProtocol { protocol: 1, confirmed: (0..SERVERS).map(id).collect() };
        let result = self.propose(1, raise);
        assert_eq!(self.await_result(&result), Ok(()));
    }

    fn pool(&self, server: usize) -> &Pool {
        self.members[server].as_ref().expect("the server is running").node.store().pool()
    }

    fn path(&self, server: usize) -> PathBuf {
        self.directory.join(server.to_string())
    }

    fn start(&mut self, server: usize, storage: RaftStorage) {
        storage.write().expect("written");
        let node = new_raw_node(storage).expect("a log");
        let host = Box::new(Outbox(self.outbox.0.clone()));
        let mut member = RaftDriver::new(node, host, Arc::default(), Arc::default());
        member.work(self.now);
        self.members[server] = Some(member);
    }

    fn inject(&mut self, server: usize, event: Event) {
        let Some(member) = &mut self.members[server] else { return };
        member.handle_event(event, self.now);
        member.work(self.now);
        self.check_agreement(server);
    }

    /// Asserts that this server's configuration equals that of every other server at the same log index.
    fn check_agreement(&mut self, server: usize) {
        let Some(member) = &self.members[server] else { return };
        let storage = member.node.store();
        if storage.is_member() {
            let agreed = self.agreed.entry(storage.applied()).or_insert_with(|| Arc::clone(storage.pool()));
            assert_eq!(*agreed, *storage.pool(), "server {server} at {}", storage.applied());
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        for server in 0..SERVERS {
            if let Some(member) = &mut self.members[server] {
                member.tick();
                member.work(self.now);
            }
            self.check_agreement(server);
        }
        self.in_flight.extend(self.outbox.1.try_iter());
        while !self.in_flight.is_empty() {
            let envelope = self.in_flight.swap_remove(self.rng.usize(..self.in_flight.len()));
            self.deliver(envelope, 0.0);
            self.in_flight.extend(self.outbox.1.try_iter());
        }
        let record = |(name, outcome): &(String, Receiver<_>)| match outcome.try_iter().next() {
            Some(Ok(())) => self.confirmed.push(name.clone()),
            Some(Err(refusal)) if !outcome::is_unknown(&refusal) => self.refused.push(name.clone()),
            _ => {}
        };
        self.proposed.iter().for_each(record);
    }

    fn deliver(&mut self, Envelope { to, is_snapshot, bytes }: Envelope, loss: f64) {
        let message = Message::decode(&bytes[..]).expect("Raft wrote it");
        let index_of = |wanted: u64| (0..SERVERS).position(|server| raft_id(id(server)) == wanted);
        let (Some(from), Some(to)) = (index_of(message.from), index_of(to)) else { return };
        let is_lost = self.is_partitioned[from]
            || self.is_partitioned[to]
            || self.members[to].is_none()
            || self.rng.f64() < loss;
        self.inject(
            from,
            Event::Sent { to: raft_id(id(to)), has_arrived: !is_lost, was_snapshot: is_snapshot },
        );
        if !is_lost {
            self.inject(to, Event::Message(Box::new(message)));
        }
    }

    /// The Raft log that a simulated server would rebuild from the logs of the servers that it can reach.
    fn recovered(&self, server: usize) -> Result<RaftStorage, Refusal> {
        let others = (0..SERVERS).filter(|other| *other != server && !self.is_partitioned[*other]);
        let members = others.filter_map(|other| self.members[other].as_ref());
        let copies: Vec<_> =
            members.filter(|member| member.node.store().is_member()).map(RaftDriver::copy).collect();
        RaftStorage::recovered(&self.path(server), id(server), &copies)
    }

    /// Simulates reinstalling a server: replaces its Raft log with one rebuilt from the other servers' logs,
    /// if that is possible. All messages in flight are delivered first.
    fn reinstall(&mut self, server: usize) {
        self.members[server] = None;
        self.tick();
        if let Ok(storage) = self.recovered(server) {
            self.start(server, storage);
        }
    }

    /// Performs one random action in the Raft simulation: a proposal, a fault, a repair, a clock tick or a
    /// message delivery.
    fn step(&mut self, step: usize) {
        let server = self.rng.usize(..SERVERS);
        match self.rng.u8(..100) {
            0..20 => {
                let (reply, outcome) = channel();
                let name = format!("name-{step}");
                let peer = id(self.rng.usize(..SERVERS));
                self.inject(
                    server,
                    Event::Propose(Change::NamePeer { peer, name: name.clone() }, None, reply),
                );
                self.proposed.push((name, outcome));
            }
            20..24 => self.members[server] = None,
            24..34 if self.members[server].is_none() => {
                let storage = RaftStorage::read(&self.path(server), id(server))
                    .expect("the log is intact")
                    .expect("the log exists");
                self.start(server, storage);
            }
            34 if self.reinstalls => self.reinstall(server),
            34..37 => self.is_partitioned[server] = true,
            37..44 => self.is_partitioned[server] = false,
            44..54 => self.tick(),
            _ => {
                self.in_flight.extend(self.outbox.1.try_iter());
                if !self.in_flight.is_empty() {
                    let envelope = self.in_flight.swap_remove(self.rng.usize(..self.in_flight.len()));
                    self.deliver(envelope, 0.1);
                }
            }
        }
    }

    /// Ends all simulated faults, then asserts that the servers converge and have every confirmed change.
    fn assert_convergence(&mut self) {
        self.is_partitioned = [false; SERVERS];
        for server in 0..SERVERS {
            if self.members[server].is_none() {
                let storage = RaftStorage::read(&self.path(server), id(server))
                    .expect("the log is intact")
                    .expect("the log exists");
                self.start(server, storage);
            }
        }
        for _ in 0..CONVERGENCE_TICKS {
            self.tick();
        }
        let pools: Vec<_> =
            self.members.iter().flatten().map(|member| Arc::clone(member.node.store().pool())).collect();
        assert!(pools.iter().all(|pool| *pool == pools[0]), "after {CONVERGENCE_TICKS} ticks: {pools:#?}");
        assert!(!self.confirmed.is_empty(), "nothing was ever confirmed");
        for name in &self.confirmed {
            assert!(pools[0].peer_named(name).is_some(), "{name} was confirmed and is gone");
        }
        for name in &self.refused {
            assert!(pools[0].peer_named(name).is_none(), "{name} was refused and has taken effect");
        }
    }
}

#[test]
fn no_two_servers_disagree() {
    // Use tmpfs: there are thousands of synced writes, and no power failure is simulated.
    let memory = Path::new("/dev/shm");
    let directory = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }
        .expect("a temporary directory");
    for seed in 0..30 {
        let directory = directory.path().join(seed.to_string());
        std::fs::create_dir(&directory).expect("a temporary directory");
        let mut world = World::new(seed, &directory);
        world.reinstalls = seed >= 20;
        if seed % 2 == 0 {
            world.raise_protocol();
        }
        for step in 0..STEPS {
            world.step(step);
        }
        world.assert_convergence();
    }
}

#[test]
fn a_reinstalled_server_keeps_a_change_that_a_bare_majority_had() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.tick();
    world.is_partitioned = [false, false, false, true, true];
    let (reply, outcome) = channel();
    world.inject(0, Event::Propose(Change::NamePeer { peer: id(0), name: "kept".into() }, None, reply));
    world.proposed.push(("kept".into(), outcome));
    world.tick();
    assert_eq!(world.confirmed, ["kept"]);

    // The two servers that lack the change would form a majority with the reinstalled one.
    (world.members[0], world.members[2]) = (None, None);
    world.is_partitioned = [false, true, false, false, false];
    (0..50).for_each(|_| world.tick());
    let refusal = world.recovered(2).expect_err("two logs of five are too few");
    assert!(refusal.0.contains("needs it from 3 of the pool's 5 servers, and gets it from 2"), "{refusal}");
    world.is_partitioned[1] = false;
    let storage = world.recovered(2).expect("three are enough");
    world.is_partitioned[1] = true;
    world.start(2, storage);
    (0..CONVERGENCE_TICKS).for_each(|_| world.tick());
    let lacked = world.members[3].as_ref().expect("the server is running");
    assert!(lacked.node.store().pool().peer_named("kept").is_some());
    world.assert_convergence();
}

#[test]
fn all_servers_apply_a_raise_of_the_protocol_from_an_entry_without_data() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.raise_protocol();
    for member in world.members.iter().flatten() {
        assert_eq!(member.node.store().pool().protocol(), 1);
        let log = &member.node.raft.raft_log;
        let last = log.entries(log.last_index(), None, raft::GetEntriesContext::empty(false));
        assert!(last.expect("an entry")[0].data.is_empty(), "a server of protocol 0 would abort");
    }
}

#[test]
fn a_delayed_copy_of_a_proposal_does_not_undo_a_later_change() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.raise_protocol();
    let result = world.propose(1, Change::HandBack);
    let delayed: Vec<Envelope> = world.outbox.1.try_iter().collect();
    assert!(!delayed.is_empty());
    assert_eq!(world.await_result(&result), Ok(()));
    let result = world.propose(1, Change::Adopt);
    assert_eq!(world.await_result(&result), Ok(()));
    world.in_flight.extend(delayed);
    world.tick();
    assert!(!world.pool(0).is_handed_back);
}

#[test]
fn a_change_that_a_leader_without_a_majority_has_stored_is_in_doubt_and_a_catch_up_is_not() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.raise_protocol();
    world.is_partitioned[0] = true;
    let (reply, caught_up) = channel();
    world.inject(0, Event::CatchUp(TICK * 5, reply));
    let result = world.propose(0, Change::HandBack);
    assert!(!outcome::is_unknown(&world.await_result(&caught_up).expect_err("no majority")));
    assert!(outcome::is_unknown(&world.await_result(&result).expect_err("no majority")));
}

#[test]
fn of_two_changes_with_the_same_premise_only_one_takes_effect() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.raise_protocol();
    let results = [1, 2].map(|server| {
        let (reply, result) = channel();
        let premise = |pool: &Pool| match pool.peers[0].names.len() {
            0 => Ok(()),
            _ => Refusal::new("it has a name"),
        };
        let change = Change::NamePeer { peer: id(0), name: format!("by-{server}") };
        world.inject(server, Event::Propose(change, Some(Box::new(premise)), reply));
        result
    });
    let results = results.map(|result| world.await_result(&result));
    assert!(results.contains(&Ok(())) && results.contains(&Refusal::new("it has a name")), "{results:?}");
    assert_eq!(world.pool(0).peers[0].names.len(), 1);
}

#[test]
fn a_heartbeat_for_a_lost_log_is_dropped() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.tick();
    world.start(2, RaftStorage::non_voter(&world.path(2), id(2), Pool::default()));
    (0..10).for_each(|_| world.tick());
    assert_eq!(world.members[2].as_ref().expect("the server is running").node.raft.raft_log.committed, 0);
}

#[test]
fn a_follower_that_starts_from_an_old_copy_of_its_log_catches_up() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, directory.path());
    world.tick();
    let copy = RaftStorage::read(&world.path(2), id(2)).expect("intact").expect("a log");
    let result = world.propose(0, Change::NamePeer { peer: id(0), name: "later".into() });
    assert_eq!(world.await_result(&result), Ok(()));
    world.tick();
    assert!(world.pool(2).peer_named("later").is_some());

    world.start(2, copy);
    (0..10).for_each(|_| world.tick());
    assert!(world.pool(2).peer_named("later").is_some());
    let result = world.propose(2, Change::NamePeer { peer: id(0), name: "latest".into() });
    assert_eq!(world.await_result(&result), Ok(()));
}

/// A decoder that recursed into unknown groups without a limit would overflow the stack.
#[test]
fn nested_groups_are_refused() {
    const START_OF_GROUP_100: [u8; 2] = [0xa3, 0x06];
    assert!(Message::decode(&START_OF_GROUP_100.repeat(1 << 20)[..]).is_err());
}
