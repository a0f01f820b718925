//! One model for the incoming IPv4 rules of iptables, ufw, nftables and firewalld.
//!
//! A condition that is not understood may or may not match. Traffic counts as blocked only if it is blocked
//! in both cases.

mod firewalld;
mod iptables;
mod nftables;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;

use super::network::subnet;
use crate::Report;
use crate::input::{Location, Root};

/// The limit on jumps that are followed for one packet, because chains can form loops.
const JUMPS_MAX: usize = 256;

#[derive(Default)]
pub struct Firewall {
    pub dialect: Dialect,
    chains: BTreeMap<String, Vec<Rule>>,
    /// The firewall chains that every incoming packet has to pass. A chain whose default policy is to drop
    /// has the location of that policy as its value.
    inputs: BTreeMap<String, Option<Location>>,
}

#[derive(Clone, Copy, Default)]
pub enum Dialect {
    #[default]
    Iptables,
    Ufw,
    Nftables,
    Firewalld,
}

struct Rule {
    at: Location,
    conditions: Vec<Condition>,
    verdict: Verdict,
}

/// One match condition of a rule. It matches if any element of its list does.
#[derive(Clone)]
enum Condition {
    Protocol(Vec<String>),
    Port(Vec<RangeInclusive<u16>>),
    Source(Vec<Ipv4Net>),
    Interface(Vec<String>),
    /// A firewall rule condition that no new IPv4 connection can match, such as one for established
    /// connections only.
    Never,
    Unknown,
}

enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
}

/// The first packet of a connection from another server, to any one of `ports`.
pub struct Packet<'a> {
    pub protocol: &'a str,
    pub ports: RangeInclusive<u16>,
    pub source: Option<Ipv4Addr>,
    pub interface: Option<&'a str>,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Match {
    No,
    Maybe,
    Yes,
}

enum Outcome<'a> {
    MayPass,
    Dropped(&'a Location),
    Undecided,
}

impl Condition {
    fn protocols(names: &[&str]) -> Self {
        let name = |name: &&str| match *name {
            "6" => "tcp".into(),
            "17" => "udp".into(),
            other => other.to_ascii_lowercase(),
        };
        if names.iter().any(|name| name.starts_with(['$', '@'])) {
            return Self::Unknown;
        }
        Self::Protocol(names.iter().map(name).collect())
    }

    fn ports(ranges: &[&str]) -> Self {
        let number = |port: &str| match port {
            "ssh" => Some(22),
            "http" => Some(80),
            "https" => Some(443),
            _ => port.parse().ok(),
        };
        let range = |text: &&str| {
            let (low, high) = text.split_once([':', '-']).unwrap_or((text, text));
            Some(number(low)?..=number(high)?)
        };
        ranges.iter().map(range).collect::<Option<_>>().map_or(Self::Unknown, Self::Port)
    }

    fn sources(networks: &[&str]) -> Self {
        networks
            .iter()
            .map(|text| subnet(text, None))
            .collect::<Option<_>>()
            .map_or(Self::Unknown, Self::Source)
    }

    fn interfaces(names: &[&str]) -> Self {
        Self::Interface(names.iter().map(ToString::to_string).collect())
    }

    /// Converts a firewall rule's list of conntrack states. Returns `Never` if `new` is not among them, and
    /// otherwise `None`, because the list then does not restrict new connections.
    fn states(states: &[&str]) -> Option<Self> {
        (!states.iter().any(|state| state.eq_ignore_ascii_case("new"))).then_some(Self::Never)
    }

    fn matches(&self, packet: &Packet<'_>) -> Match {
        let certainly = |is_so| if is_so { Match::Yes } else { Match::No };
        let low = packet.ports.start();
        let high = packet.ports.end();
        match self {
            Self::Protocol(names) => certainly(names.iter().any(|name| name == packet.protocol)),
            Self::Port(ranges) if ranges.iter().any(|r| r.contains(low) && r.contains(high)) => Match::Yes,
            Self::Port(ranges) if ranges.iter().any(|r| r.start() <= high && low <= r.end()) => Match::Maybe,
            Self::Port(_) | Self::Never => Match::No,
            Self::Source(networks) => packet
                .source
                .map_or(Match::Maybe, |source| certainly(networks.iter().any(|n| n.contains(&source)))),
            Self::Interface(names) if names == &["lo"] => Match::No,
            Self::Interface(names) if names.iter().any(|name| name.contains(['+', '*', '$', '@'])) => {
                Match::Maybe
            }
            Self::Interface(names) => {
                packet.interface.map_or(Match::Maybe, |own| certainly(names.iter().any(|name| name == own)))
            }
            Self::Unknown => Match::Maybe,
        }
    }
}

