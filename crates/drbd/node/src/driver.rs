//! Executes the engine's actions through the [`Ports`] trait, so that the daemon and the simulator run the
//! same code.

mod bitmap_packets;
mod meta_jobs;
mod payloads;
mod ports;

use std::collections::{HashMap, VecDeque};
use std::io;

use block::Buffer;
use drbd_engine::Resource;
use drbd_engine::event::{
    Action, Event, Inspection, InspectionResult, Integrity, IoFault, PacketData, Payload, Slice, SocketId,
    Tag,
};
use drbd_format::meta::{LastKnown, Layout};
use drbd_format::wire::{Agreed, Packet};
use rustc_hash::FxHashMap;

use crate::packet_decoder::{PacketDecoder, ReceivedPacket};
pub use bitmap_packets::BitmapPackets;
use meta_jobs::MetaJob;
use payloads::Payloads;
pub use ports::{Area, Chunk, DiskOp, DiskToken, Ports};

/// Drives one resource's engine: passes events in and executes the resulting actions through `P`.
///
/// The driver owns all payload buffers, which the engine knows only by handle, and encodes and decodes
/// packets. A volume's meta-data jobs run one at a time, in order; a failed job also fails those queued
/// behind it.
#[derive(Debug)]
pub struct Driver<P> {
    /// The state machine that makes all DRBD decisions for this resource. The driver only executes its
    /// actions.
    pub engine: Resource,
    /// The clock, disks, network and frontends that the driver acts on: real ones in the daemon, simulated
    /// ones in the simulator.
    pub ports: P,
    layouts: HashMap<u16, Layout>,
    payloads: Payloads,
    jobs: HashMap<Tag, MetaJob>,
    /// Each volume's meta-data jobs, the running one first. They are serialized because two jobs may write
    /// the same block.
    job_order: HashMap<u16, VecDeque<Tag>>,
    sockets: FxHashMap<SocketId, PacketDecoder>,
    /// A read request from the peer that had already been received when the engine became busy. Its socket is
    /// not read again until the engine accepts the request.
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
            payloads: Payloads::default(),
            jobs: HashMap::new(),
            job_order: HashMap::new(),
            sockets: FxHashMap::default(),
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
        self.payloads.store(buffer)
    }

    /// Returns the number of data buffers that are stored for the DRBD state machine and that it has not
    /// released yet.
    pub fn payload_count(&self) -> usize {
        self.payloads.count()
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

    /// Once the engine accepts data again, passes it the packet that was held back while it was busy, and the
    /// packets buffered behind that one.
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
            PacketData { payload: self.store_payload(buffer), len }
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
                self.payloads.insert(Payload(tag.0), buffer);
            }
        });
        self.handle(Event::IoDone { tag, outcome });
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

    /// Computes or compares a digest of `data`, or tests it for zeroes. The DRBD state machine delegates this
    /// because it never sees data. It runs on the calling thread; the limit on requests in flight bounds the
    /// work.
    fn inspect(&mut self, data: Option<Slice>, question: Inspection) -> InspectionResult {
        let chunk = data.map(|slice| self.payloads.chunk(slice));
        match question {
            Inspection::Digest(alg) => {
                let digest = chunk.map_or_else(|| vec![0; alg.bytes()], |chunk| alg.of(chunk.bytes()));
                InspectionResult::Digest(self.store_payload(Buffer::copy_of(&digest)), digest.len() as u32)
            }
            Inspection::HasDigest(alg, expected) => {
                let expected = self.payloads.buffer(expected);
                InspectionResult::Is(chunk.is_some_and(|chunk| alg.of(chunk.bytes()) == expected[..]))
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
                let data = self.payloads.chunk(data);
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
            Action::Meta { tag, volume, steps } => self.queue_job(tag, volume, steps),
            Action::Listen { local, peer, sockets } => self.ports.listen(local, peer, sockets),
            Action::StopListening => self.ports.stop_listening(),
            Action::Dial { local, peer, sockets } => self.ports.connect(local, peer, sockets),
            Action::Send { socket, volume, packet, data } => {
                let data = data.map(|slice| self.payloads.chunk(slice));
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
            Action::SendBitmap { socket, volume, bitmap, use_rle } => {
                self.ports.send_bitmap(socket, BitmapPackets::new(volume, bitmap, self.agreed, use_rle));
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
                let outcome = outcome.map(|slice| slice.map(|slice| self.payloads.take_read(slice)));
                self.ports.complete(volume, request, outcome);
            }
            Action::Gather { payload, len, slices } => self.payloads.gather(payload, len, &slices),
            Action::Zeroes { payload, len } => {
                let mut buffer = Buffer::new(len as usize);
                buffer.fill(0);
                self.payloads.insert(payload, buffer);
            }
            Action::Release { payload } => self.payloads.release(payload),
            Action::Reply { ticket, outcome } => self.ports.complete_command(ticket, outcome),
            Action::DiskLeftBehind { volume } => self.ports.disk_left_behind(volume),
            Action::DropDisk { volume } => {
                self.fail_jobs(volume);
                self.ports.drop_disk(volume);
            }
            Action::Resized { volume, sectors } => self.ports.resized(volume, sectors),
            Action::MetadataMoved { volume, minor, disk_bytes, device_uuid } => self.ports.metadata_moved(
                volume,
                minor,
                LastKnown { bytes: disk_bytes, path: None, device_uuid },
            ),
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
