//! Executes the engine's actions through the [`Ports`] trait, so that the daemon and the simulator run the
//! same code.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use block::Buffer;
use drbd_api::admin::Refusal;
use drbd_engine::event::{
    Action, CommandId, Event, Inspection, InspectionResult, Integrity, IoFault, IoRequestId, Level,
    MetaBlock, MetaStep, Payload, RequestError, Slice, SocketId, SocketOptions, Tag,
};
use drbd_engine::handlers::HandlerCall;
use drbd_engine::resync_after::ResyncActivity;
use drbd_engine::{Instant, Resource};
use drbd_format::activity_log::ring_block;
use drbd_format::meta::{DiskSizes, Layout};
use drbd_format::wire::{Agreed, Packet};

use crate::packet_decoder::{PacketDecoder, ReceivedPacket};

/// Identifies a submitted disk operation: the engine's tag, and whether it concerns data or meta-data.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct DiskToken(pub u64);

impl DiskToken {
    const META: u64 = 1;

    fn data(tag: Tag) -> Self {
        Self(tag.0 << 1)
    }

    fn meta(tag: Tag) -> Self {
        Self(tag.0 << 1 | Self::META)
    }
}

/// Selects a volume's data device or meta-data device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Area {
    Data,
    /// With internal meta-data, this is the same device as `Data`.
    Meta,
}

/// A byte range of a reference-counted buffer.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub buffer: Rc<Buffer>,
    pub offset: usize,
    pub len: usize,
}

impl Chunk {
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.offset..self.offset + self.len]
    }

    /// Returns the chunk's bytes as an owned buffer. Copies them unless the chunk is the only reference to a
    /// whole buffer.
    pub fn into_buffer(self) -> Buffer {
        match Rc::try_unwrap(self.buffer) {
            Ok(buffer) if self.offset == 0 && self.len == buffer.len() => buffer,
            Ok(buffer) => Buffer::copy_of(&buffer[self.offset..self.offset + self.len]),
            Err(shared) => Buffer::copy_of(&shared[self.offset..self.offset + self.len]),
        }
    }

    /// A chunk that covers all of `buffer`.
    pub fn whole(buffer: Buffer) -> Self {
        let len = buffer.len();
        Self { buffer: Rc::new(buffer), offset: 0, len }
    }
}

/// An operation on a backing device. Offsets and lengths are in bytes.
#[derive(Debug)]
pub enum DiskOp {
    /// Fills `buffer` from the device.
    Read { offset: u64, buffer: Buffer },
    Write {
        offset: u64,
        data: Chunk,
        /// Force unit access: complete only when the data is durable.
        fua: bool,
    },
    /// Makes all completed writes durable.
    Flush,
    /// Makes a range read as zeroes.
    Zero {
        offset: u64,
        len: u64,
        /// The device may deallocate the range.
        may_unmap: bool,
    },
}

/// The clock, disks, network and frontends, as the [`Driver`] uses them. No method blocks; the implementation
/// reports completions to the driver later.
pub trait Ports {
    /// The current monotonic time.
    fn now(&self) -> Instant;
    /// Starts a disk operation. Its completion is reported to [`Driver::disk_done`].
    fn submit_disk_op(&mut self, volume: u16, area: Area, token: DiskToken, op: DiskOp);
    /// The current sizes of a volume's devices, or `None` if it is diskless or they cannot be determined.
    fn disk_sizes(&mut self, volume: u16) -> Option<DiskSizes>;
    /// Closes the volume's devices once their operations in flight have completed.
    fn drop_disk(&mut self, volume: u16);
    /// Starts accepting connections from `peer` on `local`.
    fn listen(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions);
    /// Closes the listening socket.
    fn stop_listening(&mut self);
    /// Starts one connection attempt. Success is reported to [`Driver::opened`], failure as an event for the
    /// engine.
    fn connect(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions);
    /// Queues an encoded packet and its payload on a socket.
    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>);
    /// Closes a socket. With `drain`, its queued data is sent first.
    fn close(&mut self, socket: SocketId, drain: bool);
    /// Completes an application request.
    fn complete(&mut self, volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>);
    /// Reports the new size of a volume's DRBD device.
    fn resized(&mut self, volume: u16, sectors: u64);
    /// Returns the result of an administrative command: warnings, or a refusal.
    fn complete_command(&mut self, ticket: CommandId, outcome: Result<Vec<String>, Refusal>);
    /// Reports a minor's new resync state, which may pause or resume other minors through `resync-after`.
    fn resync_state_changed(&mut self, minor: u32, activity: ResyncActivity);
    /// Starts a handler. Its exit status must be passed to the engine as an event.
    fn run_handler(&mut self, call: HandlerCall);
    /// Writes one of the engine's messages to the log.
    fn log(&mut self, level: Level, text: String);
}

