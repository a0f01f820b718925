//! The node under test: the real engine and driver, with scripted disks, network and clock.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use block::Buffer;
use drbd_api::admin::{DiskOptions, Refusal};
use drbd_api::status::ResourceStatus;
use drbd_engine::event::{
    AdminCommand, CommandId, Event, FoundDisk, IoFault, IoRequest, IoRequestId, Level, RequestError,
    SocketId, SocketOptions,
};
use drbd_engine::handlers::{HandlerCall, HandlerRun};
use drbd_engine::resync_after::ResyncActivity;
use drbd_engine::{Instant, Resource};
use drbd_format::auth::Digest;
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::{DiskSizes, Layout, MetaFlags, Placement, SuperBlock};
use drbd_format::wire::{Agreed, Features, Header, PROTOCOL_MAX, PROTOCOL_MIN, Packet, body_bytes};
use drbd_node::driver::{Area, Chunk, DiskOp, DiskToken, Driver, Ports};
use units::SectorRange;

use super::honest::Peer;
use super::invariants::Invariants;
use super::script::Script;

/// The size of the backing disk, including internal meta-data.
const DISK_BYTES: u64 = 9 << 20;

/// The approximate usable size of the fuzzed DRBD device in sectors: its backing disk without the internal
/// meta-data.
pub const DEVICE_SECTORS: u64 = DISK_BYTES / 512 - 80;

/// Maximum number of packets from the fuzzed DRBD node that are kept for the simulated peer to answer. Older
/// ones are dropped.
const UNANSWERED_MAX: usize = 512;

/// Maximum number of disk operations that the fuzzed DRBD node may issue after its peer has disconnected.
/// More indicates a loop.
const OPERATIONS_MAX: usize = 20_000;

/// Maximum number of timer events that the fuzzed DRBD engine may request without its clock advancing. More
/// indicates a loop.
const TIMER_TURNS_MAX: usize = 50;

/// A packet that the simulated peer sends to the fuzzed DRBD node, with a payload of zeroes.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The volume number in the packet's header.
    pub volume: u16,
    pub packet: Packet,
    /// The number of zero bytes that follow this DRBD packet as its data.
    pub payload_bytes: usize,
}

/// Bytes that the simulated peer has sent and the fuzzed DRBD node has not read yet: an encoded packet, then
/// a run of zeroes.
struct Segment {
    head: VecDeque<u8>,
    zeroes: usize,
}

/// A packet that the DRBD node under test sent: its volume number, the packet, and its payload length.
type SentPacket = (u16, Packet, usize);

/// The simulated clock, disks, network and handler scripts of the fuzzed DRBD node. Records the disk
/// operations, packets and handler runs that the node requests.
struct World {
    now: Instant,
    agreed: Agreed,
    operations: VecDeque<(Area, DiskToken, DiskOp)>,
    sent: VecDeque<SentPacket>,
    closed: Vec<SocketId>,
    handlers: VecDeque<HandlerRun>,
    invariants: Invariants,
}

impl Ports for World {
    fn now(&self) -> Instant {
        self.now
    }
    fn submit_disk_op(&mut self, _volume: u16, area: Area, token: DiskToken, op: DiskOp) {
        self.operations.push_back((area, token, op));
    }
    fn disk_sizes(&mut self, _volume: u16) -> Option<DiskSizes> {
        Some(DiskSizes::of_one(DISK_BYTES))
    }
    fn drop_disk(&mut self, _volume: u16) {}

