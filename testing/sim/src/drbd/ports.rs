//! The driver's I/O interface in the simulation. Each call is queued as an effect, which the world executes
//! afterwards.

use std::cell::Cell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;

use drbd_api::admin::Refusal;
use drbd_engine::Instant;
use drbd_engine::event::{CommandId, IoRequestId, Level, RequestError, SocketId, SocketOptions};
use drbd_engine::handlers::HandlerCall;
use drbd_engine::resync_after::ResyncActivity;
use drbd_format::meta::DiskSizes;
use drbd_node::driver::{Area, Chunk, DiskOp, DiskToken, Ports};

use crate::clock::Clock;

/// An I/O operation that a simulated DRBD node has requested, and that the simulation performs later.
#[derive(Debug)]
pub enum Effect {
    /// Submit an operation to the disk.
    Disk(Area, DiskToken, DiskOp),
    /// Close the detached disk.
    DropDisk,
    /// Start or stop accepting connections.
    Listen(bool),
    /// Try to connect to the peer.
    Dial,
    /// Send a packet's head and payload on a socket.
    Send(SocketId, Vec<u8>, Option<Chunk>),
    /// Close a simulated socket. If the flag is true, its queued data is sent first.
    Close(SocketId, bool),
    /// Report the result of a read, write or flush to the simulated application.
    Complete(IoRequestId, Result<Option<Chunk>, RequestError>),
    /// Tell the simulation the DRBD device's new size, in sectors.
    Resized(u64),
    /// Reply to an administrative command.
    Reply(CommandId, Result<Vec<String>, Refusal>),
    /// Run a handler program.
    RunHandler(HandlerCall),
    /// Emit a log message.
    Log(Level, String),
}

/// The simulated I/O interface of one node's driver.
#[derive(Debug)]
pub struct SimPorts {
    /// The size of the simulated DRBD node's backing disk.
    pub disk_bytes: Rc<Cell<u64>>,
    pub clock: Clock,
    /// The operations that the node's driver has requested and the simulation has not performed yet, in
    /// order.
    pub effects: VecDeque<Effect>,
}

impl Ports for SimPorts {
    fn now(&self) -> Instant {
        self.clock.now()
    }
    fn submit_disk_op(&mut self, _volume: u16, area: Area, token: DiskToken, op: DiskOp) {
        self.effects.push_back(Effect::Disk(area, token, op));
    }
    fn disk_sizes(&mut self, _volume: u16) -> Option<DiskSizes> {
        Some(DiskSizes::of_one(self.disk_bytes.get()))
    }
    fn disk_left_behind(&mut self, _volume: u16) {}

    fn drop_disk(&mut self, _volume: u16) {
        self.effects.push_back(Effect::DropDisk);
    }
    fn listen(&mut self, _local: SocketAddr, _peer: SocketAddr, _sockets: SocketOptions) {
        self.effects.push_back(Effect::Listen(true));
    }
    fn stop_listening(&mut self) {
        self.effects.push_back(Effect::Listen(false));
    }
    fn connect(&mut self, _local: SocketAddr, _peer: SocketAddr, _sockets: SocketOptions) {
        self.effects.push_back(Effect::Dial);
    }
    fn send(&mut self, socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        self.effects.push_back(Effect::Send(socket, head, data));
    }
    fn close(&mut self, socket: SocketId, drain: bool) {
        self.effects.push_back(Effect::Close(socket, drain));
    }
    fn complete(&mut self, _volume: u16, request: IoRequestId, outcome: Result<Option<Chunk>, RequestError>) {
        self.effects.push_back(Effect::Complete(request, outcome));
    }
    fn resized(&mut self, _volume: u16, sectors: u64) {
        self.effects.push_back(Effect::Resized(sectors));
    }
    fn complete_command(&mut self, ticket: CommandId, outcome: Result<Vec<String>, Refusal>) {
        self.effects.push_back(Effect::Reply(ticket, outcome));
    }
    fn resync_state_changed(&mut self, _minor: u32, _standing: ResyncActivity) {
        // A simulated node has only one device, so there are no `resync-after` dependencies.
    }
    fn run_handler(&mut self, call: HandlerCall) {
        self.effects.push_back(Effect::RunHandler(call));
    }
    fn log(&mut self, level: Level, text: String) {
        self.effects.push_back(Effect::Log(level, text));
    }
}
