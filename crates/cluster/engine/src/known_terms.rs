//! The quorum rules and token timeouts that one node has to respect: its own, those of the nodes that it has
//! been in a view with, and the earlier ones of its own that those nodes may still know it by.
//!
//! *Invariant:* a write lease needs a quorum under every one of these rules. Two nodes that may both still be running
//! therefore have a rule in common, whichever of them has taken up a change.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{Heartbeat, Member, NodeId, QuorumRule, Standing, Terms};
use units::Instant;

/// Why a node whose heartbeats arrive is not let into this node's view.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mismatch {
    /// Its configuration lacks this member.
    Lacks(NodeId),
    /// The configuration of this member lacks it.
    UnknownTo(NodeId),
    /// By its configuration, all running nodes together have no quorum.
    NoQuorum,
}

#[derive(Debug)]
pub(crate) struct KnownTerms {
    own: Arc<Terms>,
    /// The present and former members that are not known to have left or been fenced.
    others: BTreeMap<NodeId, (Member, Arc<Terms>)>,
    /// Only for nodes in `others`.
    superseded: Vec<Superseded>,
}

/// Earlier terms of this node, whose replacement another node may not have heard of.
#[derive(Debug)]
struct Superseded {
    known_to: NodeId,
    terms: Arc<Terms>,
    replaced_at: Instant,
}

impl KnownTerms {
    pub fn new(own: Terms) -> Self {
        Self { own: Arc::new(own), others: BTreeMap::new(), superseded: Vec::new() }
    }

    /// The caller has made sure that a node which the new terms no longer list is off.
    pub fn replace_own(&mut self, now: Instant, mut own: Terms, keeps_standing: bool) {
        own.rule.standing = self.own.rule.standing.clone().filter(|_| keeps_standing);
        self.others.retain(|node, _| own.rule.lists(*node));
        self.superseded.retain(|old| own.rule.lists(old.known_to));
        if own.rule != self.own.rule {
            self.superseded.retain(|old| old.terms.rule != self.own.rule);
            self.superseded.extend(self.others.keys().map(|node| Superseded {
                known_to: *node,
                terms: Arc::clone(&self.own),
                replaced_at: now,
            }));
        }
        self.own = Arc::new(own);
    }

    /// Notes that `node` has answered, as a member, a heartbeat that this node sent at `sent`.
    pub fn acknowledge(&mut self, node: NodeId, sent: Instant) {
        self.superseded.retain(|old| old.known_to != node || old.replaced_at >= sent);
    }

    pub fn own(&self) -> &Arc<Terms> {
        &self.own
    }

    /// The terms of a heartbeat's sender. The daemon passes on no heartbeat that lacks them.
    pub fn of<'a>(&'a self, heartbeat: &'a Heartbeat) -> &'a Arc<Terms> {
        heartbeat.terms.as_ref().unwrap_or(&self.own)
    }

    /// Takes in the heartbeat of a member.
    pub fn remember(&mut self, heartbeat: &Heartbeat) {
        self.others.insert(heartbeat.from.node, (heartbeat.from, Arc::clone(self.of(heartbeat))));
    }

    pub fn forget(&mut self, gone: Member) {
        self.others.retain(|_, (member, _)| *member != gone);
        self.superseded.retain(|old| self.others.contains_key(&old.known_to));
    }

    /// This node's rule, and those that differ from it.
    pub fn rules(&self) -> impl Iterator<Item = Cow<'_, QuorumRule>> {
        let own = &self.own.rule;
        let others = self.others.iter().map(|(node, (_, terms))| (node, terms));
        let all = others.chain(self.superseded.iter().map(|old| (&old.known_to, &old.terms)));
        let differing = all.filter(move |(_, terms)| terms.rule != *own);
        let differing = differing.map(move |(node, terms)| match &own.standing {
            // A quorum has gone on without that node, so it has none by the set that it knows.
            Some(standing) if !standing.nodes.contains(node) => {
                Cow::Owned(QuorumRule { standing: Some(standing.clone()), ..terms.rule.clone() })
            }
            _ => Cow::Borrowed(&terms.rule),
        });
        differing.chain([Cow::Borrowed(own)])
    }

    /// The nodes that had other settings when they were last members.
    pub fn differing(&self) -> impl Iterator<Item = (NodeId, &Terms)> {
        let all = self.others.iter().map(|(node, (_, terms))| (*node, &**terms));
        all.filter(|(_, terms)| {
            terms.token != self.own.token || !terms.rule.is_configured_like(&self.own.rule)
        })
    }

    pub fn longest_token(&self, members: &[Member]) -> Duration {
        let present = self.others.values().filter(|(member, _)| members.contains(member));
        present.map(|(_, terms)| terms.token).fold(self.own.token, Duration::max)
    }

    /// Lets only the votes of these nodes count, unless a later set is known.
    pub fn stand(&mut self, standing: &Standing) {
        if self.own.rule.standing.as_ref().is_none_or(|known| known.number < standing.number) {
            Arc::make_mut(&mut self.own).rule.standing = Some(standing.clone());
        }
    }

    /// Counts the members of a view with a write lease at once, and the others no longer once the view `has_lasted`.
    pub fn follow_view(&mut self, view_number: u64, members: &[Member], has_lasted: bool) {
        let mut nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
        match &self.own.rule.standing {
            _ if has_lasted => {}
            Some(standing) => nodes.extend(&standing.nodes),
            None => return,
        }
        self.stand(&Standing { number: view_number.saturating_mul(2) | u64::from(has_lasted), nodes });
    }

    /// Whether admitting `candidate` would break up the view of `members`, or cost it its quorum. `running` are all voters
    /// that this node hears, and itself.
    pub fn mismatch<'a>(
        &'a self,
        candidate: &Heartbeat,
        members: impl Iterator<Item = (NodeId, &'a Arc<Terms>)>,
        running: impl Iterator<Item = NodeId>,
    ) -> Option<Mismatch> {
        let rule = &self.of(candidate).rule;
        for (member, terms) in members {
            if !rule.lists(member) {
                return Some(Mismatch::Lacks(member));
            }
            if !terms.rule.lists(candidate.from.node) {
                return Some(Mismatch::UnknownTo(member));
            }
        }
        (!rule.is_configured_like(&self.own.rule) && !rule.is_quorum(running)).then_some(Mismatch::NoQuorum)
    }
}