    fn disk_left_behind(&mut self, _volume: u16) {}
    fn listen(&mut self, _local: SocketAddr, _peer: SocketAddr, _sockets: SocketOptions) {}
    fn stop_listening(&mut self) {}
    fn connect(&mut self, _local: SocketAddr, _peer: SocketAddr, _sockets: SocketOptions) {}
    fn send(&mut self, _socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        let (header, at) = Header::decode(&head).expect("a header").expect("a whole header");
        let length = body_bytes(header.command, header.length, &self.agreed).expect("a length of ours");
        let packet =
            Packet::decode(header.command, &head[at..at + length], &self.agreed).expect("a packet of ours");
        self.invariants.acknowledged(&packet);
        self.sent.push_back((header.volume, packet, data.map_or(0, |chunk| chunk.len)));
        if self.sent.len() > UNANSWERED_MAX {
            self.sent.pop_front();
        }
    }
    fn close(&mut self, socket: SocketId, _drain: bool) {
        self.closed.push(socket);
    }
    fn complete(&mut self, _volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>) {
        let bytes = outcome.map(|chunk| chunk.map(|chunk| chunk.len as u64));
        self.invariants.completed(request, bytes);
    }
    fn resized(&mut self, _volume: u16, _sectors: u64) {}
    fn complete_command(&mut self, _ticket: CommandId, _outcome: Result<Vec<String>, Refusal>) {}
    fn resync_state_changed(&mut self, _minor: u32, _standing: ResyncActivity) {}
    fn run_handler(&mut self, call: HandlerCall) {
        self.handlers.push_back(call.run);
    }
    fn log(&mut self, _level: Level, _text: String) {}
}

/// The fuzzed DRBD node: the real engine and driver, with the data and meta connections from its simulated
/// peer.
pub struct Node {
    shell: Driver<World>,
    /// The data socket and the meta socket, each with its unread bytes.
    connections: [(SocketId, VecDeque<Segment>); 2],
    sockets: u64,
    requests: u64,
    tickets: u64,
    integrity: Option<Digest>,
}

impl Node {
    /// Creates a disconnected DRBD node to fuzz, with a disk whose state the fuzz input chooses.
    pub fn new(script: &mut Script<'_>) -> Self {
        let mut seed = 1_u64;
        let entropy = Box::new(move |bytes: &mut [u8]| {
            seed = seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            bytes.fill((seed >> 56) as u8);
        });
        let mut engine = Resource::new("r0", entropy);
        engine.add_volume(0, 0);
        let world = World {
            now: Instant(1),
            agreed: Agreed::NOTHING,
            operations: VecDeque::new(),
            sent: VecDeque::new(),
            closed: Vec::new(),
            handlers: VecDeque::new(),
            invariants: Invariants::default(),
        };
        let unconnected = || (SocketId(0), VecDeque::new());
        let mut node = Self {
            shell: Driver::new(engine, world),
            connections: [unconnected(), unconnected()],
            sockets: 0,
            requests: 0,
            tickets: 0,
            integrity: None,
        };
        let choice = script.byte();
        if choice % 8 != 7 {
            node.attach(choice);
        }
        node
    }

