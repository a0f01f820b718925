//! Reliable, ordered, exactly-once delivery between two nodes, across TCP reconnects (the kernel's
//! `midcomms`).

use std::collections::VecDeque;

use cluster_format::NodeId;
use cluster_format::dlm::{Body, Packet};

/// Packets are retransmitted after [`MidcommsNode::poll_retransmit`] has found them unacknowledged this many
/// times.
const REPEATED_AFTER: u32 = 20;

/// How many polls a node waits for the peer's FIN after its own was acknowledged.
const ENDED_AFTER: u32 = 50;

/// The sequence numbers and unacknowledged packets for one peer (`struct midcomms_node`). It lives for as
/// long as the two nodes share a lockspace.
#[derive(Clone, Debug)]
pub struct Line {
    me: NodeId,
    /// Packets that were sent but not yet acknowledged, oldest first.
    open: VecDeque<Packet>,
    next: u32,
    expected: u32,
    has_said_end: bool,
    has_heard_end: bool,
    /// The sequence number of the oldest unacknowledged packet, and for how many polls it has been the
    /// oldest.
    awaited: (Option<u32>, u32),
}

impl Line {
    /// Starts a session whose sequence numbers begin at 0 in both directions.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            open: VecDeque::new(),
            next: 0,
            expected: 0,
            has_said_end: false,
            has_heard_end: false,
            awaited: (None, 0),
        }
    }

    /// Starts a session whose sequence numbers begin at `first` in both directions.
    pub fn beginning_with(me: NodeId, first: u32) -> Self {
        Self { next: first, expected: first, ..Self::new(me) }
    }

    /// Gives `body` the next sequence number and keeps a copy for retransmission. Returns the packet to send.
    pub fn send(&mut self, body: Body) -> Packet {
        let packet = Packet { from: self.me, sequence: Some(self.next), body };
        self.next = self.next.wrapping_add(1);
        self.open.push_back(packet.clone());
        packet
    }

    /// Processes a packet from the peer. Returns its body unless it is an ACK or out of sequence, and the ACK
    /// to send back.
    pub fn receive(&mut self, packet: Packet) -> (Option<Body>, Option<Packet>) {
        if let Body::Ack(upto) = packet.body {
            let first = self.open.front().and_then(|packet| packet.sequence).unwrap_or(self.next);
            // Ignore an ACK for more packets than were sent.
            let arrived = upto.wrapping_sub(first) as usize;
            if arrived <= self.open.len() {
                self.open.drain(..arrived);
            }
            return (None, None);
        }
        let Some(sequence) = packet.sequence else { return (Some(packet.body), None) };
        let is_next = sequence == self.expected;
        if is_next {
            self.expected = self.expected.wrapping_add(1);
            self.has_heard_end |= packet.body == Body::Fin;
        }
        let ack = Packet { from: self.me, sequence: None, body: Body::Ack(self.expected) };
        (is_next.then_some(packet.body), Some(ack))
    }

    /// Returns the FIN packet to send, or `None` if FIN was already sent.
    pub fn end(&mut self) -> Option<Packet> {
        let is_first = !std::mem::replace(&mut self.has_said_end, true);
        self.awaited = (Some(self.next), 0);
        is_first.then(|| self.send(Body::Fin))
    }

    /// Records the peer's FIN without checking its sequence number.
    pub fn hear_end(&mut self) {
        self.has_heard_end = true;
    }

    /// Whether the peer has sent FIN, and so waits for this node's FIN.
    pub fn has_heard_end(&self) -> bool {
        self.has_heard_end
    }

    /// Whether this node has sent FIN but the closing handshake is not complete.
    pub fn is_ending(&self) -> bool {
        self.has_said_end && !self.is_over()
    }

    /// Whether both FINs were seen and everything is acknowledged. Further traffic needs a new session.
    pub fn is_over(&self) -> bool {
        self.has_said_end && self.has_heard_end && self.open.is_empty()
    }

    /// Advances the retransmission timer and returns whether to resend the [`unacked`](Self::unacked)
    /// packets. Call it periodically: with one connection for each direction, ACKs can be lost while the
    /// sender's connection stays up.
    pub fn is_forgotten(&mut self) -> bool {
        let oldest = self.open.front().and_then(|packet| packet.sequence);
        if self.awaited.0 != oldest {
            self.awaited = (oldest, 0);
        }
        self.awaited.1 = self.awaited.1.saturating_add(1);
        // A peer that has acknowledged everything but sends no FIN has no session: it never started one, or
        // had already left.
        self.has_heard_end |= self.has_said_end && oldest.is_none() && self.awaited.1 >= ENDED_AFTER;
        oldest.is_some() && self.awaited.1.is_multiple_of(REPEATED_AFTER)
    }

    /// The unacknowledged packets, to retransmit after a reconnect. The peer drops duplicates and answers
    /// each with a cumulative ACK.
    pub fn repeat(&self) -> impl Iterator<Item = &Packet> {
        self.open.iter()
    }
}
