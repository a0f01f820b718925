//! Reliable, ordered, exactly-once delivery between two nodes, across TCP reconnects (the kernel's
//! `midcomms`).

use std::collections::VecDeque;

use cluster_format::NodeId;
use cluster_format::dlm::{Body, Packet};
use serde::{Deserialize, Serialize};

/// The number of retransmission timer ticks for which a packet may stay unacknowledged before it is sent
/// again.
const RETRANSMIT_AFTER_POLLS: u32 = 20;

/// How many ticks of the retransmission timer a node waits for the peer's FIN after its own FIN was
/// acknowledged.
const FIN_TIMEOUT_POLLS: u32 = 50;

/// The sequence numbers and unacknowledged packets for one peer (`struct midcomms_node`). It lives for as
/// long as the two nodes share a lockspace.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct MidcommsNode {
    me: NodeId,
    /// Packets that were sent but not yet acknowledged, oldest first.
    send_queue: VecDeque<Packet>,
    next_send: u32,
    next_receive: u32,
    fin_sent: bool,
    fin_received: bool,
    /// The sequence number of the oldest unacknowledged packet, and for how many ticks of the retransmission
    /// timer it has been the oldest.
    oldest_unacked: (Option<u32>, u32),
}

impl MidcommsNode {
    /// Starts a DLM session with a peer. Sequence numbers begin at 0 in both directions.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            send_queue: VecDeque::new(),
            next_send: 0,
            next_receive: 0,
            fin_sent: false,
            fin_received: false,
            oldest_unacked: (None, 0),
        }
    }

    /// Starts a DLM session with a peer. Sequence numbers begin at `first` in both directions.
    pub fn with_initial_sequence(me: NodeId, first: u32) -> Self {
        Self { next_send: first, next_receive: first, ..Self::new(me) }
    }

    /// Gives `body` the next sequence number and keeps a copy for retransmission. Returns the packet to send.
    pub fn send(&mut self, body: Body) -> Packet {
        let packet = Packet { from: self.me, sequence: Some(self.next_send), body };
        self.next_send = self.next_send.wrapping_add(1);
        self.send_queue.push_back(packet.clone());
        packet
    }

    /// Processes a packet from the peer. Returns its body unless it is an ACK or out of sequence, and the ACK
    /// to send back.
    pub fn receive(&mut self, packet: Packet) -> (Option<Body>, Option<Packet>) {
        if let Body::Ack(upto) = packet.body {
            let first = self.send_queue.front().and_then(|packet| packet.sequence).unwrap_or(self.next_send);
            // Ignore an ACK for more packets than were sent.
            let acked = upto.wrapping_sub(first) as usize;
            if acked <= self.send_queue.len() {
                self.send_queue.drain(..acked);
            }
            return (None, None);
        }
        let Some(sequence) = packet.sequence else { return (Some(packet.body), None) };
        let is_next = sequence == self.next_receive;
        if is_next {
            self.next_receive = self.next_receive.wrapping_add(1);
            self.fin_received |= packet.body == Body::Fin;
        }
        let ack = Packet { from: self.me, sequence: None, body: Body::Ack(self.next_receive) };
        (is_next.then_some(packet.body), Some(ack))
    }

    /// An ACK that tells the peer nothing new, even if it has restarted since.
    pub fn idle_ack(&self) -> Packet {
        let upto = if self.next_receive > u32::MAX / 2 { self.next_receive } else { 0 };
        Packet { from: self.me, sequence: None, body: Body::Ack(upto) }
    }

    /// Returns the FIN packet to send, or `None` if FIN was already sent.
    pub fn send_fin(&mut self) -> Option<Packet> {
        let is_first = !std::mem::replace(&mut self.fin_sent, true);
        self.oldest_unacked = (Some(self.next_send), 0);
        is_first.then(|| self.send(Body::Fin))
    }

    /// Records the peer's FIN without checking its sequence number.
    pub fn receive_fin(&mut self) {
        self.fin_received = true;
    }

    /// Whether the peer has sent FIN, and so waits for this node's FIN.
    pub fn fin_received(&self) -> bool {
        self.fin_received
    }

    /// Whether this node has sent FIN but the closing handshake is not complete.
    pub fn is_closing(&self) -> bool {
        self.fin_sent && !self.is_closed()
    }

    /// Whether both FINs were seen and everything is acknowledged. Further traffic needs a new session.
    pub fn is_closed(&self) -> bool {
        self.fin_sent && self.fin_received && self.send_queue.is_empty()
    }

    /// Advances the retransmission timer and returns whether to resend the [`unacked`](Self::unacked)
    /// packets. Call it periodically: with one connection for each direction, ACKs can be lost while the
    /// sender's connection stays up.
    pub fn poll_retransmit(&mut self) -> bool {
        let oldest = self.send_queue.front().and_then(|packet| packet.sequence);
        if self.oldest_unacked.0 != oldest {
            self.oldest_unacked = (oldest, 0);
        }
        self.oldest_unacked.1 = self.oldest_unacked.1.saturating_add(1);
        // A peer that has acknowledged everything but sends no FIN has no session: it never started one, or
        // had already left.
        self.fin_received |= self.fin_sent && oldest.is_none() && self.oldest_unacked.1 >= FIN_TIMEOUT_POLLS;
        oldest.is_some() && self.oldest_unacked.1.is_multiple_of(RETRANSMIT_AFTER_POLLS)
    }

    /// The unacknowledged packets, to retransmit after a reconnect. The peer drops duplicates and answers
    /// each with a cumulative ACK.
    pub fn unacked(&self) -> impl Iterator<Item = &Packet> {
        self.send_queue.iter()
    }
}
