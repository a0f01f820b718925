//! The behaviour of the simulated network: connecting, sending, receiving, and faults.

use block::Buffer;
use drbd_engine::event::{Event as EngineEvent, SocketId};
use drbd_format::wire::{Command, Header};
use drbd_node::driver::Chunk;

use crate::drbd::network::{End, Item, Segment};
use crate::drbd::world::{Event, World};
use crate::world::{MS, S};

/// How long a simulated connection attempt to an unreachable host takes to fail, in nanoseconds.
const DIAL_TIMEOUT: u64 = 3 * S;

impl World {
    fn latency(&mut self) -> u64 {
        self.plan.latency(&mut self.net_rng)
    }

    fn new_socket(&mut self, node: usize, connection: usize, side: usize) -> SocketId {
        let n = &mut self.nodes[node];
        let socket = SocketId(n.next_socket);
        n.next_socket += 1;
        n.sockets.insert(socket, (connection, side));
        socket
    }

    pub(crate) fn dials(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        let event = if self.cut[node] {
            (DIAL_TIMEOUT, Event::DialFails { from: node, incarnation })
        } else {
            (self.latency(), Event::DialArrives { from: node, incarnation })
        };
        self.after(event.0, event.1);
    }

    pub(crate) fn dial_arrives(&mut self, from: usize, incarnation: u64) {
        let to = 1 - from;
        // A server whose worker is being replaced refuses the connection at once.
        if self.is_cut() || !(self.nodes[to].is_up() || self.is_spared) {
            return self.after(DIAL_TIMEOUT, Event::DialFails { from, incarnation });
        }
        let delay = self.latency();
        if !self.nodes[to].listening {
            return self.after(delay, Event::DialFails { from, incarnation });
        }
        let connection = self.connections.len();
        self.after(delay, Event::DialDone { from, incarnation, connection });
        // The initiator gets its socket ID when it learns of the connection.
        if self.lost_accepts > 0 {
            self.lost_accepts -= 1;
            self.note(|| format!("node {to}: does not learn that it was dialled"));
            let silent_end = End { mute: true, ..End::new(to, SocketId(0)) };
            return self.connections.push([End::new(from, SocketId(0)), silent_end]);
        }
        let accepted = self.new_socket(to, connection, 1);
        self.connections.push([End::new(from, SocketId(0)), End::new(to, accepted)]);
        self.note(|| format!("node {to}: accepts socket {}", accepted.0));
        self.drive(to, |driver| driver.opened(accepted, false));
    }

    pub(crate) fn dial_done(&mut self, from: usize, incarnation: u64, connection: usize) {
        let gone = !self.nodes[from].is_up() || self.nodes[from].incarnation != incarnation;
        if gone || self.is_cut() || self.connections[connection][0].ended {
            self.connections[connection][0].closed = true;
            self.put(connection, 1, Item::End);
            if !gone {
                self.after(DIAL_TIMEOUT, Event::DialFails { from, incarnation });
            }
            return;
        }
        let socket = self.new_socket(from, connection, 0);
        self.connections[connection][0].socket = socket;
        self.note(|| format!("node {from}: dialled socket {}", socket.0));
        self.drive(from, |driver| driver.opened(socket, true));
    }

    pub(crate) fn dial_fails(&mut self, from: usize, incarnation: u64) {
        if self.nodes[from].incarnation == incarnation {
            self.drive(from, |driver| driver.handle(EngineEvent::DialFailed));
        }
    }

    /// Schedules `item` for delivery to one end of a simulated connection.
    fn put(&mut self, connection: usize, side: usize, item: Item) {
        let arrival = self.now.get() + self.latency() + self.lag[connection % 2];
        let end = &mut self.connections[connection][side];
        let arrival = arrival.max(end.last_arrival);
        end.last_arrival = arrival;
        end.wire.push_back(item);
        self.at(arrival, Event::Arrives { connection, side });
    }

    pub(crate) fn sends(&mut self, node: usize, socket: SocketId, head: Vec<u8>, data: Option<Chunk>) {
        let Some(&(connection, side)) = self.nodes[node].sockets.get(&socket) else { return };
        let mut head = head;
        let mut data = data;
        if self.plan.altered_per_10000 != 0 {
            self.alter(node, &mut head, &mut data);
        }
        self.put(connection, 1 - side, Item::Bytes(Segment::new(head, data)));
    }

    /// Simulates corruption on the network: occasionally flips a bit in the data or digest of a DRBD packet
    /// that `node` sends with an integrity digest.
    fn alter(&mut self, node: usize, head: &mut [u8], data: &mut Option<Chunk>) {
        let is_protected = Header::decode(head).is_ok_and(|header| {
            let commands = [Command::Data, Command::DataReply, Command::RsDataReply];
            header.is_some_and(|(header, _)| commands.contains(&header.command))
        });
        if !is_protected || self.net_rng.below(10_000) >= self.plan.altered_per_10000 {
            return;
        }
        self.note(|| format!("a byte of what node {node} sends changes on its way"));
        self.altered += 1;
        let flip = 1 << self.net_rng.below(8);
        match data {
            Some(chunk) if self.net_rng.chance(90) => {
                let mut bytes = Buffer::copy_of(chunk.bytes());
                let at = self.net_rng.below(bytes.len() as u64) as usize;
                bytes[at] ^= flip;
                *data = Some(Chunk::whole(bytes));
            }
            // The digest is at the end of the head.
            _ => {
                if let Some(last) = head.last_mut() {
                    *last ^= flip;
                }
            }
        }
    }

