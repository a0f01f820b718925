//! The test harness: two engines with in-memory sockets and disks. A seed decides the order of events.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions, Refusal};
use drbd_engine::event::{
    Action, AdminCommand, CommandId, Event, FoundDisk, Inspection, InspectionResult, IoFault, IoRequest,
    IoRequestId, MetaStep, PacketData, Payload, SocketId, Tag,
};
use drbd_engine::handlers::HandlerRun;
use drbd_engine::{Instant, Resource};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Agreed, Packet};
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use units::SectorRange;

use crate::two_nodes::durable::Durable;
use crate::two_nodes::fresh_disk::fresh_disk;

pub const DISK_BYTES: u64 = 9 << 20;

/// An upper bound on the actions (such as sends and disk operations) that a DRBD engine may emit for one
/// packet, given the test's 9 MiB disks.
const ACTIONS_MAX: usize = 10_000;

pub struct Rng(SplitMix64);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    pub fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub fn below(&mut self, n: usize) -> usize {
        (self.next() % n as u64) as usize
    }
}

/// An event, such as a disk completion or a packet, that the test harness has yet to deliver to one of its
/// two DRBD engines.
pub enum PendingEvent {
    Io(Tag),
    /// A disk operation that fails.
    FailedIo(Tag),
    Inspection(Tag, Inspection),
    Handler(HandlerRun),
    Dialled(SocketId),
    Packet(SocketId, u16, Packet, Option<PacketData>),
}

pub struct Node {
    pub engine: Resource,
    pub due: VecDeque<PendingEvent>,
    pub data: Option<SocketId>,
    pub meta: Option<SocketId>,
    pub closed: usize,
    /// The engine's deadline, once it has been asked for since the last event. Most steps find the node idle.
    timer: OnceCell<Option<Instant>>,
}

pub struct Pair {
    pub nodes: [Node; 2],
    pub rng: Rng,
    now: Instant,
    pub agreed: Agreed,
    numbers: u64,
    /// Every packet sent so far, in order, with the index of its sender.
    pub sent: Vec<(usize, Packet)>,
    /// Every message that the test's two DRBD engines have logged.
    pub log: Vec<String>,
    /// If set, disk operations never fail at random.
    pub is_reliable: bool,
    /// Every device size that the test's two engines have reported, with the index of the node.
    pub resized: Vec<(usize, u64)>,
    /// Every move of metadata: the index of the node, and the size of its disk.
    pub moved: Vec<(usize, u64)>,
    pub replies: BTreeMap<CommandId, Result<Vec<String>, Refusal>>,
    /// Every metadata job that the test's two engines have issued, with the index of the node.
    pub written: Vec<(usize, Vec<MetaStep>)>,
    /// The application requests that have completed, in order, each with whether it succeeded.
    pub completed: Vec<(IoRequestId, bool)>,
    /// The node whose disk operations never complete.
    pub hung: Option<usize>,
    /// Node 0's disk completes everything but discards.
    pub stalls_discards: bool,
    /// What node 0 would find on its disk after a power cut.
    pub durable: Durable,
    /// For each node, the sectors that its disk cannot read until they are written.
    pub bad_sectors: [BTreeSet<u64>; 2],
    /// The `block_id` that replaces that of every `P_NEG_RS_DREPLY`, as if one node were of another implementation.
    pub refusal_id: Option<u64>,
    /// For each node, whether the devices that depend on it through `resync-after` wait.
    pub blocks_dependents: [bool; 2],
    /// The node whose next data write fails.
    fails_write: Option<usize>,
}

pub fn net_options() -> NetOptions {
    NetOptions { verify_alg: "crc32c".into(), ..NetOptions::default() }
}

impl Pair {
    pub fn new(seed: u64) -> Self {
        Self::of(seed, 1, &net_options())
    }

    /// Creates two DRBD engines for a test and starts connecting them. Each has `volumes` volumes, whose
    /// minors equal their volume numbers.
    pub fn of(seed: u64, volumes: u16, options: &NetOptions) -> Self {
        Self::with_disks(seed, volumes, options, || fresh_disk(DISK_BYTES), 7)
    }

