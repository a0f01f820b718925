//! The interface between the driver and the real or simulated I/O.

use std::net::SocketAddr;
use std::rc::Rc;

use block::Buffer;
use drbd_api::admin::Refusal;
use drbd_engine::Instant;
use drbd_engine::event::{CommandId, IoRequestId, Level, RequestError, SocketId, SocketOptions, Tag};
use drbd_engine::handlers::HandlerCall;
use drbd_engine::resync_after::ResyncActivity;
use drbd_format::meta::{DiskSizes, LastKnown};

use super::BitmapPackets;

/// Identifies a submitted disk operation: the engine's tag, and whether it concerns data or meta-data.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct DiskToken(pub u64);

impl DiskToken {
    pub(super) const META: u64 = 1;

    pub(super) fn data(tag: Tag) -> Self {
        Self(tag.0 << 1)
    }

    pub(super) fn meta(tag: Tag) -> Self {
        Self(tag.0 << 1 | Self::META)
    }
}

/// Selects a volume's data device or meta-data device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Area {
    Data,
    /// The meta-data device. With internal meta-data, it is the same device as the data device.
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

    /// Records that a restart must not attach the volume's last disk again.
    fn disk_left_behind(&mut self, volume: u16);
    /// Starts accepting connections from `peer` on `local`.
    fn listen(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions);
    /// Closes the listening socket.
    fn stop_listening(&mut self);
    /// Starts one connection attempt. Success is reported to [`Driver::opened`], failure as an event for the
    /// engine.
    fn connect(&mut self, local: SocketAddr, peer: SocketAddr, sockets: SocketOptions);
    /// Queues an encoded packet and its payload on a socket.
    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>);
    /// Queues the packets of a bitmap on a socket.
    fn send_bitmap(&mut self, socket: SocketId, packets: BitmapPackets) {
        packets.for_each(|packet| self.send(socket, packet, None));
    }
    /// Closes a socket. With `drain`, its queued data is sent first.
    fn close(&mut self, socket: SocketId, drain: bool);
    fn complete(&mut self, volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>);
    /// Reports the new size of a volume's DRBD device.
    fn resized(&mut self, volume: u16, sectors: u64);
    /// Reports the new position of a volume's internal meta-data. The caller does not know the disk's path.
    fn metadata_moved(&mut self, _volume: u16, _minor: u32, _position: LastKnown) {}
    /// Returns the result of an administrative command: warnings, or a refusal.
    fn complete_command(&mut self, ticket: CommandId, outcome: Result<Vec<String>, Refusal>);
    /// Reports a minor's new resync state, which may pause or resume other minors through `resync-after`.
    fn resync_state_changed(&mut self, minor: u32, activity: ResyncActivity);
    /// Starts a handler. Its exit status must be passed to the engine as an event.
    fn run_handler(&mut self, call: HandlerCall);
    /// Writes one of the engine's messages to the log.
    fn log(&mut self, level: Level, text: String);
}
