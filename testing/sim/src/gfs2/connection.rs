//! A model of a TCP connection: messages arrive in order until it breaks.

use std::cell::Cell;

/// A simulated TCP connection between two cluster daemons. A daemon may be connected to itself.
#[derive(Debug)]
pub struct Connection {
    /// The machine index and daemon incarnation of the end that opened the connection, then of the end that
    /// accepted it.
    ends: [(usize, u64); 2],
    /// The simulation time at which the latest message arrives at each end, which keeps messages in order.
    last_arrival: [Cell<u64>; 2],
    is_broken: Cell<bool>,
}

impl Connection {
    /// Opens a simulated connection between two daemons, each given as machine index and incarnation.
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

    /// The machine index and daemon incarnation of both ends of the simulated connection.
    pub fn ends(&self) -> [(usize, u64); 2] {
        self.ends
    }

    /// The index of the machine at the other end of the connection from machine `at`.
    pub fn other(&self, at: usize) -> usize {
        self.ends[usize::from(self.ends[0].0 == at)].0
    }

    /// The simulation time at which a message reaches machine `to`: `time`, or later if an earlier message
    /// would otherwise be overtaken.
    pub fn arrival_time(&self, to: usize, time: u64) -> u64 {
        let latest = &self.last_arrival[usize::from(self.ends[1].0 == to)];
        latest.set(time.max(latest.get()));
        latest.get()
    }
}