    pub fn with_disks(
        seed: u64,
        volumes: u16,
        options: &NetOptions,
        disk: impl Fn() -> Box<FoundDisk>,
        al_extents: u32,
    ) -> Self {
        let node = |n: u64| {
            let mut stream = Rng::new(seed ^ (n << 32));
            let entropy = Box::new(move |bytes: &mut [u8]| bytes.fill_with(|| stream.next() as u8));
            let mut engine = Resource::new("r0", entropy);
            assert!((0..volumes).all(|volume| engine.add_volume(volume, volume.into())));
            Node { engine, due: VecDeque::new(), data: None, meta: None, closed: 0, timer: OnceCell::new() }
        };
        let nodes = [node(1), node(2)];
        let rng = Rng::new(seed);
        let now = Instant(0);
        let agreed = Agreed::NOTHING;
        let mut pair = Self {
            nodes,
            rng,
            now,
            agreed,
            numbers: 1,
            sent: Vec::new(),
            log: Vec::new(),
            is_reliable: false,
            resized: Vec::new(),
            moved: Vec::new(),
            replies: BTreeMap::new(),
            written: Vec::new(),
            completed: Vec::new(),
            hung: None,
            stalls_discards: false,
            durable: Durable::default(),
            fails_write: None,
            bad_sectors: Default::default(),
            refusal_id: None,
            blocks_dependents: [false; 2],
        };
        for n in 0..2 {
            for volume in 0..volumes {
                let options = DiskOptions { al_extents, ..DiskOptions::default() };
                pair.command(n, AdminCommand::Attach { volume, disk: disk(), options });
            }
            let address = |n: usize| SocketAddr::from(([127, 0, 0, 1], n as u16 + 1));
            let local = address(n);
            let peer = address(1 - n);
            pair.command(
                n,
                AdminCommand::Connect {
                    local,
                    peer,
                    options: options.clone(),
                    connect_params: ConnectParams::default(),
                },
            );
        }
        pair
    }

    /// Creates a connecting pair whose disks never fail at random.
    pub fn without_disk_faults(seed: u64) -> Self {
        let mut pair = Self::new(seed);
        pair.is_reliable = true;
        pair
    }

    /// Creates a pair that has finished its initial sync, with node 0 as Primary and no random disk failures.
    pub fn in_sync(seed: u64) -> Self {
        let mut pair = Self::without_disk_faults(seed);
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        pair.command(0, AdminCommand::Primary { volume: 0, force: true });
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        pair
    }

    pub fn now(&self) -> Instant {
        self.now
    }

    pub fn state(&self, n: usize) -> (C, D, D) {
        let state = self.nodes[n].engine.state(0).expect("volume 0 exists");
        (state.conn, state.disk, state.pdsk)
    }

    /// Runs both nodes until `holds` is true. Panics if that never happens.
    pub fn until_holds(&mut self, holds: impl Fn(&Self) -> bool) {
        for _ in 0..100_000 {
            if holds(self) {
                return;
            }
            let n = self.rng.below(2);
            self.step(n);
        }
        panic!("stuck in {:?} and {:?}: {:#?}", self.state(0), self.state(1), self.log);
    }

    /// Runs the two DRBD engines of the test until both have `state`: a connection state, a disk state and a
    /// peer disk state.
    pub fn until(&mut self, state: (C, D, D)) {
        self.until_holds(|pair| (0..2).all(|n| pair.state(n) == state));
    }

    /// Runs until a log message contains `text`.
    pub fn until_logged(&mut self, text: &str) {
        self.until_holds(|pair| pair.log.iter().any(|line| line.contains(text)));
    }

    pub fn attach(&mut self, n: usize) {
        self.attach_disk(n, fresh_disk(DISK_BYTES));
    }

    /// Attaches a disk that is one generation ahead of the peer's.
    pub fn attach_newer(&mut self, n: usize) {
        let peer = self.nodes[1 - n].engine.status().devices[0].uuids[0];
        self.attach_generation(n, [0x77aa_0000, peer & !1, 0, 0]);
    }

    /// Attaches an UpToDate disk with the given data generation UUIDs to test node `n`.
    pub fn attach_generation(&mut self, n: usize, uuids: [u64; 4]) {
        let mut disk = fresh_disk(DISK_BYTES);
        disk.superblock.uuids = uuids;
        disk.superblock.flags = MetaFlags(MetaFlags::CONSISTENT.0 | MetaFlags::WAS_UP_TO_DATE.0);
        self.attach_disk(n, disk);
    }

    /// Fails the next disk operation of node `n`, and generates I/O if none is pending.
    pub fn fail_disk(&mut self, n: usize) {
        let tag = loop {
            let io = self.nodes[n].due.iter().position(|due| matches!(due, PendingEvent::Io(_)));
            match io.and_then(|at| self.nodes[n].due.remove(at)) {
                Some(PendingEvent::Io(tag)) => break tag,
                _ => {
                    self.submit_random_io();
                    (0..2).for_each(|n| self.step(n));
                }
            }
        };
        self.handle(n, Event::IoDone { tag, outcome: Err(IoFault) });
    }

    /// Runs both nodes until neither has an event queued.
    pub fn settle_all(&mut self) {
        self.until_holds(|pair| pair.nodes.iter().all(|node| node.due.is_empty()));
    }

