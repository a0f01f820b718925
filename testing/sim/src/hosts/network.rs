//! A datagram network that loses, delays, reorders and duplicates packets, and can be cut in one or both
//! directions.

use crate::rng::Rng;

/// The latency, loss rate and cuts of the simulated network.
#[derive(Debug)]
pub struct Network {
    /// The minimum and maximum one-way latency, in nanoseconds.
    pub latency: (u64, u64),
    /// The percentage of datagrams that are dropped.
    pub loss_percent: u64,
    /// The (sender, receiver) pairs between which all packets are dropped.
    cuts: Vec<(usize, usize)>,
}

impl Network {
    /// Creates a network without loss or cuts.
    pub fn new(latency: (u64, u64)) -> Self {
        Self { latency, loss_percent: 0, cuts: Vec::new() }
    }

    /// Drops all packets from `from` to `to`, in that direction only.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.push((from, to));
    }

    /// Removes all cuts and packet loss.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.loss_percent = 0;
    }

    /// Whether either direction is cut, which breaks a TCP connection between the two machines.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from))
    }

    /// The delay of each delivered copy of a datagram: none if it is lost, two if it is duplicated.
    pub fn delivery_delays(&self, from: usize, to: usize, rng: &mut Rng) -> Vec<u64> {
        if self.cuts.contains(&(from, to)) || rng.chance(self.loss_percent) {
            return Vec::new();
        }
        let copies = if rng.chance(1) { 2 } else { 1 };
        (0..copies).map(|_| rng.within(self.latency.0, self.latency.1)).collect()
    }
}