/// A sequence of meta-data steps. Each step starts when all operations of the previous one have completed.
#[derive(Debug)]
struct MetaJob {
    volume: u16,
    steps: VecDeque<MetaStep>,
    outstanding: u32,
    failed: bool,
}

/// Drives one resource's engine: passes events in and executes the resulting actions through `P`.
///
/// The driver owns all payload buffers, which the engine knows only by handle, and encodes and decodes
/// packets. A volume's meta-data jobs run one at a time, in order; a failed job also fails those queued
/// behind it.
#[derive(Debug)]
pub struct Driver<P> {
    /// The state machine that makes all decisions.
    pub engine: Resource,
    /// The real or simulated I/O.
    pub ports: P,
    layouts: HashMap<u16, Layout>,
    payloads: HashMap<Payload, Rc<Buffer>>,
    payload_counter: u64,
    jobs: HashMap<Tag, MetaJob>,
    /// Each volume's meta-data jobs, the running one first. They are serialized because two jobs may write
    /// the same block.
    job_order: HashMap<u16, VecDeque<Tag>>,
    sockets: HashMap<SocketId, PacketDecoder>,
    /// A read request that was already buffered when the engine became busy. Its socket is not read until the
    /// engine accepts it.
    deferred: Option<(SocketId, ReceivedPacket)>,
    agreed: Agreed,
    integrity: Integrity,
    events: VecDeque<Event>,
    /// Scratch space for the engine's actions, reused for every event.
    actions: Vec<Action>,
}

impl<P: Ports> Driver<P> {
    pub fn new(engine: Resource, ports: P) -> Self {
        Self {
            engine,
            ports,
            layouts: HashMap::new(),
            payloads: HashMap::new(),
            payload_counter: 0,
            jobs: HashMap::new(),
            job_order: HashMap::new(),
            sockets: HashMap::new(),
            deferred: None,
            agreed: Agreed::NOTHING,
            integrity: Integrity::default(),
            events: VecDeque::new(),
            actions: Vec::new(),
        }
    }

    /// Sets the position of a volume's meta-data. Must precede the `Attach` command.
    pub fn set_layout(&mut self, volume: u16, layout: Layout) {
        self.layouts.insert(volume, layout);
    }

    /// Stores a buffer and returns the handle by which the engine refers to it.
    pub fn store_payload(&mut self, buffer: Buffer) -> Payload {
        self.payload_counter += 1;
        let payload = Payload(Payload::FROM_DRIVER | self.payload_counter);
        self.payloads.insert(payload, Rc::new(buffer));
        payload
    }

    /// Number of buffers the engine has not released.
    pub fn payload_count(&self) -> usize {
        self.payloads.len()
    }

    /// Registers a newly connected socket and notifies the engine.
    pub fn opened(&mut self, socket: SocketId, outgoing: bool) {
        self.sockets.insert(socket, PacketDecoder::new(Agreed::NOTHING));
        self.handle(Event::Opened { socket, outgoing });
    }

