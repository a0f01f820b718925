//! Simulates five servers with lost and delayed messages, partitions and crashes. Checks that no two servers
//! diverge and that no confirmed change is lost.
//!
//! A seed determines the faults. Election timeouts are not reproducible, because the `raft` crate draws them
//! itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::sync::{Arc, atomic::AtomicBool};
use std::time::Instant;

use fastrand::Rng;
use gluster_engine::Refusal;
use gluster_engine::pool::{Change, Peer, Pool};
use protobuf::Message as _;
use raft::eraftpb::Message;
use uuid::Uuid;

use super::{Audience, Event, Kept, Member, News, TICK, node, number};

const SERVERS: usize = 5;

/// The number of random steps in one run.
const STEPS: usize = 1500;

/// The ticks allowed for all servers to converge after the faults end.
const CALM_TICKS: usize = 500;

/// A message in flight: its recipient, whether it is a snapshot, and its bytes.
type Letter = (u64, bool, Vec<u8>);

struct Post(Sender<Letter>);

impl Audience for Post {
    fn send(&self, to: u64, is_snapshot: bool, message: Vec<u8>) {
        let _ = self.0.send((to, is_snapshot, message));
    }

    fn changed(&self, _news: News) {}
}

struct World {
    rng: Rng,
    now: Instant,
    folder: PathBuf,
    members: Vec<Option<Member>>,
    post: (Sender<Letter>, Receiver<Letter>),
    letters: Vec<Letter>,
    /// The servers that are partitioned from all others.
    cut_off: [bool; SERVERS],
    /// The proposed peer names, each with the channel for its result.
    asked: Vec<(String, Receiver<Result<(), Refusal>>)>,
    confirmed: Vec<String>,
    /// The configuration at each log index, as first observed.
    agreed: BTreeMap<u64, Arc<Pool>>,
    /// Whether servers can lose their logs in this run.
    reinstalls: bool,
}

fn id(server: usize) -> Uuid {
    Uuid::from_u64_pair(server as u64 + 1, 0)
}

impl World {
    fn new(seed: u64, folder: &Path) -> Self {
        let mut world = Self {
            rng: Rng::with_seed(seed),
            now: Instant::now(),
            folder: folder.to_owned(),
            members: (0..SERVERS).map(|_| None).collect(),
            post: channel(),
            letters: Vec::new(),
            cut_off: [false; SERVERS],
            asked: Vec::new(),
            confirmed: Vec::new(),
            agreed: BTreeMap::new(),
            reinstalls: false,
        };
        world.start(0, Kept::alone(&world.path(0), id(0)));
        for server in 1..SERVERS {
            world.start(server, Kept::waiting(&world.path(server), id(server), Pool::default()));
            let (reply, outcome) = sync_channel(1);
            let peer = Peer { id: id(server), names: vec![format!("server-{server}")] };
            world.tell(0, Event::Propose(Change::AddPeer(peer), reply));
            let outcome = (0..CALM_TICKS).find_map(|_| {
                world.tick();
                outcome.try_recv().ok()
            });
            assert_eq!(outcome, Some(Ok(())), "server {server} joins");
        }
        world
    }

    fn path(&self, server: usize) -> PathBuf {
        self.folder.join(server.to_string())
    }

    fn start(&mut self, server: usize, kept: Kept) {
        kept.write().expect("written");
        let mut member = Member {
            node: node(kept).expect("a log"),
            waiting: Default::default(),
            audience: Box::new(Post(self.post.0.clone())),
            has_leader: Arc::new(AtomicBool::new(false)),
            is_member: Arc::new(AtomicBool::new(false)),
        };
        member.settle();
        self.members[server] = Some(member);
    }

    fn tell(&mut self, server: usize, event: Event) {
        let Some(member) = &mut self.members[server] else { return };
        member.take(event, self.now);
        member.settle();
        self.look(server);
    }

