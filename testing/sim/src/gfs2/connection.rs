//! A model of a TCP connection: messages arrive in order until it breaks.

use std::cell::Cell;

/// A connection between two daemons. A daemon may be connected to itself.
#[derive(Debug)]
pub struct Connection {
    /// The machine and incarnation of the initiator and of the acceptor.
    ends: [(usize, u64); 2],
    /// The arrival time of the latest message at each end.
    last_arrival: [Cell<u64>; 2],
    is_broken: Cell<bool>,
}

impl Connection {
    /// Opens a connection between two daemons, each given as machine and incarnation.
    pub fn new(caller: (usize, u64), called: (usize, u64)) -> Self {
        Self { ends: [caller, called], last_arrival: Default::default(), is_broken: Cell::new(false) }
    }

    /// Breaks the connection, which drops all messages in flight.
    pub fn close(&self) {
        self.is_broken.set(true);
    }

    /// Whether the connection has been closed or broken.
    pub fn is_broken(&self) -> bool {
        self.is_broken.get()
    }

    /// The machine and incarnation of both ends.
    pub fn ends(&self) -> [(usize, u64); 2] {
        self.ends
    }

    /// The machine at the other end from `at`.
    pub fn other(&self, at: usize) -> usize {
        self.ends[usize::from(self.ends[0].0 == at)].0
    }

    /// The arrival time of a message that would be due at `time`, delayed if needed to keep the order.
    pub fn arrival_time(&self, to: usize, time: u64) -> u64 {
        let latest = &self.last_arrival[usize::from(self.ends[1].0 == to)];
        latest.set(time.max(latest.get()));
        latest.get()
    }
}
