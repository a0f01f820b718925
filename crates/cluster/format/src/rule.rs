//! Which sets of voters make a quorum.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Member, NodeId, WITNESS};

/// Any two quorums of one rule share a voter.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct QuorumRule {
    /// Each node's votes (`quorum_votes`).
    pub votes: BTreeMap<NodeId, u32>,
    /// The votes of the witness, or 0 without a witness.
    pub witness_votes: u32,
    /// The configured `expected_votes`. It takes effect only if it exceeds the sum of all votes.
    pub expected_votes: u32,
    pub tie_breaker: Option<TieBreaker>,
    pub standing: Option<Standing>,
}

/// The node that gives quorum to exactly half of the votes (`auto_tie_breaker`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TieBreaker {
    Lowest,
    Highest,
    Node(NodeId),
}

/// The nodes whose votes still count under `last_man_standing`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Standing {
    /// A later set has a higher number.
    pub number: u64,
    pub nodes: BTreeSet<NodeId>,
}

impl QuorumRule {
    /// The nodes 1 to `count` with one vote each.
    pub fn of_equals(count: u32, witness_votes: u32) -> Self {
        Self { votes: (1..=count).map(|node| (node, 1)).collect(), witness_votes, ..Self::default() }
    }

    pub fn lists(&self, node: NodeId) -> bool {
        self.votes.contains_key(&node)
    }

    fn counts(&self, node: NodeId) -> bool {
        self.standing.as_ref().is_none_or(|standing| standing.nodes.contains(&node))
    }

    /// The sum of the votes of all nodes and the witness.
    pub fn configured_votes(&self) -> u32 {
        self.votes.keys().map(|node| self.votes_of(*node)).sum::<u32>() + self.witness_votes
    }

    /// The effective `expected_votes`. It is never below the sum of all votes, or two views could both have
    /// quorum.
    pub fn expected_votes(&self) -> u32 {
        self.configured_votes().max(if self.standing.is_some() { 0 } else { self.expected_votes })
    }

    /// The smallest number of votes that two disjoint views cannot both have.
    pub fn quorum(&self) -> u32 {
        self.expected_votes() / 2 + 1
    }

    /// `voters` may include the witness, and names none twice.
    pub fn is_quorum(&self, voters: impl IntoIterator<Item = NodeId>) -> bool {
        let tie_breaker = self.tie_breaking_node();
        let (sum, breaks_ties) = voters.into_iter().fold((0, false), |(sum, breaks_ties), voter| {
            (sum + self.votes_of(voter), breaks_ties || Some(voter) == tie_breaker)
        });
        sum >= self.quorum() || breaks_ties && sum * 2 == self.expected_votes()
    }

    pub fn tie_breaking_node(&self) -> Option<NodeId> {
        let mut nodes = self.votes.keys().copied().filter(|node| self.counts(*node));
        match self.tie_breaker? {
            TieBreaker::Lowest => nodes.next(),
            TieBreaker::Highest => nodes.next_back(),
            TieBreaker::Node(chosen) => nodes.find(|node| *node == chosen),
        }
    }

    /// Whether this is a cluster of two equal nodes without a witness or a tie breaker. Neither node has quorum alone, so one
    /// continues only after the other was fenced or left cleanly.
    pub fn is_pair(&self) -> bool {
        self.votes.len() == 2
            && self.votes.values().min() == self.votes.values().max()
            && self.witness_votes == 0
            && self.tie_breaker.is_none()
            && self.expected_votes() == self.configured_votes()
    }

    /// The votes of a node or the witness, or 0 if it is not configured.
    pub fn votes_of(&self, node: NodeId) -> u32 {
        match node {
            WITNESS => self.witness_votes,
            _ => self.votes.get(&node).copied().filter(|_| self.counts(node)).unwrap_or_default(),
        }
    }

    /// The sum of the votes of `members`.
    pub fn votes_of_all(&self, members: &[Member]) -> u32 {
        members.iter().map(|member| self.votes_of(member.node)).sum()
    }

    /// Whether the two stem from the same settings.
    pub fn is_configured_like(&self, other: &Self) -> bool {
        self.votes == other.votes
            && (self.witness_votes, self.expected_votes, self.tie_breaker)
                == (other.witness_votes, other.expected_votes, other.tie_breaker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The other node could otherwise fence it after it has written alone, and go on with outdated data.
    #[test]
    fn a_node_with_a_quorum_of_its_own_is_not_one_of_a_pair() {
        let rule = QuorumRule { votes: [(1, 1), (2, 2)].into(), ..QuorumRule::default() };
        assert!(rule.is_quorum([2]));
        assert!(!rule.is_pair());
        assert!(QuorumRule::of_equals(2, 0).is_pair());
    }

    #[test]
    fn of_two_complementary_sets_at_most_one_is_a_quorum_and_a_tie_breaker_leaves_no_tie() {
        let standing = Standing { number: 1, nodes: [2, 3].into() };
        for tie_breaker in
            [None, Some(TieBreaker::Lowest), Some(TieBreaker::Highest), Some(TieBreaker::Node(3))]
        {
            for standing in [None, Some(standing.clone())] {
                let rule = QuorumRule { tie_breaker, standing, ..QuorumRule::of_equals(4, 0) };
                for bits in 0..16 {
                    let side = |bit| rule.is_quorum((1..=4).filter(|node| bits >> (node - 1) & 1 == bit));
                    assert!(
                        !(side(0) && side(1)) && (tie_breaker.is_none() || side(0) || side(1)),
                        "{rule:?} {bits}"
                    );
                }
            }
        }
    }
}
