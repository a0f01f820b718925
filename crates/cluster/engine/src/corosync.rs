//! Membership on top of Corosync. Corosync has no vote leases, so a lost node must be fenced before any write
//! lease is granted.
//!
//! Each node broadcasts which nodes it knows to be fenced. Corosync delivers these reports and the group
//! changes to all members in the same order, so all members of a view reach the same conclusion.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::{Beat, Member, NodeId, Row, ViewId};
use units::Instant;

use crate::config::Config;
use crate::membership::{Action, Permit, View};

/// An input from Corosync, or from fencing, to the membership state machine.
#[derive(Clone, Debug)]
pub enum News {
    /// The membership of the daemon's process group has changed (`cpg_confchg_fn_t`).
    Group {
        /// The current members. A member's incarnation is its process id.
        members: Vec<Member>,
        /// The former members that left cleanly.
        left: Vec<Member>,
        /// The sequence number of the Totem ring (`cpg_ring_id`), which only increases.
        ring: u64,
    },
    /// A member's report of the nodes that it knows to be fenced.
    Beat(Beat),
    /// The result of a fresh quorum query for this partition.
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
    off: BTreeSet<NodeId>,
    /// The latest report from each member in the current view.
    said: BTreeMap<NodeId, Beat>,
}

impl Membership {
    /// Starts in a view that contains only `me`, without quorum.
    pub fn new(config: Config, me: Member) -> Self {
        let view = View { id: ViewId { number: 0, representative: me }, members: vec![me] };
        Self { config, me, view, is_quorate: false, off: BTreeSet::new(), said: BTreeMap::new() }
    }

    /// The currently installed view.
    pub fn view(&self) -> &View {
        &self.view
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
    pub fn is_off(&self, node: NodeId) -> bool {
        self.off.contains(&node) || self.said.values().any(|beat| says_off(beat, node))
    }

    /// Processes one event and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Instant, news: News, out: &mut Vec<Action>) {
        match news {
            News::Group { members, left, ring } => {
                self.off.extend(left.iter().map(|member| member.node));
                self.enter(now, members, ring, out);
            }
            News::Beat(beat) => {
                if beat.view == self.view.id {
                    self.said.insert(beat.from.node, beat);
                }
            }
            News::Fenced(node) => {
                if self.view.members.iter().all(|member| member.node != node) && self.off.insert(node) {
                    out.push(Action::Send(self.beat(now)));
                }
            }
            News::Quorate(is_quorate) => {
                self.is_quorate = is_quorate;
                if is_quorate && self.nobody_else_writes() {
                    let until = now + self.config.token;
                    out.push(Action::Permit(Permit { view: self.view.id, until }));
                }
            }
        }
    }

    fn enter(&mut self, now: Instant, mut members: Vec<Member>, ring: u64, out: &mut Vec<Action>) {
        members.sort_unstable();
        // Corosync does not number group changes within a ring, so derive the view id from the members.
        let lives = members.iter().fold(0_u64, |sum, member| {
            sum.wrapping_mul(31).wrapping_add(member.life ^ (u64::from(member.node) << 32))
        });
        let id = ViewId { number: (ring << 32) | (lives % (1 << 32)), representative: members[0] };
        self.off.retain(|node| members.iter().all(|member| member.node != *node));
        self.said.clear();
        self.is_quorate = false;
        self.view = View { id, members };
        out.push(Action::Install { view: self.view.clone(), was_lost: false });
        out.push(Action::Send(self.beat(now)));
    }

    /// Whether every member has reported in this view, and every node outside it is known to be fenced.
    fn nobody_else_writes(&self) -> bool {
        let is_in = |node: &NodeId| self.view.members.iter().any(|member| member.node == *node);
        self.said.len() == self.view.members.len()
            && self.config.votes.keys().all(|node| is_in(node) || self.is_off(*node))
    }

    fn beat(&self, now: Instant) -> Beat {
        let off = self.off.iter().map(|&node| Member { node, life: 0 });
        let rows = off.map(|member| Row { member, is_gone: true, ..Row::default() });
        Beat { from: self.me, sent_ns: now.0, view: self.view.id, rows: rows.collect(), ..Beat::default() }
    }
}

fn says_off(beat: &Beat, node: NodeId) -> bool {
    beat.members(|row| row.is_gone).any(|member| member.node == node)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TICK: Instant = Instant(1_000);

    fn member(node: NodeId) -> Member {
        Member { node, life: 100 + u64::from(node) }
    }

    /// Some nodes of a three-node cluster, which all receive the same events.
    struct Group(BTreeMap<NodeId, Membership>);

    impl Group {
        fn of(nodes: &[NodeId]) -> Self {
            let config = Config {
                votes: (1..=3).map(|node| (node, 1)).collect(),
                witness_votes: 0,
                expected_votes: 0,
                token: Duration::from_secs(1),
                consensus: Duration::from_secs(1),
                beat_interval: Duration::from_millis(100),
                waits_for_all: false,
            };
            Self(nodes.iter().map(|&node| (node, Membership::new(config.clone(), member(node)))).collect())
        }

        /// Delivers an event and all resulting heartbeats to every node. Returns the nodes that got a write
        /// lease.
        fn hears(&mut self, news: &News) -> Vec<NodeId> {
            let mut told = vec![news.clone(), News::Quorate(true)];
            let mut may_write = BTreeSet::new();
            while !told.is_empty() {
                let mut said = Vec::new();
                for news in told {
                    for (node, one) in &mut self.0 {
                        let mut out = Vec::new();
                        one.handle(TICK, news.clone(), &mut out);
                        for action in out {
                            match action {
                                Action::Send(beat) => said.extend([News::Beat(beat), News::Quorate(true)]),
                                Action::Permit(permit) => {
                                    assert_eq!(permit.view, one.view().id);
                                    may_write.insert(*node);
                                }
                                Action::Install { .. } => drop(may_write.remove(node)),
                            }
                        }
                    }
                }
                told = said;
            }
            may_write.into_iter().collect()
        }
    }

    fn group(members: &[NodeId], left: &[NodeId], ring: u64) -> News {
        let [members, left] = [members, left].map(|nodes| nodes.iter().map(|&node| member(node)).collect());
        News::Group { members, left, ring }
    }

    #[test]
    fn nobody_writes_before_whoever_is_lost_is_off() {
        let mut all = Group::of(&[1, 2, 3]);
        assert_eq!(all.hears(&group(&[1, 2, 3], &[], 1)), [1, 2, 3]);
        let mut rest = Group(all.0.split_off(&2));
        assert_eq!(rest.hears(&group(&[2, 3], &[], 2)), [0; 0]);
        // One node learns of the fencing and informs the other.
        let mut out = Vec::new();
        rest.0.get_mut(&3).unwrap().handle(TICK, News::Fenced(1), &mut out);
        let Some(Action::Send(beat)) = out.pop() else { panic!("{out:?}") };
        assert_eq!(rest.hears(&News::Beat(beat)), [2, 3]);
        // A restarted node learns from the others which nodes are fenced.
        rest.0.extend(Group::of(&[1]).0);
        rest.0.remove(&2);
        assert_eq!(rest.hears(&group(&[1, 3], &[2], 3)), [1, 3]);
    }

    #[test]
    fn who_has_never_been_seen_may_write() {
        assert_eq!(Group::of(&[1, 2]).hears(&group(&[1, 2], &[], 1)), [0; 0]);
    }
}
