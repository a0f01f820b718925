//! Settings that change, or differ from those of other nodes.

use std::time::Duration;

use cluster_format::{Config, NodeId, QuorumRule, Terms, WITNESS, vote_lease_duration};
use units::Instant;

use super::{Membership, Peer, pause};
use crate::known_terms::Mismatch;

impl Membership {
    /// Extends the silence after the start, because the previous incarnation had this longer token timeout.
    pub fn honour_earlier_token(&mut self, now: Instant, token: Duration) {
        self.silent_until = self.silent_until.max(now + vote_lease_duration(token));
        self.next_heartbeat = self.silent_until;
        self.deadline = self.silent_until;
    }

    /// The rule by which this node counts votes now.
    pub fn rule(&self) -> &QuorumRule {
        &self.terms.own().rule
    }

    /// The longest token timeout of a member. Votes may bind them, or be missing, for that long.
    pub fn longest_token(&self) -> Duration {
        self.member_heartbeats().map(pause).fold(self.terms.longest_token(&self.view.members), Duration::max)
    }

    /// A vote lasts for its voter's token timeout, so the shortest one sets the pace.
    pub fn heartbeat_interval(&self) -> Duration {
        let tokens =
            self.peers.values().map(|peer| self.terms.of(&peer.heartbeat).token).chain(self.witness_token);
        let shortest = tokens.fold(self.config.token, Duration::min);
        self.config.heartbeat_interval.mul_f64(shortest.div_duration_f64(self.config.token))
    }

    /// The members, and the former members that may still be running, whose settings differ from this node's.
    pub fn differing_nodes(&self) -> impl Iterator<Item = (NodeId, &Terms)> {
        self.terms.differing()
    }

    /// Why a node whose heartbeats arrive is kept out of the view, if that is for its settings.
    pub fn mismatch(&self, now: Instant, node: NodeId) -> Option<Mismatch> {
        let candidate = &self.peers.get(&node)?.heartbeat;
        if self.view.members.contains(&candidate.from) {
            return None;
        }
        let members = self.member_heartbeats().map(|it| (it.from.node, self.terms.of(it)));
        let witness = self.has_vote(now, WITNESS).then_some(WITNESS);
        let running = self.peers.keys().copied().chain([self.me.node]).chain(witness);
        self.terms.mismatch(candidate, members.chain([(self.me.node, self.terms.own())]), running)
    }

    /// Whether the view would go on with a write lease under other settings.
    pub fn would_keep_lease(&self, now: Instant, config: &Config, keeps_witness: bool) -> bool {
        let standing = self.rule().standing.clone().filter(|_| config.standing_window.is_some());
        let witness = (keeps_witness && self.has_vote(now, WITNESS)).then_some(WITNESS);
        let voters = self.view.members.iter().map(|member| member.node).chain(witness);
        self.is_sole
            || self.would_be_sole(now, config)
            || QuorumRule { standing, ..config.rule.clone() }.is_quorum(voters)
    }

    /// A node that writes alone may go on beside a partner that is off, or new and so unable to start without it.
    fn would_be_sole(&self, now: Instant, config: &Config) -> bool {
        let is_off = |node: &NodeId| self.gone.contains_key(node) || !self.config.rule.lists(*node);
        self.view.members == [self.me]
            && self.write_lease.until > now
            && config.rule.is_pair()
            && config.rule.votes.keys().all(|node| *node == self.me.node || is_off(node))
    }

    pub(super) fn reconfigure(&mut self, now: Instant, config: Config) {
        self.is_sole |= self.would_be_sole(now, &config);
        self.terms.replace_own(now, config.terms(), config.standing_window.is_some());
        self.peers.retain(|node, _| config.rule.lists(*node));
        self.gone.retain(|node, _| config.rule.lists(*node));
        // Their holders would count the votes given so far by the new token timeout.
        self.peers.values_mut().for_each(|peer| peer.granted_ns = None);
        self.config = config;
        self.witness_token = None;
    }

    pub(super) fn learn_terms(&mut self) {
        for Peer { heartbeat, .. } in self.peers.values() {
            if self.view.members.contains(&heartbeat.from) && !self.is_gone(heartbeat.from) {
                self.terms.remember(heartbeat);
                let standing = heartbeat.terms.as_ref().and_then(|terms| terms.rule.standing.as_ref());
                standing
                    .filter(|_| self.config.standing_window.is_some())
                    .into_iter()
                    .for_each(|it| self.terms.stand(it));
            }
        }
    }

    /// Applies Corosync's `last_man_standing` option.
    pub(super) fn follow_standing(&mut self, now: Instant) {
        let has_lease = self.write_lease.view == self.view.id && self.write_lease.until > now;
        if let Some((window, since)) = self.config.standing_window.zip(self.agreed_since)
            && has_lease
        {
            self.terms.follow_view(self.view.id.number, &self.view.members, now.since(since) >= window);
        }
    }
}
