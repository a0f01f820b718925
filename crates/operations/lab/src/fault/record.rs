//! The persistent record of active faults.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::server::Crash;
use crate::link_emulation::quality::{ImpairedLink, LinkQuality};

/// The faults that persist across reboots. Pulled cables and volume faults are recorded with their interface
/// or volume instead.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Faults {
    /// One rule for each blocked direction between two servers.
    #[serde(rename = "silences")]
    pub partitions: Vec<PartitionRule>,
    /// The ids of the networks that are cut.
    pub cuts: Vec<Uuid>,
    /// The servers that a fault stopped. A server is removed from the list when it boots.
    #[serde(rename = "fallen")]
    pub stopped: Vec<(Uuid, Crash)>,
    /// The links with loss, delay or a rate limit.
    #[serde(rename = "wires")]
    pub impaired_links: Vec<ImpairedLink>,
    /// The id and the clock offset, in milliseconds, of each server with a wrong clock.
    pub clocks: Vec<(Uuid, i64)>,
}

impl Faults {
    /// Removes all faults that refer to a deleted server or network.
    pub fn remove_for(&mut self, gone: Uuid) {
        self.partitions.retain(|rule| rule.from != gone && rule.to != gone);
        self.cuts.retain(|&network| network != gone);
        self.stopped.retain(|&(server, _)| server != gone);
        self.impaired_links.retain(|wire| wire.server != gone);
        self.clocks.retain(|&(server, _)| server != gone);
    }

    /// Returns a server's clock offset, which is negative if the clock is behind.
    pub fn clock_ahead_ms(&self, server: Uuid) -> i64 {
        self.clocks.iter().find(|&&(other, _)| other == server).map_or(0, |&(_, ahead_ms)| ahead_ms)
    }

    /// Returns the impairments of an interface, adding an empty entry if there is none.
    pub fn impaired_link_mut(&mut self, server: Uuid, index: usize) -> &mut ImpairedLink {
        let existing =
            self.impaired_links.iter().position(|wire| (wire.server, wire.index) == (server, index));
        let place = existing.unwrap_or_else(|| {
            let perfect = LinkQuality::default();
            self.impaired_links.push(ImpairedLink { server, index, inbound: perfect, outbound: perfect });
            self.impaired_links.len() - 1
        });
        &mut self.impaired_links[place]
    }

    /// Whether traffic from `from` to `to` is dropped.
    pub fn is_partitioned(&self, from: Uuid, to: Uuid) -> bool {
        self.partitions.contains(&PartitionRule { from, to })
    }
}

/// A rule that drops all traffic from one server to another, on every network.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PartitionRule {
    /// The sending server.
    pub from: Uuid,
    /// The receiving server.
    pub to: Uuid,
}

impl PartitionRule {
    /// Returns the network partition rule that blocks the opposite direction between the same two servers.
    pub fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }

    /// Whether the network partition rule applies to these two servers, in either direction.
    pub fn is_between(self, a: Uuid, b: Uuid) -> bool {
        [(a, b), (b, a)].contains(&(self.from, self.to))
    }
}
