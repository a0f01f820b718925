//! The persistent record of active faults.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::server::Fall;
use crate::wire::quality::{Quality, Wire};

/// The faults that persist across reboots. Pulled cables and volume faults are recorded with their interface
/// or volume instead.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Faults {
    /// One rule for each blocked direction between two servers.
    pub silences: Vec<Silence>,
    /// The ids of the networks that are cut.
    pub cuts: Vec<Uuid>,
    /// The servers that a fault stopped. A server is removed from the list when it boots.
    pub fallen: Vec<(Uuid, Fall)>,
    /// The links with loss, delay or a rate limit.
    pub wires: Vec<Wire>,
    /// The id and the clock offset, in milliseconds, of each server with a wrong clock.
    pub clocks: Vec<(Uuid, i64)>,
}

impl Faults {
    /// Removes all faults that refer to a deleted server or network.
    pub fn forget(&mut self, gone: Uuid) {
        self.silences.retain(|silence| silence.from != gone && silence.to != gone);
        self.cuts.retain(|&network| network != gone);
        self.fallen.retain(|&(server, _)| server != gone);
        self.wires.retain(|wire| wire.server != gone);
        self.clocks.retain(|&(server, _)| server != gone);
    }

    /// Returns a server's clock offset, which is negative if the clock is behind.
    pub fn clock_ahead_ms(&self, server: Uuid) -> i64 {
        self.clocks.iter().find(|&&(other, _)| other == server).map_or(0, |&(_, ahead_ms)| ahead_ms)
    }

    /// Returns the impairments of an interface, adding an empty entry if there is none.
    pub fn wire_mut(&mut self, server: Uuid, index: usize) -> &mut Wire {
        let there = self.wires.iter().position(|wire| (wire.server, wire.index) == (server, index));
        let place = there.unwrap_or_else(|| {
            let perfect = Quality::default();
            self.wires.push(Wire { server, index, inbound: perfect, outbound: perfect });
            self.wires.len() - 1
        });
        &mut self.wires[place]
    }

    /// Whether traffic from `from` to `to` is dropped.
    pub fn silent(&self, from: Uuid, to: Uuid) -> bool {
        self.silences.contains(&Silence { from, to })
    }
}

/// A rule that drops all traffic from one server to another, on every network.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Silence {
    /// The sending server.
    pub from: Uuid,
    /// The receiving server.
    pub to: Uuid,
}

impl Silence {
    /// Returns the rule for the opposite direction.
    pub fn back(self) -> Self {
        Self { from: self.to, to: self.from }
    }

    /// Whether the rule applies to these two servers, in either direction.
    pub fn is_between(self, a: Uuid, b: Uuid) -> bool {
        [(a, b), (b, a)].contains(&(self.from, self.to))
    }
}
