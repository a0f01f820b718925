//! Membership on top of Corosync. Corosync has no vote leases, so a lost node must be fenced before any write
//! lease is granted.
//!
//! Each node broadcasts which nodes it knows to be fenced. Corosync delivers these reports and the group
//! changes to all members in the same order, so all members of a view reach the same conclusion.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::{Config, Heartbeat, Member, NodeId, PeerEntry, ViewId};
use units::Instant;

use crate::membership::{Action, View, WriteLease};

/// An input from Corosync, or from fencing, to the membership state machine.
#[derive(Clone, Debug)]
pub enum CorosyncEvent {
    /// The membership of the daemon's process group has changed (`cpg_confchg_fn_t`).
    ConfigChange {
        /// The current members. A member's incarnation is its process id.
        members: Vec<Member>,
        /// The former members that left cleanly.
        left: Vec<Member>,
        /// The sequence number of the Totem ring (`cpg_ring_id`), which only increases.
        ring: u64,
    },
    /// A member's report of the nodes that it knows to be fenced.
    Heartbeat(Heartbeat),
    /// Corosync's answer to a fresh query of whether this node's partition has quorum.
    Quorate(bool),
    /// A node is confirmed to be fenced.
    Fenced(NodeId),
}

/// The membership state of one node when Corosync provides membership and quorum.
#[derive(Debug)]
pub struct Membership {
    config: Config,
    me: Member,
    view: View,
    is_quorate: bool,
    /// Nodes that this node knows to be fenced or to have left cleanly.
    fenced: BTreeSet<NodeId>,
    /// The latest report from each member in the current view.
    reports: BTreeMap<NodeId, Heartbeat>,
}

impl Membership {
    /// Creates the membership state with a view that contains only this node and has no quorum.
    pub fn new(config: Config, me: Member) -> Self {
        let view = View { id: ViewId { number: 0, coordinator: me }, members: vec![me] };
        Self { config, me, view, is_quorate: false, fenced: BTreeSet::new(), reports: BTreeMap::new() }
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn me(&self) -> Member {
        self.me
    }

    /// Takes up changed settings. A node that they add has never run anything.
    pub fn reconfigure(&mut self, config: Config) {
        let is_member = |node: &NodeId| self.view.members.iter().any(|member| member.node == *node);
        let added =
            config.rule.votes.keys().filter(|node| !self.config.rule.lists(**node) && !is_member(node));
        self.fenced.extend(added);
        self.config = config;
    }

    /// The sequence number of the Corosync ring that the current view belongs to.
    pub fn ring(&self) -> u64 {
        self.view.id.number >> 32
    }

    /// Whether Corosync has reported quorum in the current view.
    pub fn is_quorate(&self) -> bool {
        self.is_quorate
    }

    /// Whether any member knows that `node` was fenced or left cleanly.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        self.fenced.contains(&node) || self.reports.values().any(|heartbeat| reports_fenced(heartbeat, node))
    }

    /// Processes one event and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Instant, event: CorosyncEvent, out: &mut Vec<Action>) {
        match event {
            CorosyncEvent::ConfigChange { members, left, ring } => {
                self.fenced.extend(left.iter().map(|member| member.node));
                self.install_view(now, members, ring, out);
            }
            CorosyncEvent::Heartbeat(heartbeat) => {
                if heartbeat.view == self.view.id {
                    self.reports.insert(heartbeat.from.node, heartbeat);
                }
            }
            CorosyncEvent::Fenced(node) => {
                if self.view.members.iter().all(|member| member.node != node) && self.fenced.insert(node) {
                    out.push(Action::Send(self.heartbeat(now)));
                }
            }
            CorosyncEvent::Quorate(is_quorate) => {
                self.is_quorate = is_quorate;
                if is_quorate && self.all_absent_nodes_are_fenced() {
                    let until = now + self.config.token;
                    out.push(Action::WriteLease(WriteLease { view: self.view.id, until }));
                }
            }
        }
    }

    fn install_view(&mut self, now: Instant, mut members: Vec<Member>, ring: u64, out: &mut Vec<Action>) {
        members.sort_unstable();
        // Corosync does not number group changes within a ring, so derive the view id from the members.
        let membership_hash = members.iter().fold(0_u64, |sum, member| {
            sum.wrapping_mul(31).wrapping_add(member.incarnation ^ (u64::from(member.node) << 32))
        });
        let id = ViewId { number: (ring << 32) | (membership_hash % (1 << 32)), coordinator: members[0] };
        self.fenced.retain(|node| members.iter().all(|member| member.node != *node));
        self.reports.clear();
        self.is_quorate = false;
        self.view = View { id, members };
        out.push(Action::Install { view: self.view.clone(), was_evicted: false });
        out.push(Action::Send(self.heartbeat(now)));
    }

    /// Whether every current member has sent a heartbeat since the last membership change, and every
    /// configured node that is not a member is known to be fenced.
    fn all_absent_nodes_are_fenced(&self) -> bool {
        let is_in = |node: &NodeId| self.view.members.iter().any(|member| member.node == *node);
        self.reports.len() == self.view.members.len()
            && self.config.rule.votes.keys().all(|node| is_in(node) || self.is_fenced(*node))
    }

    fn heartbeat(&self, now: Instant) -> Heartbeat {
        let off = self.fenced.iter().map(|&node| Member { node, incarnation: 0 });
        let rows = off.map(|member| PeerEntry { member, is_gone: true, ..PeerEntry::default() });
        Heartbeat {
            from: self.me,
            sent_ns: now.0,
            view: self.view.id,
            entries: rows.collect(),
            ..Heartbeat::default()
        }
    }
}