    /// Writes a block on node 0, and fails that write on the disk of node `n`.
    pub fn fail_next_write(&mut self, n: usize) {
        self.fails_write = Some(n);
        self.submit(0, IoRequest::Write { range: SectorRange::new(0, 8), fua: false });
        self.until_holds(|pair| pair.fails_write.is_none());
    }

    /// Submits a request for volume 0 on node `n`.
    pub fn submit(&mut self, n: usize, op: IoRequest) -> IoRequestId {
        let request = IoRequestId(self.number());
        let payload =
            matches!(op, IoRequest::Write { .. }).then(|| Payload(Payload::FROM_DRIVER | request.0));
        self.handle(n, Event::Submit { volume: 0, request, op, payload });
        request
    }

    /// Tells test node `n` to attach `disk` as DRBD volume 0, without waiting for the command to complete.
    pub fn attach_disk(&mut self, n: usize, disk: Box<FoundDisk>) {
        let options = DiskOptions { al_extents: 7, ..DiskOptions::default() };
        self.command(n, AdminCommand::Attach { volume: 0, disk, options });
    }

    pub fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub fn command(&mut self, n: usize, command: AdminCommand) {
        let ticket = CommandId(self.number());
        self.handle(n, Event::Admin { ticket, command });
    }

    /// Issues an administrative command to test node `n`, and runs both DRBD engines until it is answered.
    /// Returns 0, or DRBD's error code if the command was refused.
    pub fn run_command(&mut self, n: usize, command: AdminCommand) -> i32 {
        let ticket = CommandId(self.number());
        self.handle(n, Event::Admin { ticket, command });
        self.until_holds(|pair| pair.replies.contains_key(&ticket));
        self.replies[&ticket].as_ref().map_or_else(|refusal| refusal.code, |_| 0)
    }

    pub fn handle(&mut self, n: usize, event: Event) {
        let mut actions = Vec::new();
        let node = &mut self.nodes[n];
        if let (0, Event::IoDone { tag, outcome: Ok(()) }) = (n, &event) {
            self.durable.completed(*tag);
        }
        node.engine.handle(self.now, event, &mut actions);
        node.timer.take();
        assert!(actions.len() < ACTIONS_MAX, "{} actions in one turn", actions.len());
        for action in actions {
            self.durable.issued(n, &action);
            if let Action::Write { range, .. } = &action {
                self.bad_sectors[n].retain(|sector| !(range.start..range.end()).contains(sector));
            }
            match action {
                Action::Read { tag, range, .. }
                    if self.bad_sectors[n].range(range.start..range.end()).next().is_some() =>
                {
                    self.nodes[n].due.push_back(PendingEvent::FailedIo(tag));
                }
                Action::ResyncActivityChanged { activity, .. } => self.blocks_dependents[n] = activity.syncs,
                Action::Write { tag, .. } if self.fails_write == Some(n) => {
                    self.fails_write = None;
                    self.nodes[n].due.push_back(PendingEvent::FailedIo(tag));
                }
                Action::Write { tag, .. }
                | Action::Read { tag, .. }
                | Action::Flush { tag, .. }
                | Action::WriteZeroes { tag, .. } => self.nodes[n].due.push_back(PendingEvent::Io(tag)),
                Action::Meta { tag, steps, .. } => {
                    self.written.push((n, steps));
                    self.nodes[n].due.push_back(PendingEvent::Io(tag));
                }
                Action::Complete { request, outcome, .. } => self.completed.push((request, outcome.is_ok())),
                Action::Resized { sectors, .. } => self.resized.push((n, sectors)),
                Action::MetadataMoved { disk_bytes, .. } => self.moved.push((n, disk_bytes)),
                Action::Reply { ticket, outcome } => {
                    self.replies.insert(ticket, outcome);
                }
                Action::Inspect { tag, inspection, .. } => {
                    self.nodes[n].due.push_back(PendingEvent::Inspection(tag, inspection));
                }
                Action::Dial { .. } => {
                    self.numbers += 1;
                    self.nodes[n].due.push_back(PendingEvent::Dialled(SocketId(self.numbers)));
                }
                Action::RunHandler(call) => self.nodes[n].due.push_back(PendingEvent::Handler(call.run)),
                Action::Agree { agreed } => self.agreed = agreed,
                Action::Close { socket, .. } => self.close_socket(n, socket),
                Action::Send { socket, volume, mut packet, data } => {
                    if let (Packet::NegRsDreply(ack), Some(id)) = (&mut packet, self.refusal_id) {
                        ack.block_id = id;
                    }
                    let payload = data.map(|d| PacketData {
                        payload: Payload(Payload::FROM_DRIVER | self.numbers),
                        len: d.len,
                    });
                    self.numbers += 1;
                    self.sent.push((n, packet.clone()));
                    self.nodes[1 - n].due.push_back(PendingEvent::Packet(socket, volume, packet, payload));
                }
                Action::SendBitmap { socket, volume, bitmap, use_rle } => {
                    let mut sender = drbd_format::bitmap::BitmapSender::new();
                    while let Some(packet) = sender.next_packet(&bitmap, &self.agreed, use_rle) {
                        self.numbers += 1;
                        self.sent.push((n, packet.clone()));
                        self.nodes[1 - n].due.push_back(PendingEvent::Packet(socket, volume, packet, None));
                    }
                }
                Action::Log { text, .. } => self.log.push(text),
                _ => {}
            }
        }
    }

