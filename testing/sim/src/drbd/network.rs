//! The simulated TCP connections: ordered byte streams with delays, fragmented reads and losses.

use std::collections::VecDeque;

use drbd_engine::event::SocketId;
use drbd_node::driver::Chunk;

/// One packet in transit, with the position up to which it has been read.
#[derive(Debug)]
pub struct Segment {
    /// The packet's header and body.
    head: Vec<u8>,
    payload: Option<Chunk>,
    read: usize,
}

impl Segment {
    /// Creates a packet for the simulated network from its encoded header and body, `head`, and its data. The
    /// receiver has read none of it yet.
    pub fn new(head: Vec<u8>, payload: Option<Chunk>) -> Self {
        Self { head, payload, read: 0 }
    }

    /// Returns the packet's next unread bytes: the rest of its header and body or, after those, the rest of
    /// its payload. Empty once the whole packet is read.
    pub fn rest(&self) -> &[u8] {
        match (self.head.get(self.read..), &self.payload) {
            (Some(rest), None) => rest,
            (Some(rest), _) if !rest.is_empty() => rest,
            (_, Some(payload)) => &payload.bytes()[self.read - self.head.len()..],
            (None, None) => &[],
        }
    }

    /// Records that the receiver has read `bytes` more bytes of this simulated packet.
    pub fn consume(&mut self, bytes: usize) {
        self.read += bytes;
    }
}

/// A packet or a close notification in transit to one end of a simulated connection.
#[derive(Debug)]
pub enum Item {
    /// The bytes of one packet in transit.
    Bytes(Segment),
    /// Notifies the receiver that the other end has closed or reset the simulated connection.
    End,
}

/// One endpoint of a simulated connection.
#[derive(Debug)]
pub struct End {
    /// The index of the node that owns the endpoint.
    pub node: usize,
    /// The ID by which the simulated DRBD node at this end of the connection refers to its socket.
    pub socket: SocketId,
    /// Whether the simulated node at this end of the connection has closed its socket or has stopped.
    pub closed: bool,
    /// The packets and close notifications in transit to this end of the simulated connection.
    pub wire: VecDeque<Item>,
    /// The arrival time of the last item sent to this endpoint. Later items arrive no earlier.
    pub last_arrival: u64,
    /// The packets that have arrived at this end of the simulated connection and are not completely read.
    pub inbox: VecDeque<Segment>,
    /// The other end has closed the simulated connection, so the stream ends after the packets that have
    /// already arrived.
    pub ended: bool,
    /// The number of deliveries to this end of the connection that are overdue because a simulated network
    /// partition holds them back.
    pub held: u32,
    /// Whether the simulated network silently drops everything that is sent to this end of the connection.
    pub mute: bool,
}

impl End {
    /// Creates one end of a simulated TCP connection, owned by the node with index `node`. It is open and has
    /// nothing in transit.
    pub fn new(node: usize, socket: SocketId) -> Self {
        Self {
            node,
            socket,
            closed: false,
            wire: VecDeque::new(),
            last_arrival: 0,
            inbox: VecDeque::new(),
            ended: false,
            held: 0,
            mute: false,
        }
    }
}

/// The two endpoints of a connection: the initiator's, then the acceptor's.
pub type Connection = [End; 2];