    /// Calls `read` to receive a socket's next bytes, then passes all complete packets to the engine.
    ///
    /// Returns the byte count and whether the buffer was filled, or `None` if the socket is closed or the
    /// engine is applying backpressure.
    ///
    /// # Errors
    /// The error of `read`.
    pub fn receive(
        &mut self,
        socket: SocketId,
        read: impl FnOnce(&mut P, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<Option<(usize, bool)>> {
        if !self.accepts_from(socket) {
            return Ok(None);
        }
        let Some(incoming) = self.sockets.get_mut(&socket) else { return Ok(None) };
        let space = incoming.space();
        let capacity = space.len();
        let bytes = read(&mut self.ports, space)?;
        incoming.filled(bytes);
        self.deliver_packets(socket);
        Ok(Some((bytes, bytes == capacity)))
    }

    fn accepts_from(&self, socket: SocketId) -> bool {
        self.engine.is_meta_socket(socket) || self.engine.wants_data()
    }

    fn deliver_packets(&mut self, socket: SocketId) {
        // Decode one packet at a time, because handling it may change how the next one is decoded.
        loop {
            let Some(incoming) = self.sockets.get_mut(&socket) else { return };
            match incoming.next_packet() {
                Ok(None) => return,
                Ok(Some(received)) if received.packet.asks_for_read() && !self.accepts_from(socket) => {
                    self.deferred = Some((socket, received));
                    return;
                }
                Ok(Some(received)) => self.received(socket, received),
                Err(malformed) => {
                    self.handle(Event::Malformed { socket, why: malformed.to_string() });
                    return;
                }
            }
        }
    }

    /// Delivers the deferred packet and those behind it, once the engine accepts data again.
    fn deliver_deferred(&mut self) {
        if self.deferred.as_ref().is_none_or(|(socket, _)| !self.accepts_from(*socket)) {
            return;
        }
        let Some((socket, received)) = self.deferred.take() else { return };
        self.received(socket, received);
        self.deliver_packets(socket);
    }

    fn received(&mut self, socket: SocketId, received: ReceivedPacket) {
        let ReceivedPacket { volume, packet, payload, digest_mismatch } = received;
        if digest_mismatch {
            let bytes = payload.map_or(0, |buffer| buffer.len() as u32);
            return self.handle(Event::DigestMismatch { socket, volume, packet, bytes });
        }
        let payload = payload.map(|buffer| {
            let len = buffer.len() as u32;
            (self.store_payload(buffer), len)
        });
        match &packet {
            Packet::Sizes(_) => self.refresh_disk_sizes(volume),
            Packet::ConnectionFeatures(_) => self.refresh_all_disk_sizes(),
            _ => {}
        }
        self.handle(Event::Received { socket, volume, packet, payload });
    }

    /// Queries the sizes of a volume's devices and reports them to the engine.
    pub fn refresh_disk_sizes(&mut self, volume: u16) {
        if let Some(sizes) = self.ports.disk_sizes(volume) {
            self.handle(Event::DiskMeasured { volume, sizes });
        }
    }

    fn refresh_all_disk_sizes(&mut self) {
        let volumes: Vec<u16> = self.layouts.keys().copied().collect();
        for volume in volumes {
            self.refresh_disk_sizes(volume);
        }
    }

    /// Notifies the engine that a socket was closed by the peer or has failed.
    pub fn socket_closed(&mut self, socket: SocketId) {
        if self.sockets.remove(&socket).is_some() {
            self.handle(Event::Closed { socket });
        }
    }

    /// Handles the completion of a disk operation. A successful read supplies its buffer.
    pub fn disk_done(&mut self, token: DiskToken, outcome: Result<Option<Buffer>, IoFault>) {
        let tag = Tag(token.0 >> 1);
        if token.0 & DiskToken::META != 0 {
            self.step_done(tag, outcome.is_ok());
            return self.deliver_deferred();
        }
        let outcome = outcome.map(|buffer| {
            if let Some(buffer) = buffer {
                self.payloads.insert(Payload(tag.0), Rc::new(buffer));
            }
        });
        self.handle(Event::IoDone { tag, outcome });
    }

    fn step_done(&mut self, tag: Tag, succeeded: bool) {
        let Some(job) = self.jobs.get_mut(&tag) else { return };
        job.outstanding -= 1;
        job.failed |= !succeeded;
        if job.outstanding == 0 {
            self.next_step(tag);
        }
    }

    /// Starts the next step of a meta-data job. The job completes after its last step or its first failure.
    fn next_step(&mut self, tag: Tag) {
        let Some(job) = self.jobs.get_mut(&tag) else { return };
        let volume = job.volume;
        let step = if job.failed { None } else { job.steps.pop_front() };
        let Some(step) = step else {
            let outcome = if job.failed { Err(IoFault) } else { Ok(()) };
            self.jobs.remove(&tag);
            self.events.push_back(Event::IoDone { tag, outcome });
            let order = self.job_order.entry(volume).or_default();
            order.pop_front();
            if outcome.is_err() {
                // Later jobs depend on this one: the activity log must not be reset if bitmap bits were not
                // written.
                for later in order.iter() {
                    if let Some(job) = self.jobs.get_mut(later) {
                        job.failed = true;
                    }
                }
            }
            if let Some(&next) = order.front() {
                self.next_step(next);
            }
            return self.run();
        };
        let Some(layout) = self.layouts.get(&volume).copied() else {
            job.failed = true;
            return self.next_step(tag);
        };
        let token = DiskToken::meta(tag);
        match step {
            // With external meta-data, the two devices are flushed in parallel.
            MetaStep::Flush => {
                job.outstanding = 2;
                self.ports.submit_disk_op(volume, Area::Data, token, DiskOp::Flush);
                self.ports.submit_disk_op(volume, Area::Meta, token, DiskOp::Flush);
            }
            MetaStep::Move(layout) => {
                self.layouts.insert(volume, layout);
                self.next_step(tag);
            }
            MetaStep::Write(blocks) => {
                job.outstanding = blocks.len() as u32;
                for block in blocks {
                    let (offset, bytes) = encode_meta_block(&layout, block);
                    let data = Chunk::whole(bytes);
                    self.ports.submit_disk_op(
                        volume,
                        Area::Meta,
                        token,
                        DiskOp::Write { offset, data, fua: false },
                    );
                }
            }
        }
    }

    /// Fails the meta-data jobs of a detached disk, so that those of the next disk do not wait behind them.
    fn fail_jobs(&mut self, volume: u16) {
        for tag in self.job_order.remove(&volume).unwrap_or_default() {
            self.jobs.remove(&tag);
            self.events.push_back(Event::IoDone { tag, outcome: Err(IoFault) });
        }
    }

    /// Passes an event to the engine and executes all actions and events that follow immediately.
    pub fn handle(&mut self, event: Event) {
        self.events.push_back(event);
        self.run();
        self.deliver_deferred();
    }

    fn run(&mut self) {
        let mut actions = std::mem::take(&mut self.actions);
        while let Some(event) = self.events.pop_front() {
            self.engine.handle(self.ports.now(), event, &mut actions);
            for action in actions.drain(..) {
                self.execute(action);
            }
        }
        self.actions = actions;
    }

    fn chunk(&self, slice: Slice) -> Option<Chunk> {
        let buffer = Rc::clone(self.payloads.get(&slice.payload)?);
        Some(Chunk { buffer, offset: slice.offset as usize, len: slice.len as usize })
    }

    fn take_chunk(&mut self, slice: Slice) -> Option<Chunk> {
        let buffer = self.payloads.remove(&slice.payload)?;
        Some(Chunk { buffer, offset: slice.offset as usize, len: slice.len as usize })
    }

    /// Computes or compares a digest, or tests for zeroes, on behalf of the engine. Runs inline; the work is
    /// bounded by the engine's limit on requests in flight.
    fn inspect(&mut self, data: Option<Slice>, question: Inspection) -> InspectionResult {
        let chunk = data.and_then(|slice| self.chunk(slice));
        match question {
            Inspection::Digest(alg) => {
                let digest = chunk.map_or_else(|| vec![0; alg.bytes()], |chunk| alg.of(chunk.bytes()));
                InspectionResult::Digest(self.store_payload(Buffer::copy_of(&digest)), digest.len() as u32)
            }
            Inspection::HasDigest(alg, expected) => {
                let expected = self.payloads.get(&expected);
                let has = chunk.zip(expected).is_some_and(|(chunk, expected)| {
                    expected.get(..).is_some_and(|expected| alg.of(chunk.bytes()) == expected)
                });
                InspectionResult::Is(has)
            }
            Inspection::IsZero => InspectionResult::Is(chunk.is_some_and(|chunk| is_zero(chunk.bytes()))),
        }
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Read { tag, volume, range } => {
                let buffer = Buffer::new(range.bytes() as usize);
                let op = DiskOp::Read { offset: range.byte_offset(), buffer };
                self.ports.submit_disk_op(volume, Area::Data, DiskToken::data(tag), op);
            }
            Action::Write { tag, volume, range, data, fua } => {
                let data = self.chunk(data).expect("the engine writes only bytes it has not released");
                assert_eq!(data.len as u64, range.bytes(), "a write is as long as its range");
                let op = DiskOp::Write { offset: range.byte_offset(), data, fua };
                self.ports.submit_disk_op(volume, Area::Data, DiskToken::data(tag), op);
            }
            Action::Flush { tag, volume } => {
                self.ports.submit_disk_op(volume, Area::Data, DiskToken::data(tag), DiskOp::Flush);
            }
            Action::WriteZeroes { tag, volume, range, may_unmap } => {
                let op = DiskOp::Zero { offset: range.byte_offset(), len: range.bytes(), may_unmap };
                self.ports.submit_disk_op(volume, Area::Data, DiskToken::data(tag), op);
            }
            Action::Inspect { tag, data, inspection } => {
                let result = self.inspect(data, inspection);
                self.events.push_back(Event::Inspected { tag, result });
            }
            Action::Meta { tag, volume, steps } => {
                let job = MetaJob { volume, steps: steps.into(), outstanding: 0, failed: false };
                self.jobs.insert(tag, job);
                let order = self.job_order.entry(volume).or_default();
                order.push_back(tag);
                if order.len() == 1 {
                    self.next_step(tag);
                }
            }
            Action::Listen { local, peer, sockets } => self.ports.listen(local, peer, sockets),
            Action::StopListening => self.ports.stop_listening(),
            Action::Dial { local, peer, sockets } => self.ports.connect(local, peer, sockets),
            Action::Send { socket, volume, packet, data } => {
                let data = data.and_then(|slice| self.chunk(slice));
                let bytes = data.as_ref().map_or(0, |chunk| chunk.len);
                // The buffer is a private copy, so the application cannot change it between computing the
                // digest and sending.
                let digest = match (self.integrity.sent, &data) {
                    (Some(alg), Some(chunk)) if packet.is_protected() => alg.of(chunk.bytes()),
                    _ => Vec::new(),
                };
                let mut head = Vec::with_capacity(64 + digest.len());
                packet.encode(volume, digest.len() + bytes, &self.agreed, &mut head);
                head.extend(digest);
                self.ports.send(socket, head, data);
            }
            Action::Agree { agreed } => {
                self.agreed = agreed;
                for incoming in self.sockets.values_mut() {
                    incoming.agreed = agreed;
                }
            }
            Action::Integrity(integrity) => {
                self.integrity = integrity;
                for incoming in self.sockets.values_mut() {
                    incoming.integrity = integrity.received;
                }
            }
            Action::Close { socket, drain } => {
                self.sockets.remove(&socket);
                self.ports.close(socket, drain);
            }
            Action::Complete { volume, request, outcome } => {
                // The frontend takes ownership of a read's buffer, which avoids a copy.
                let outcome = outcome.map(|slice| slice.and_then(|slice| self.take_chunk(slice)));
                self.ports.complete(volume, request, outcome);
            }
            Action::Gather { payload, len, slices } => {
                let mut buffer = Buffer::new(len as usize);
                let mut filled = 0;
                for chunk in slices.into_iter().filter_map(|slice| self.chunk(slice)) {
                    buffer[filled..filled + chunk.len].copy_from_slice(chunk.bytes());
                    filled += chunk.len;
                }
                buffer[filled..].fill(0);
                self.payloads.insert(payload, Rc::new(buffer));
            }
            Action::Release { payload } => {
                self.payloads.remove(&payload);
            }
            Action::Reply { ticket, outcome } => self.ports.complete_command(ticket, outcome),
            Action::DropDisk { volume } => {
                self.fail_jobs(volume);
                self.ports.drop_disk(volume);
            }
            Action::Resized { volume, sectors } => self.ports.resized(volume, sectors),
            Action::ResyncActivityChanged { minor, activity } => {
                self.ports.resync_state_changed(minor, activity)
            }
            Action::RunHandler(call) => self.ports.run_handler(call),
            Action::Log { level, text } => self.ports.log(level, text),
        }
    }
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    let (words, rest) = bytes.as_chunks::<16>();
    words.iter().all(|word| u128::from_ne_bytes(*word) == 0) && rest.iter().all(|&byte| byte == 0)
}

/// Encodes a meta-data block and returns it with its byte offset on the meta-data device.
fn encode_meta_block(layout: &Layout, block: MetaBlock) -> (u64, Buffer) {
    match block {
        MetaBlock::SuperBlock(superblock) => (layout.md_offset_bytes, Buffer::copy_of(&superblock.encode())),
        MetaBlock::ActivityLog(transaction) => {
            let block = ring_block(transaction.number, layout.al_stripes, layout.al_stripe_size_4k);
            (layout.al_offset_bytes + block * 4096, Buffer::copy_of(&transaction.encode()))
        }
        MetaBlock::BitmapPage { page, bytes } => {
            let offset = u64::from(page) * 4096;
            assert!(offset + 4096 <= layout.bm_bytes, "page {page} is outside the bitmap area");
            (layout.bm_offset_bytes + offset, Buffer::copy_of(&bytes[..]))
        }
    }
}
