//! The contents of a simulated cluster's corosync.conf and key.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;

use super::WITNESS_AT;
use crate::rng::Rng;
use crate::world::MS;

pub const QUORUM_DISK: &str = "/dev/quorum";

/// The last byte of the witness's address. That of a node is its id.
const WITNESS_HOST: u8 = 200;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WitnessKind {
    Machine,
    Disk,
}

#[derive(Clone, Debug)]
pub struct Layout {
    pub nodes: Vec<usize>,
    pub witness: Option<WitnessKind>,
    pub token_ms: u64,
    /// `None` for the default.
    pub waits_for_all: Option<bool>,
    /// The nodes whose `quorum_votes` is set.
    pub votes: BTreeMap<usize, u32>,
    /// The `auto_tie_breaker_node`, if that is on.
    pub tie_breaker: Option<&'static str>,
    /// The `last_man_standing_window`, if that is on.
    pub standing_window_ms: Option<u64>,
    pub links: u8,
    /// The byte of which the key consists, or `None` without `secauth`.
    pub key: Option<u8>,
}

pub fn node_name(at: usize) -> String {
    format!("n{at}")
}

pub fn address(at: usize, link: u8) -> IpAddr {
    [10, 0, link, if at == WITNESS_AT { WITNESS_HOST } else { at as u8 }].into()
}

/// The machine and the link that an address belongs to.
pub fn locate(address: IpAddr) -> (usize, u8) {
    let IpAddr::V4(address) = address else { unreachable!("the machines have no IPv6") };
    let [_, _, link, host] = address.octets();
    (if host == WITNESS_HOST { WITNESS_AT } else { host.into() }, link)
}

impl Layout {
    pub fn draw(nodes: usize, rng: &mut Rng) -> Self {
        let has_witness = rng.chance(if nodes.is_multiple_of(2) { 55 } else { 15 });
        Self {
            nodes: (1..=nodes).collect(),
            witness: has_witness
                .then(|| if rng.chance(40) { WitnessKind::Disk } else { WitnessKind::Machine }),
            token_ms: rng.pick(&[500, 1000, 1000, 3000]),
            waits_for_all: rng.chance(20).then_some(true),
            votes: BTreeMap::new(),
            tie_breaker: None,
            standing_window_ms: None,
            links: 1,
            key: rng.chance(20).then_some(1),
        }
    }

    pub fn token_ns(&self) -> u64 {
        self.token_ms * MS
    }

    pub fn is_pair(&self) -> bool {
        self.nodes.len() == 2 && self.witness.is_none() && self.tie_breaker.is_none() && self.votes.is_empty()
    }

    pub fn corosync_conf(&self) -> String {
        let secauth = if self.key.is_some() { "on" } else { "off" };
        let mut text = format!(
            "totem {{\nversion: 2\ncluster_name: sim\ntoken: {}\ntoken_coefficient: 0\nsecauth: {secauth}\n}}\nnodelist {{\n",
            self.token_ms
        );
        let mut line = |line: String| writeln!(text, "{line}").expect("a string takes any text");
        for &at in &self.nodes {
            line(format!("node {{\nname: {}\nnodeid: {at}", node_name(at)));
            (0..self.links).for_each(|link| line(format!("ring{link}_addr: {}", address(at, link))));
            if let Some(votes) = self.votes.get(&at) {
                line(format!("quorum_votes: {votes}"));
            }
            line("}".to_owned());
        }
        line("}\nquorum {\nprovider: corosync_votequorum".to_owned());
        if let Some(waits) = self.waits_for_all {
            line(format!("wait_for_all: {}", u8::from(waits)));
        }
        if let Some(node) = self.tie_breaker {
            line(format!("auto_tie_breaker: 1\nauto_tie_breaker_node: {node}"));
        }
        if let Some(window) = self.standing_window_ms {
            line(format!("last_man_standing: 1\nlast_man_standing_window: {window}"));
        }
        line(match self.witness {
            Some(WitnessKind::Machine) => {
                format!("device {{\nvotes: 1\nnet {{\nhost: {}\n}}\n}}", address(WITNESS_AT, 0))
            }
            Some(WitnessKind::Disk) => format!("device {{\nvotes: 1\ndisk {{\ndevice: {QUORUM_DISK}\n}}\n}}"),
            None => format!("two_node: {}", u8::from(self.is_pair())),
        });
        text + "}\n"
    }
}
