//! [`SendQueues`]: tracks the sockets that the peer does not read.

use std::time::Duration;

use crate::connection::sockets::Sockets;
use crate::event::SocketId;
use crate::time::Instant;

/// The maximum number of `P_PING_ACK`s to queue on a blocked meta socket.
const UNREAD_PING_ACKS_MAX: u32 = 1000;

/// The assumed memory overhead of a queued packet, on top of its data.
const WAITING_PACKET_BYTES: u64 = 256;

/// A socket whose send queue is blocked.
#[derive(Clone, Copy, Debug)]
struct Stall {
    socket: SocketId,
    /// The start of the current wait for a blocked socket: when the socket last accepted data, or when DRBD's
    /// net option `timeout` last expired for it.
    since: Instant,
    /// How many times DRBD's net option `timeout` has expired while the blocked socket accepted no data.
    periods: u32,
}

/// The blocked send queues, and the replies that have piled up in them.
///
/// Invariant: a peer that sends requests without reading the replies can make this node hold only a bounded
/// amount of memory.
#[derive(Debug, Default)]
pub struct SendQueues {
    stalls: Vec<Stall>,
    /// The bytes of replies queued since the data socket became blocked.
    unsent_reply_bytes: u64,
    /// The number of `P_PING_ACK`s queued since the meta socket became blocked.
    unread_ping_acks: u32,
}

impl SendQueues {
    /// Records that a socket's queue is blocked, which restarts its timeout, or that it is empty.
    pub fn update(&mut self, sockets: &Sockets, socket: SocketId, is_blocked: bool, now: Instant) {
        self.stalls.retain(|stall| stall.socket != socket);
        if !is_blocked && sockets.is_data(socket) {
            self.unsent_reply_bytes = 0;
        }
        if is_blocked && sockets.has_role(socket) {
            self.stalls.push(Stall { socket, since: now, periods: 0 });
        }
    }

    pub fn is_blocked(&self, socket: Option<SocketId>) -> bool {
        self.stalls.iter().any(|stall| Some(stall.socket) == socket)
    }

    /// Accounts for a reply with `bytes` of data on the data socket.
    pub fn account_reply(&mut self, sockets: &Sockets, bytes: u64) {
        if self.is_blocked(sockets.data()) {
            self.unsent_reply_bytes += bytes + WAITING_PACKET_BYTES;
        }
    }

    /// Accounts for a `P_PING_ACK`. Returns false if the peer has left too many unread.
    pub fn account_ping_ack(&mut self, sockets: &Sockets) -> bool {
        self.unread_ping_acks = if self.is_blocked(sockets.meta()) { self.unread_ping_acks + 1 } else { 0 };
        self.unread_ping_acks <= UNREAD_PING_ACKS_MAX
    }

    /// Whether the peer reads its acknowledgements, and has left less than `bytes_max` of replies unread.
    pub fn peer_reads_replies(&self, sockets: &Sockets, bytes_max: u64) -> bool {
        let is_behind = self.is_blocked(sockets.data()) && self.unsent_reply_bytes >= bytes_max;
        !is_behind && !self.is_blocked(sockets.meta())
    }

    /// Starts a new period for each queue that has been blocked for `timeout`. Returns the last such socket,
    /// with the number of its expired periods.
    pub fn expire(&mut self, now: Instant, timeout: Duration) -> Option<(SocketId, u32)> {
        let mut expired: Option<(SocketId, u32)> = None;
        for stall in self.stalls.iter_mut().filter(|stall| now.since(stall.since) >= timeout) {
            stall.since = now;
            stall.periods += 1;
            expired = Some((stall.socket, stall.periods));
        }
        expired
    }

    pub fn deadline(&self, timeout: Duration) -> Option<Instant> {
        self.stalls.iter().map(|stall| stall.since + timeout).min()
    }
}