fn reports_fenced(heartbeat: &Heartbeat, node: NodeId) -> bool {
    heartbeat.members(|row| row.is_gone).any(|member| member.node == node)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TICK: Instant = Instant(1_000);

    fn member(node: NodeId) -> Member {
        Member { node, incarnation: 100 + u64::from(node) }
    }

    /// A test fixture: some nodes of a three-node cluster, which all receive the same Corosync events.
    struct Group(BTreeMap<NodeId, Membership>);

    impl Group {
        fn of(nodes: &[NodeId]) -> Self {
            let config = Config {
                rule: cluster_format::QuorumRule::of_equals(3, 0),
                token: Duration::from_secs(1),
                ..Config::default()
            };
            Self(nodes.iter().map(|&node| (node, Membership::new(config.clone(), member(node)))).collect())
        }

        /// Delivers a Corosync event and all resulting heartbeats to every test node. Returns the nodes that
        /// got a write lease.
        fn deliver(&mut self, event: &CorosyncEvent) -> Vec<NodeId> {
            let mut pending = vec![event.clone(), CorosyncEvent::Quorate(true)];
            let mut may_write = BTreeSet::new();
            while !pending.is_empty() {
                let mut sent = Vec::new();
                for event in pending {
                    for (node, one) in &mut self.0 {
                        let mut out = Vec::new();
                        one.handle(TICK, event.clone(), &mut out);
                        for action in out {
                            match action {
                                Action::Send(heartbeat) => sent.extend([
                                    CorosyncEvent::Heartbeat(heartbeat),
                                    CorosyncEvent::Quorate(true),
                                ]),
                                Action::WriteLease(lease) => {
                                    assert_eq!(lease.view, one.view().id);
                                    may_write.insert(*node);
                                }
                                Action::Install { .. } => drop(may_write.remove(node)),
                            }
                        }
                    }
                }
                pending = sent;
            }
            may_write.into_iter().collect()
        }
    }

    fn group(members: &[NodeId], left: &[NodeId], ring: u64) -> CorosyncEvent {
        let [members, left] = [members, left].map(|nodes| nodes.iter().map(|&node| member(node)).collect());
        CorosyncEvent::ConfigChange { members, left, ring }
    }

    #[test]
    fn no_write_lease_until_the_lost_node_is_fenced() {
        let mut all = Group::of(&[1, 2, 3]);
        assert_eq!(all.deliver(&group(&[1, 2, 3], &[], 1)), [1, 2, 3]);
        let mut rest = Group(all.0.split_off(&2));
        assert_eq!(rest.deliver(&group(&[2, 3], &[], 2)), [0; 0]);
        // One node learns of the fencing and informs the other.
        let mut out = Vec::new();
        rest.0.get_mut(&3).unwrap().handle(TICK, CorosyncEvent::Fenced(1), &mut out);
        let Some(Action::Send(heartbeat)) = out.pop() else { panic!("{out:?}") };
        assert_eq!(rest.deliver(&CorosyncEvent::Heartbeat(heartbeat)), [2, 3]);
        // A restarted node learns from the others which nodes are fenced.
        rest.0.extend(Group::of(&[1]).0);
        rest.0.remove(&2);
        assert_eq!(rest.deliver(&group(&[1, 3], &[2], 3)), [1, 3]);
    }

    #[test]
    fn a_node_that_was_never_seen_blocks_write_leases() {
        assert_eq!(Group::of(&[1, 2]).deliver(&group(&[1, 2], &[], 1)), [0; 0]);
    }
}