    /// Asserts that this server's configuration equals that of every other server at the same log index.
    fn look(&mut self, server: usize) {
        let Some(member) = &self.members[server] else { return };
        let kept = member.node.store();
        if kept.is_member() {
            let agreed = self.agreed.entry(kept.applied()).or_insert_with(|| Arc::clone(&kept.pool));
            assert_eq!(*agreed, kept.pool, "server {server} at {}", kept.applied());
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        for server in 0..SERVERS {
            if let Some(member) = &mut self.members[server] {
                member.node.tick();
                member.look_after_waiting(self.now);
                member.settle();
            }
            self.look(server);
        }
        self.letters.extend(self.post.1.try_iter());
        while !self.letters.is_empty() {
            let letter = self.letters.swap_remove(self.rng.usize(..self.letters.len()));
            self.deliver(letter, 0.0);
            self.letters.extend(self.post.1.try_iter());
        }
        let is_there = |(name, outcome): &(String, Receiver<_>)| match outcome.try_recv() {
            Ok(Ok(())) => Some(name.clone()),
            _ => None,
        };
        self.confirmed.extend(self.asked.iter().filter_map(is_there));
    }

    fn deliver(&mut self, (to, is_snapshot, bytes): Letter, loss: f64) {
        let message = Message::parse_from_bytes(&bytes).expect("Raft wrote it");
        let place = |number_of: u64| (0..SERVERS).position(|server| number(id(server)) == number_of);
        let (Some(from), Some(to)) = (place(message.from), place(to)) else { return };
        let is_lost =
            self.cut_off[from] || self.cut_off[to] || self.members[to].is_none() || self.rng.f64() < loss;
        self.tell(from, Event::Sent(number(id(to)), !is_lost, is_snapshot));
        if !is_lost {
            self.tell(to, Event::Message(Box::new(message)));
        }
    }

    /// The log that a server would recover from the servers that it can reach.
    fn recovered(&self, server: usize) -> Result<Kept, Refusal> {
        let others = (0..SERVERS).filter(|other| *other != server && !self.cut_off[*other]);
        let members = others.filter_map(|other| self.members[other].as_ref());
        let copies: Vec<_> =
            members.filter(|member| member.node.store().is_member()).map(Member::copy).collect();
        Kept::recovered(&self.path(server), id(server), &copies)
    }

    /// Replaces a server's log by a recovered one, if recovery is possible. All messages in flight are
    /// delivered first.
    fn reinstall(&mut self, server: usize) {
        self.members[server] = None;
        self.tick();
        if let Ok(kept) = self.recovered(server) {
            self.start(server, kept);
        }
    }

    /// Performs one random action: a proposal, a fault, a repair, a tick or a delivery.
    fn step(&mut self, step: usize) {
        let server = self.rng.usize(..SERVERS);
        match self.rng.u8(..100) {
            0..20 => {
                let (reply, outcome) = sync_channel(1);
                let name = format!("name-{step}");
                let peer = id(self.rng.usize(..SERVERS));
                self.tell(server, Event::Propose(Change::NamePeer { peer, name: name.clone() }, reply));
                self.asked.push((name, outcome));
            }
            20..24 => self.members[server] = None,
            24..34 if self.members[server].is_none() => {
                let kept = Kept::read(&self.path(server), id(server)).expect("the log is intact").expect("the log exists");
                self.start(server, kept);
            }
            34 if self.reinstalls => self.reinstall(server),
            34..37 => self.cut_off[server] = true,
            37..44 => self.cut_off[server] = false,
            44..54 => self.tick(),
            _ => {
                self.letters.extend(self.post.1.try_iter());
                if !self.letters.is_empty() {
                    let letter = self.letters.swap_remove(self.rng.usize(..self.letters.len()));
                    self.deliver(letter, 0.1);
                }
            }
        }
    }

    /// Ends all faults, then asserts that the servers converge and have every confirmed change.
    fn settles(&mut self) {
        self.cut_off = [false; SERVERS];
        for server in 0..SERVERS {
            if self.members[server].is_none() {
                let kept = Kept::read(&self.path(server), id(server)).expect("the log is intact").expect("the log exists");
                self.start(server, kept);
            }
        }
        for _ in 0..CALM_TICKS {
            self.tick();
        }
        let pools: Vec<_> =
            self.members.iter().flatten().map(|member| Arc::clone(&member.node.store().pool)).collect();
        assert!(pools.iter().all(|pool| *pool == pools[0]), "after {CALM_TICKS} ticks: {pools:#?}");
        assert!(!self.confirmed.is_empty(), "nothing was ever confirmed");
        for name in &self.confirmed {
            assert!(pools[0].peer_named(name).is_some(), "{name} was confirmed and is gone");
        }
    }
}

#[test]
fn no_two_servers_disagree() {
    // Use tmpfs: there are thousands of synced writes, and no power failure is simulated.
    let memory = Path::new("/dev/shm");
    let folder =
        if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.expect("a temporary directory");
    for seed in 0..30 {
        let folder = folder.path().join(seed.to_string());
        std::fs::create_dir(&folder).expect("a temporary directory");
        let mut world = World::new(seed, &folder);
        world.reinstalls = seed >= 20;
        for step in 0..STEPS {
            world.step(step);
        }
        world.settles();
    }
}

#[test]
fn a_reinstalled_server_keeps_a_change_that_a_bare_majority_had() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, folder.path());
    world.tick();
    world.cut_off = [false, false, false, true, true];
    let (reply, outcome) = sync_channel(1);
    world.tell(0, Event::Propose(Change::NamePeer { peer: id(0), name: "kept".into() }, reply));
    world.asked.push(("kept".into(), outcome));
    world.tick();
    assert_eq!(world.confirmed, ["kept"]);

    // The two servers that lack the change would form a majority with the reinstalled one.
    (world.members[0], world.members[2]) = (None, None);
    world.cut_off = [false, true, false, false, false];
    (0..50).for_each(|_| world.tick());
    let refusal = world.recovered(2).expect_err("two logs of five are too few");
    assert!(refusal.0.contains("needs it from 3 of the pool's 5 servers, and gets it from 2"), "{refusal}");
    world.cut_off[1] = false;
    let kept = world.recovered(2).expect("three are enough");
    world.cut_off[1] = true;
    world.start(2, kept);
    (0..CALM_TICKS).for_each(|_| world.tick());
    let lacked = world.members[3].as_ref().expect("the server is running");
    assert!(lacked.node.store().pool.peer_named("kept").is_some());
    world.settles();
}

#[test]
fn a_heartbeat_for_a_lost_log_is_dropped() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut world = World::new(1, folder.path());
    world.tick();
    world.start(2, Kept::waiting(&world.path(2), id(2), Pool::default()));
    (0..10).for_each(|_| world.tick());
    assert_eq!(world.members[2].as_ref().expect("the server is running").node.raft.raft_log.committed, 0);
}

/// RUSTSEC-2024-0437: some versions of protobuf recurse into unknown groups until the stack overflows. `deny.toml`
/// relies on ours not being one of them.
#[test]
fn nested_groups_are_refused() {
    const START_OF_GROUP_100: [u8; 2] = [0xa3, 0x06];
    assert!(Message::parse_from_bytes(&START_OF_GROUP_100.repeat(1 << 20)).is_err());
}