impl Firewall {
    fn new(dialect: Dialect) -> Self {
        Self { dialect, ..Self::default() }
    }

    fn append(&mut self, chain: &str, at: Location, conditions: Vec<Condition>, verdict: Verdict) {
        self.chains.entry(chain.into()).or_default().push(Rule { at, conditions, verdict });
    }

    /// The rule or policy that is certain to stop a packet.
    pub fn blocker(&self, packet: &Packet<'_>) -> Option<&Location> {
        self.inputs.iter().find_map(|(chain, policy)| match self.traverse(chain, packet, &mut 0) {
            Outcome::MayPass => None,
            Outcome::Dropped(at) => Some(at),
            Outcome::Undecided => policy.as_ref(),
        })
    }

    fn traverse(&self, chain: &str, packet: &Packet<'_>, jumps: &mut usize) -> Outcome<'_> {
        *jumps += 1;
        let Some(rules) = self.chains.get(chain).filter(|_| *jumps <= JUMPS_MAX) else {
            return Outcome::MayPass;
        };
        let mut may_have_returned = false;
        for rule in rules {
            let matched = rule.conditions.iter().map(|c| c.matches(packet)).min().unwrap_or(Match::Yes);
            let outcome = match (&rule.verdict, matched) {
                (_, Match::No) => continue,
                (Verdict::Accept, _) => Outcome::MayPass,
                (Verdict::Drop, _) => Outcome::Dropped(&rule.at),
                (Verdict::Jump(target), _) => self.traverse(target, packet, jumps),
                (Verdict::Return, Match::Yes) => break,
                (Verdict::Return, Match::Maybe) => {
                    may_have_returned = true;
                    continue;
                }
            };
            match (&outcome, matched) {
                (Outcome::Dropped(_), Match::Yes) if may_have_returned => break,
                (Outcome::Dropped(_), Match::Yes) | (Outcome::MayPass, _) => return outcome,
                _ => {}
            }
        }
        Outcome::Undecided
    }

    /// The interfaces on which a rule accepts every port from every source.
    pub fn open_interfaces(&self) -> Vec<(&str, &Location)> {
        let mut open = Vec::new();
        let mut pending: Vec<_> = self.inputs.keys().collect();
        for _ in 0..JUMPS_MAX {
            let Some(chain) = pending.pop() else { break };
            for rule in self.chains.get(chain).into_iter().flatten() {
                match (&rule.conditions[..], &rule.verdict) {
                    ([], Verdict::Jump(target)) => pending.push(target),
                    ([], _) => break,
                    ([Condition::Interface(names)], Verdict::Accept) => {
                        open.extend(names.iter().map(|name| (name.as_str(), &rule.at)));
                    }
                    _ => {}
                }
            }
        }
        open
    }
}

/// Reads the firewall rules of iptables, ufw, nftables and firewalld below `root`. Leaves out firewalls that
/// have no rules or are known to be disabled.
pub fn read(root: &Root, report: &mut Report) -> Vec<Firewall> {
    let is_wanted = |unit: &str| !root.glob(format!("/etc/systemd/system/*.wants/{unit}.service")).is_empty();
    // Without systemd's links, as in a partial copy, any of them may be enabled.
    let may_run = |unit| is_wanted(unit) || !is_wanted("*");
    let mut firewalls: Vec<_> = iptables::read_saved(root, may_run("iptables")).collect();
    firewalls.extend(iptables::read_ufw(root));
    firewalls.extend(may_run("nftables").then(|| nftables::read(root)).flatten());
    firewalls.extend(may_run("firewalld").then(|| firewalld::read(root, report)).flatten());
    firewalls.retain(|f| {
        f.inputs.values().any(Option::is_some) || f.chains.values().any(|rules| !rules.is_empty())
    });
    firewalls
}