    fn attach(&mut self, choice: u8) {
        let layout = Layout::internal(DISK_BYTES).expect("large enough");
        let mut superblock = SuperBlock::fresh(&layout, 1);
        let mut bitmap = Bitmap::of_device(0);
        if choice & 8 == 0 {
            let flags = MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE);
            superblock.flags = superblock.flags.with(flags);
            superblock.la_size_sectors = layout.usable_sectors;
            superblock.uuids = [0x1000, if choice & 16 == 0 { 0 } else { 0x2000 }, 0x3000, 0];
            bitmap = Bitmap::of_device(layout.usable_sectors);
            bitmap.set_range(SectorRange::new(0, u64::from(choice >> 5) * 64));
        }
        let disk = Box::new(FoundDisk {
            superblock,
            placement: Placement::Internal,
            sizes: DiskSizes::of_one(DISK_BYTES),
            layout,
            bitmap,
            hot_extents: Vec::new(),
            next_transaction: 0,
            logical_block_bytes: 512,
            discard_granularity_bytes: 4096,
        });
        self.shell.set_layout(0, layout);
        self.order(AdminCommand::Attach { volume: 0, disk, options: DiskOptions::default() });
        self.end_disk_operations();
    }

    /// The status of the fuzzed node's DRBD resource, as the DRBD tools would show it.
    pub fn status(&self) -> ResourceStatus {
        self.shell.engine.status()
    }

    /// Passes an event to the fuzzed DRBD node, then lets the node read the packets waiting on its sockets.
    pub fn handle(&mut self, event: Event) {
        self.shell.handle(event);
        self.read();
    }

    /// Sends an administrative command, such as connect or primary, to the fuzzed DRBD node.
    pub fn order(&mut self, command: AdminCommand) {
        self.tickets += 1;
        if let AdminCommand::Connect { options, .. } = &command {
            self.integrity = Digest::by_name(&options.data_integrity_alg);
            self.shell.ports.invariants.replication(options.protocol, options.allow_two_primaries);
        }
        self.handle(Event::Admin { ticket: CommandId(self.tickets), command });
    }

    /// Opens the data and meta sockets of the fuzzed DRBD node, and sends the simulated peer's initial packet
    /// on each.
    pub fn connect(&mut self) {
        self.shell.ports.agreed = Agreed::NOTHING;
        self.shell.ports.sent.clear();
        for (at, first) in [Packet::InitialData, Packet::InitialMeta].into_iter().enumerate() {
            self.sockets += 1;
            self.connections[at] = (SocketId(self.sockets), VecDeque::new());
            self.shell.opened(SocketId(self.sockets), false);
            self.deliver(at == 1, Outgoing { volume: 0, packet: first, payload_bytes: 0 });
        }
    }

    /// Simulates the DRBD peer closing its sockets: the data socket if bit 0 of `choice` is clear, and the
    /// meta socket if bit 1 is clear.
    pub fn hang_up(&mut self, choice: u8) {
        for at in 0..2 {
            if choice & 1 << at == 0 {
                self.shell.socket_closed(self.connections[at].0);
            }
        }
        self.read();
    }

    /// Delivers a packet from the simulated peer to the fuzzed DRBD node: on the data socket, or on the meta
    /// socket if `on_meta` is set.
    pub fn deliver(&mut self, on_meta: bool, outgoing: Outgoing) {
        let Outgoing { volume, packet, payload_bytes } = outgoing;
        let agreed = self.shell.ports.agreed;
        let digest = self.integrity.filter(|_| packet.is_protected());
        if payload_bytes + digest.map_or(0, Digest::bytes) > agreed.bio_bytes_max() as usize {
            return;
        }
        let digest = digest.map_or_else(Vec::new, |digest| digest.of(&vec![0; payload_bytes]));
        if let Packet::ConnectionFeatures(theirs) = &packet {
            let ours = Features { protocol_min: PROTOCOL_MIN, feature_flags: 15, protocol_max: PROTOCOL_MAX };
            if let Some(agreed) = Agreed::from_features(&ours, theirs) {
                self.shell.ports.agreed = agreed;
            }
        }
        self.shell.ports.invariants.received(&packet, payload_bytes);
        let mut head = Vec::new();
        packet.encode(volume, digest.len() + payload_bytes, &agreed, &mut head);
        head.extend(digest);
        self.connections[usize::from(on_meta)]
            .1
            .push_back(Segment { head: head.into(), zeroes: payload_bytes });
        self.read();
    }

    /// Delivers raw bytes to the DRBD node under test as if its peer had sent them: on the meta socket if
    /// `on_meta` is set, otherwise on the data socket.
    pub fn deliver_bytes(&mut self, on_meta: bool, bytes: &[u8]) {
        self.shell.ports.invariants.received_arbitrary_bytes();
        let segment = Segment { head: bytes.iter().copied().collect(), zeroes: 0 };
        self.connections[usize::from(on_meta)].1.push_back(segment);
        self.read();
    }

    /// Makes the simulated DRBD peer answer all pending packets correctly, and lets all handler scripts that
    /// the node has started succeed.
    pub fn answer_all(&mut self, peer: &mut Peer) {
        while !self.shell.ports.handlers.is_empty() {
            self.end_handler(0);
        }
        for _ in 0..self.shell.ports.sent.len() {
            let Some((_, packet, bytes)) = self.shell.ports.sent.pop_front() else { return };
            for (on_meta, outgoing) in peer.answers(&packet, bytes) {
                self.deliver(on_meta, outgoing);
            }
        }
    }

    /// Makes the simulated DRBD peer answer one packet that the node under test has sent. `lie` gives the
    /// position and new value of a byte to corrupt in the reply's body.
    pub fn answer_one(&mut self, peer: &mut Peer, lie: Option<(usize, u8)>, script: &mut Script<'_>) {
        let outgoing = &mut self.shell.ports.sent;
        let choice = usize::from(script.byte());
        let Some((_, packet, bytes)) = outgoing.get(choice / 2 % outgoing.len().max(1)).cloned() else {
            return;
        };
        if choice % 2 == 0 {
            outgoing.remove(choice / 2 % outgoing.len());
        }
        for (on_meta, mut outgoing) in peer.answers(&packet, bytes) {
            if let Some((at, value)) = lie {
                let agreed = self.shell.ports.agreed;
                let mut bytes = Vec::new();
                outgoing.packet.encode(0, 0, &agreed, &mut bytes);
                let head = Header::decode(&bytes).ok().flatten().map_or(0, |(_, head)| head);
                let body = &mut bytes[head..];
                let Some(byte) = body.len().checked_sub(1).map(|last| &mut body[at % (last + 1)]) else {
                    continue;
                };
                *byte = value;
                let Ok(packet) = Packet::decode(outgoing.packet.command(), body, &agreed) else { continue };
                outgoing.packet = packet;
            }
            self.deliver(on_meta, outgoing);
        }
    }

    /// Lets the fuzzed DRBD node read from its data and meta sockets until it accepts no more bytes.
    fn read(&mut self) {
        let mut reads = true;
        while reads {
            reads = false;
            for at in 0..2 {
                let (socket, queue) = &mut self.connections[at];
                if self.shell.ports.closed.contains(socket) {
                    queue.clear();
                }
                let Some(segment) = queue.front_mut() else { continue };
                let received = self.shell.receive(*socket, |_, space| Ok(segment.read(space)));
                reads |= matches!(received, Ok(Some(_)));
                if segment.head.is_empty() && segment.zeroes == 0 {
                    queue.pop_front();
                }
            }
        }
    }

    /// Completes up to 64 pending requests to the fuzzed DRBD node's simulated disk successfully, including
    /// requests that those completions cause.
    pub fn end_disk_operations(&mut self) {
        for _ in 0..64 {
            if self.shell.ports.operations.is_empty() {
                return;
            }
            self.end_disk_operation(0, true);
        }
    }

    /// Completes one pending request to the simulated disk, with success or an I/O error. `which` is its
    /// index, modulo the number of pending requests.
    pub fn end_disk_operation(&mut self, which: usize, succeeds: bool) {
        let operations = &mut self.shell.ports.operations;
        let which = which % operations.len().max(1);
        let Some((area, token, op)) = operations.remove(which) else { return };
        let outcome = if succeeds {
            if area == Area::Data {
                self.shell.ports.invariants.written_locally(&op);
            }
            Ok(if let DiskOp::Read { buffer, .. } = op { Some(buffer) } else { None })
        } else {
            Err(IoFault)
        };
        self.shell.disk_done(token, outcome);
        self.read();
    }

    /// Advances the simulated clock of the fuzzed DRBD node. If `tenths` is below 128 and a timer is set, the
    /// clock moves to that timer's deadline. Otherwise it advances by `tenths` tenths of a second.
    pub fn let_time_pass(&mut self, tenths: u8) {
        let now = self.shell.ports.now;
        self.shell.ports.now = match self.shell.engine.deadline() {
            Some(at) if tenths < 128 => at.max(now),
            _ => now + Duration::from_millis(u64::from(tenths) * 100),
        };
    }

    /// Ends a fuzz run: disconnects the DRBD node and completes all its disk operations and handler scripts.
    /// Asserts that it keeps payload buffers only if an application request is still pending.
    pub fn shut_down(&mut self) {
        // Include sockets that the peer replaced without closing.
        for socket in 1..=self.sockets {
            self.shell.socket_closed(SocketId(socket));
        }
        for _ in 0..OPERATIONS_MAX {
            self.end_handler(0);
            self.end_disk_operation(0, true);
            if self.shell.ports.operations.is_empty() && self.shell.ports.handlers.is_empty() {
                let kept = self.shell.payload_count();
                assert!(kept == 0 || self.shell.ports.invariants.front_waits(), "{kept} buffers are kept");
                return;
            }
        }
        panic!("the disk is never done");
    }

    /// Fires the fuzzed DRBD engine's timer for as long as it is due, and panics if it never stops being due.
    pub fn check_timer(&mut self) {
        let now = self.shell.ports.now;
        for _ in 0..TIMER_TURNS_MAX {
            if self.shell.engine.deadline().is_none_or(|at| at > now) {
                return;
            }
            self.handle(Event::Timeout);
        }
        panic!("the timer is asked for again and again");
    }

    /// Submits an application's I/O request to the fuzzed DRBD node.
    pub fn submit(&mut self, op: IoRequest) {
        let size = self.status().devices.first().map_or(0, |device| device.size_sectors);
        let range = match op {
            IoRequest::Read(range) | IoRequest::Discard(range) => range,
            IoRequest::Write { range, .. } | IoRequest::WriteZeroes { range, .. } => range,
            IoRequest::Flush => SectorRange::new(0, 0),
        };
        // A frontend never submits requests beyond the device.
        if range.start.checked_add(range.count).is_none_or(|end| end > size) {
            return;
        }
        self.requests += 1;
        let request = IoRequestId(self.requests);
        self.shell.ports.invariants.submitted(request, op);
        let payload = matches!(op, IoRequest::Write { .. })
            .then(|| self.shell.store_payload(Buffer::zeroed(range.bytes() as usize)));
        self.handle(Event::Submit { volume: 0, request, op, payload });
    }

    /// Simulates the exit, with `status`, of the oldest DRBD handler script that the node under test has
    /// started.
    pub fn end_handler(&mut self, status: u8) {
        if let Some(run) = self.shell.ports.handlers.pop_front() {
            self.handle(Event::HandlerExited { run, status });
        }
    }

    /// Tells the fuzzed DRBD node that a socket is congested or writable again. Bit 0 of `choice` selects the
    /// socket, and bit 1 means congested.
    pub fn stall(&mut self, choice: u8) {
        let socket = self.connections[usize::from(choice & 1)].0;
        self.handle(Event::SendBlocked { socket, waits: choice & 2 != 0 });
    }

    /// Returns a block ID for a fuzzed DRBD packet. Depending on `choice`, it is that of a request for which
    /// the node awaits an answer, or a made-up one.
    pub fn known_id(&self, choice: u8) -> u64 {
        let ids = self.shell.ports.sent.iter().filter_map(|(_, packet, _)| match packet {
            Packet::Data(data) | Packet::Trim { data, .. } => Some(data.block_id),
            Packet::DataRequest(ask) | Packet::RsDataRequest(ask) => Some(ask.block_id),
            _ => None,
        });
        let ids: Vec<u64> = ids.take(64).collect();
        match ids.get(usize::from(choice / 2) % ids.len().max(1)) {
            Some(&id) if choice.is_multiple_of(2) => id,
            _ => [u64::MAX, 0, 1, 4711, 4712, u64::from(choice)][usize::from(choice) % 6],
        }
    }
}

impl Segment {
    fn read(&mut self, space: &mut [u8]) -> usize {
        let from_head = self.head.len().min(space.len());
        for (place, byte) in space.iter_mut().zip(self.head.drain(..from_head)) {
            *place = byte;
        }
        let zeroes = self.zeroes.min(space.len() - from_head);
        space[from_head..from_head + zeroes].fill(0);
        self.zeroes -= zeroes;
        from_head + zeroes
    }
}