    /// Simulates test node `n` closing `socket`: the other node loses the packets still queued on it, and
    /// sees it close.
    pub fn close_socket(&mut self, n: usize, socket: SocketId) {
        self.nodes[n].closed += 1;
        self.nodes[1 - n].due.retain(|due| !matches!(due, PendingEvent::Packet(s, ..) if *s == socket));
        self.handle(1 - n, Event::Closed { socket });
    }

    /// Advances the clock by `ms` milliseconds.
    pub fn advance(&mut self, ms: u64) {
        self.now = self.now + std::time::Duration::from_millis(ms);
    }

    /// Delivers one queued event to the DRBD engine of test node `n`, or else a timeout if one is due. Disk
    /// completions may be reordered, but packets stay in order.
    pub fn step(&mut self, n: usize) {
        self.advance(1);
        let is_stalled = |tag: &Tag| {
            self.hung == Some(n) || n == 0 && self.stalls_discards && self.durable.is_running(*tag)
        };
        let due = self.nodes[n]
            .due
            .iter()
            .enumerate()
            .filter(|(_, due)| !matches!(due, PendingEvent::Io(tag) if is_stalled(tag)));
        let first = due.clone().next().map(|(i, _)| i);
        let io: Vec<usize> = due
            .filter(|(i, due)| {
                Some(*i) == first || matches!(due, PendingEvent::Io(_) | PendingEvent::Handler(_))
            })
            .map(|(i, _)| i)
            .take(4)
            .collect();
        if io.is_empty() {
            let node = &self.nodes[n];
            if node.timer.get_or_init(|| node.engine.deadline()).is_some_and(|deadline| deadline <= self.now)
            {
                self.handle(n, Event::Timeout);
            }
            return;
        }
        let at = io[self.rng.below(io.len())];
        match self.nodes[n].due.remove(at) {
            Some(PendingEvent::Io(tag)) => {
                let outcome =
                    if !self.is_reliable && self.rng.below(300) == 0 { Err(IoFault) } else { Ok(()) };
                self.handle(n, Event::IoDone { tag, outcome });
            }
            Some(PendingEvent::FailedIo(tag)) => self.handle(n, Event::IoDone { tag, outcome: Err(IoFault) }),
            Some(PendingEvent::Handler(run)) => self.handle(n, Event::HandlerExited { run, status: 0 }),
            Some(PendingEvent::Inspection(tag, question)) => {
                self.numbers += 1;
                let result = match question {
                    Inspection::Digest(alg) => {
                        let digest = Payload(Payload::FROM_DRIVER | self.numbers);
                        InspectionResult::Digest(digest, alg.bytes() as u32)
                    }
                    Inspection::HasDigest(..) | Inspection::IsZero => {
                        InspectionResult::Is(self.rng.below(2) == 0)
                    }
                };
                self.handle(n, Event::Inspected { tag, result });
            }
            Some(PendingEvent::Dialled(socket)) => {
                self.handle(1 - n, Event::Opened { socket, outgoing: false });
                self.handle(n, Event::Opened { socket, outgoing: true });
            }
            Some(PendingEvent::Packet(socket, volume, packet, payload)) => {
                match packet {
                    Packet::InitialData => self.sockets(|node| &mut node.data, socket),
                    Packet::InitialMeta => self.sockets(|node| &mut node.meta, socket),
                    _ => {}
                }
                self.handle(n, Event::Received { socket, volume, packet, payload });
            }
            None => {}
        }
    }

    fn sockets(&mut self, which: impl Fn(&mut Node) -> &mut Option<SocketId>, socket: SocketId) {
        for node in &mut self.nodes {
            *which(node) = Some(socket);
        }
    }

    pub fn submit_random_io(&mut self) {
        let range = SectorRange::new(self.rng.next() % 16_000, 1 + self.rng.next() % 64);
        let op = match self.rng.below(4) {
            0 => IoRequest::Read(range),
            1 => IoRequest::Flush,
            2 => IoRequest::Discard(range),
            _ => IoRequest::Write { range, fua: false },
        };
        self.submit(0, op);
    }
}