    pub(crate) fn closes(&mut self, node: usize, socket: SocketId, drain: bool) {
        let Some((connection, side)) = self.nodes[node].sockets.remove(&socket) else { return };
        self.connections[connection][side].closed = true;
        if !drain && self.net_rng.chance(50) {
            // A reset discards the data in transit.
            self.connections[connection][1 - side].wire.clear();
        }
        self.put(connection, 1 - side, Item::End);
    }

    /// Delivers the next item in transit to one end of a connection.
    pub(crate) fn arrives(&mut self, connection: usize, side: usize) {
        let other = self.connections[connection][1 - side].node;
        let end = &mut self.connections[connection][side];
        if self.cut[other] {
            end.held += 1;
            return;
        }
        let Some(item) = end.wire.pop_front() else { return };
        if end.mute {
            return;
        }
        let node = end.node;
        if end.closed {
            // The socket is closed. The sender gets a reset if both nodes are running.
            if matches!(item, Item::Bytes(_)) && self.nodes[node].is_up() && self.nodes[other].is_up() {
                self.put(connection, 1 - side, Item::End);
            }
            return;
        }
        match item {
            Item::Bytes(segment) => end.inbox.push_back(segment),
            Item::End => end.ended = true,
        }
        self.drive(node, |_| {});
    }

    /// Feeds the bytes that have arrived to the node's driver in random fragments, for as long as it accepts
    /// them.
    pub(crate) fn read_sockets(&mut self, node: usize) {
        let mut progress = true;
        while progress {
            progress = false;
            let mut last = None;
            while let Some((socket, (connection, side))) = self.nodes[node].socket_after(last) {
                progress |= self.read_socket(node, socket, connection, side);
                last = Some(socket);
            }
        }
    }

    fn read_socket(&mut self, node: usize, socket: SocketId, connection: usize, side: usize) -> bool {
        let end = &mut self.connections[connection][side];
        let Some(driver) = &mut self.nodes[node].driver else { return false };
        // The initiator's endpoint has socket ID 0 until the initiator learns of the connection.
        if end.closed || end.socket != socket {
            return false;
        }
        let Some(segment) = end.inbox.front_mut() else {
            if !end.ended {
                return false;
            }
            end.closed = true;
            self.nodes[node].sockets.remove(&socket);
            if let Some(driver) = &mut self.nodes[node].driver {
                driver.socket_closed(socket);
            }
            self.put(connection, 1 - side, Item::End);
            self.execute(node);
            return true;
        };
        let Self { net_rng, .. } = self;
        let received = driver.receive(socket, |_, space| {
            let rest = segment.rest();
            let mut len = rest.len().min(space.len());
            if net_rng.chance(20) {
                len = net_rng.within(1, len as u64 + 1) as usize;
            }
            space[..len].copy_from_slice(&rest[..len]);
            Ok(len)
        });
        let Ok(Some((len, _))) = received else { return false };
        segment.consume(len);
        if segment.rest().is_empty() {
            end.inbox.pop_front();
        }
        self.execute(node);
        true
    }

    /// Whether the traffic in at least one direction is blocked.
    pub fn is_cut(&self) -> bool {
        self.cut.contains(&true)
    }

    /// Holds back everything that the selected nodes send, until `heal_network`.
    pub fn cut_network(&mut self, cut: [bool; 2]) {
        self.note(|| format!("the network is cut: {cut:?}"));
        self.cut = cut;
    }

    /// Removes all network faults, and delivers the traffic that was held back.
    pub fn heal_network(&mut self) {
        self.lag = [0; 2];
        self.lost_accepts = 0;
        if !self.is_cut() {
            return;
        }
        self.note(|| "the network is whole".into());
        self.cut = [false; 2];
        for connection in 0..self.connections.len() {
            for side in 0..2 {
                let held = std::mem::take(&mut self.connections[connection][side].held);
                for _ in 0..held {
                    self.after(MS, Event::Arrives { connection, side });
                }
            }
        }
    }

    /// Breaks open connections so that only `node` notices. The other node's traffic is dropped silently.
    pub fn break_connections_for(&mut self, node: usize) {
        self.note(|| format!("node {node}: connections are reset, and the other does not hear of it"));
        let both = self.net_rng.chance(50);
        for connection in 0..self.connections.len() {
            let open = self.connections[connection].iter().all(|end| !end.closed && !end.mute);
            if !open || !(both || self.net_rng.chance(50)) {
                continue;
            }
            for end in &mut self.connections[connection] {
                end.wire.clear();
                end.mute = true;
                end.ended |= end.node == node;
            }
        }
        self.drive(node, |_| {});
    }

    /// Resets some of the open connections, visibly to both nodes.
    pub fn reset_connections(&mut self) {
        self.note(|| "connections are reset".into());
        for connection in 0..self.connections.len() {
            let open = self.connections[connection].iter().all(|end| !end.closed);
            if open && self.net_rng.chance(70) {
                for side in 0..2 {
                    self.connections[connection][side].wire.clear();
                    self.put(connection, side, Item::End);
                }
            }
        }
    }

    /// Closes the sockets of a daemon that has stopped. The peer is notified unless `silently` is set, as
    /// after a power cut.
    pub(crate) fn drop_sockets(&mut self, node: usize, silently: bool) {
        for (_, (connection, side)) in std::mem::take(&mut self.nodes[node].sockets) {
            self.connections[connection][side].closed = true;
            if !silently {
                self.put(connection, 1 - side, Item::End);
            }
        }
    }
}
