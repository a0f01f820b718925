//! The network between the machines: who listens where, and what gets through.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use threads::simulation::{Signal, now_ns};

use super::connection::{Connection, End};
use super::layout::locate;
use super::network::Network;
use crate::rng::Rng;
use crate::shared::Shared;
use crate::world::US;

/// The kernel drops datagrams that a stalled process does not read.
const DATAGRAMS_MAX: usize = 100;

const LOOPBACK_NS: (u64, u64) = (10 * US, 30 * US);

/// A firewall's rule that drops the packets of TCP connections to a port.
#[derive(Clone, Copy, Debug)]
pub struct Filter {
    pub at: usize,
    pub port: u16,
    pub drops_incoming: bool,
    pub drops_outgoing: bool,
    pub drops_local: bool,
}

/// The datagrams for one socket in the order of their arrival times, each with its sender.
pub type Mailbox = Shared<VecDeque<(u64, Vec<u8>, SocketAddr)>>;

/// The connections that a listener has yet to accept, or `None` once it has stopped.
pub struct Backlog {
    pub waiting: Shared<Option<VecDeque<End>>>,
    pub changed: Signal,
}

pub struct Wires {
    pub network: Network,
    pub filters: Vec<Filter>,
    buffer_bytes: usize,
    /// With the signal of the process that reads it.
    mailboxes: BTreeMap<SocketAddr, (Weak<Mailbox>, Arc<Signal>)>,
    listeners: BTreeMap<SocketAddr, Weak<Backlog>>,
    connections: Vec<Weak<Connection>>,
    rng: Rng,
}

fn machine(address: SocketAddr) -> usize {
    locate(address.ip()).0
}

impl Wires {
    pub fn new(latency: (u64, u64), mut rng: Rng) -> Self {
        Self {
            network: Network::new(latency),
            filters: Vec::new(),
            buffer_bytes: rng.pick(&[16 << 10, 1 << 20]),
            mailboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: Vec::new(),
            rng,
        }
    }

    /// `None` if the address is in use.
    pub fn bind(&mut self, address: SocketAddr, arrived: &Arc<Signal>) -> Option<Arc<Mailbox>> {
        let is_free = self.mailboxes.get(&address).is_none_or(|(mailbox, _)| mailbox.strong_count() == 0);
        let mailbox = is_free.then(Arc::default)?;
        self.mailboxes.insert(address, (Arc::downgrade(&mailbox), Arc::clone(arrived)));
        Some(mailbox)
    }

    pub fn send_datagram(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let Some((mailbox, arrived)) = self.mailboxes.get(&to) else { return };
        let Some(mailbox) = mailbox.upgrade() else { return };
        for delay in self.network.delivery_delays(machine(from), machine(to), &mut self.rng) {
            let arrival = now_ns() + delay;
            mailbox.with(|queue| {
                let position = queue.partition_point(|(at, ..)| *at <= arrival);
                queue.insert(position, (arrival, bytes.to_vec(), from));
                queue.truncate(DATAGRAMS_MAX);
                if position == 0 {
                    arrived.notify_all();
                }
            });
        }
    }

    /// `None` if the address is in use.
    pub fn listen(&mut self, address: SocketAddr) -> Option<Arc<Backlog>> {
        if self.listener(address).is_some() {
            return None;
        }
        let backlog =
            Arc::new(Backlog { waiting: Shared::new(Some(VecDeque::new())), changed: Signal::default() });
        self.listeners.insert(address, Arc::downgrade(&backlog));
        Some(backlog)
    }

    fn listener(&self, address: SocketAddr) -> Option<Arc<Backlog>> {
        self.listeners
            .get(&address)?
            .upgrade()
            .filter(|backlog| backlog.waiting.with(|waiting| waiting.is_some()))
    }

    fn is_blocked(&self, [caller, server]: [SocketAddr; 2]) -> bool {
        let from = machine(caller);
        let to = machine(server);
        let drops = |filter: &Filter| match (from == filter.at, to == filter.at) {
            (true, true) => filter.drops_local,
            (true, false) => filter.drops_outgoing,
            (false, true) => filter.drops_incoming,
            (false, false) => false,
        };
        from != to && self.network.is_cut(from, to)
            || self.filters.iter().any(|filter| filter.port == server.port() && drops(filter))
    }

    fn path(&self, [caller, server]: [SocketAddr; 2]) -> ((u64, u64), u64) {
        let is_local = machine(caller) == machine(server);
        if is_local { (LOOPBACK_NS, 0) } else { (self.network.latency, self.network.loss_percent) }
    }

    /// The time that a TCP handshake takes, or `None` if a packet of it is lost.
    pub fn handshake_ns(&mut self, addresses: [SocketAddr; 2]) -> Option<u64> {
        let ((low, high), loss_percent) = self.path(addresses);
        let is_lost =
            self.is_blocked(addresses) || self.rng.chance(loss_percent) || self.rng.chance(loss_percent);
        (!is_lost).then(|| 2 * self.rng.within(low, high))
    }

    /// Returns the caller's end, unless nothing listens.
    pub fn connect(&mut self, addresses: [SocketAddr; 2]) -> Option<End> {
        let backlog = self.listener(addresses[1])?;
        let [caller, server] = self.pair(addresses);
        backlog.waiting.with(|waiting| waiting.as_mut().map(|waiting| waiting.push_back(server)));
        backlog.changed.notify_all();
        Some(caller)
    }

    pub fn pair(&mut self, addresses: [SocketAddr; 2]) -> [End; 2] {
        let (latency, loss_percent) = self.path(addresses);
        let (connection, ends) =
            Connection::open(addresses, latency, self.buffer_bytes, Rng::new(self.rng.next(), 40));
        connection.set_path(self.is_blocked(addresses), loss_percent);
        self.connections.retain(|connection| connection.strong_count() > 0);
        self.connections.push(Arc::downgrade(&connection));
        ends
    }

    fn connections(&self) -> impl Iterator<Item = Arc<Connection>> {
        self.connections.iter().filter_map(Weak::upgrade)
    }

    /// Applies changed cuts, filters and loss to the open connections.
    pub fn refresh(&self) {
        self.connections()
            .for_each(|it| it.set_path(self.is_blocked(it.addresses), self.path(it.addresses).1));
    }

    /// Breaks a machine's connections to and from a port.
    pub fn sever(&self, at: usize, port: u16) {
        let is_meant =
            |it: &Arc<Connection>| it.addresses[1].port() == port && it.addresses.map(machine).contains(&at);
        self.connections().filter(is_meant).for_each(|connection| connection.sever());
    }

    /// Closes the sockets of a machine's daemon. Without power, the peers are not told.
    pub fn close_all(&mut self, at: usize, has_power: bool) {
        self.mailboxes.retain(|address, _| machine(*address) != at);
        self.listeners.retain(|address, _| machine(*address) != at);
        for connection in self.connections() {
            for side in (0..2).filter(|side| machine(connection.addresses[*side]) == at) {
                if has_power { connection.shut_down(side) } else { connection.power_off(side) }
            }
        }
    }
}
