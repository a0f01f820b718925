//! What two nodes say to each other arrives, once and in order, also when their connection breaks (the kernel's `midcomms`).

use std::collections::VecDeque;

use cluster_format::NodeId;
use cluster_format::dlm::{Body, Packet};

/// What is not acknowledged is said again when [`Line::is_forgotten`] has found it so often.
const REPEATED_AFTER: u32 = 20;

/// Nobody waits longer for the other one's end.
const ENDED_AFTER: u32 = 50;

/// One node's end, for as long as both are members.
#[derive(Clone, Debug)]
pub struct Line {
    me: NodeId,
    /// Sent, and not acknowledged yet.
    open: VecDeque<Packet>,
    next: u32,
    expected: u32,
    has_said_end: bool,
    has_heard_end: bool,
    /// The oldest packet without an acknowledgement, and how often it was found so.
    awaited: (Option<u32>, u32),
}

impl Line {
    /// Nothing has been said yet.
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

    /// The same, and this is the number of the first packet of either end.
    pub fn beginning_with(me: NodeId, first: u32) -> Self {
        Self { next: first, expected: first, ..Self::new(me) }
    }

    /// What to send for this.
    pub fn send(&mut self, body: Body) -> Packet {
        let packet = Packet { from: self.me, sequence: Some(self.next), body };
        self.next = self.next.wrapping_add(1);
        self.open.push_back(packet.clone());
        packet
    }

    /// What a packet says that is new, and what is to be sent back for it.
    pub fn receive(&mut self, packet: Packet) -> (Option<Body>, Option<Packet>) {
        if let Body::Ack(upto) = packet.body {
            let first = self.open.front().and_then(|packet| packet.sequence).unwrap_or(self.next);
            // More than was sent nobody can have.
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

    /// Nothing more will be said; none if that has been said before.
    pub fn end(&mut self) -> Option<Packet> {
        let is_first = !std::mem::replace(&mut self.has_said_end, true);
        self.awaited = (Some(self.next), 0);
        is_first.then(|| self.send(Body::Fin))
    }

    /// The other one says nothing more, whatever he had said before.
    pub fn hear_end(&mut self) {
        self.has_heard_end = true;
    }

    /// The other one says nothing more, and waits until he hears the same.
    pub fn has_heard_end(&self) -> bool {
        self.has_heard_end
    }

    /// This one says nothing more, and the other one has not said that yet, or does not know it.
    pub fn is_ending(&self) -> bool {
        self.has_said_end && !self.is_over()
    }

    /// Both know that there is nothing more. Whatever they say to each other next is on a new line.
    pub fn is_over(&self) -> bool {
        self.has_said_end && self.has_heard_end && self.open.is_empty()
    }

    /// Whether it is time to [`repeat`](Self::repeat) what was said, to be asked every now and then: the two may have a connection for each
    /// direction, and acknowledgements that were on the way are lost with the other one.
    pub fn is_forgotten(&mut self) -> bool {
        let oldest = self.open.front().and_then(|packet| packet.sequence);
        if self.awaited.0 != oldest {
            self.awaited = (oldest, 0);
        }
        self.awaited.1 = self.awaited.1.saturating_add(1);
        // Whoever has heard everything and says nothing had never begun, or has left already: what was said crossed with that.
        self.has_heard_end |= self.has_said_end && oldest.is_none() && self.awaited.1 >= ENDED_AFTER;
        oldest.is_some() && self.awaited.1.is_multiple_of(REPEATED_AFTER)
    }

    /// What to send first on a new connection. Whoever hears something again acknowledges all that he has heard.
    pub fn repeat(&self) -> impl Iterator<Item = &Packet> {
        self.open.iter()
    }
}
