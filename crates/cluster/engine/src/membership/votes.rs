//! When a node gives its vote, and when the votes that it holds make a write lease.

use cluster_format::{Heartbeat, Member, QuorumRule};
use units::Instant;

use super::{Action, Membership, WriteLease};

impl Membership {
    /// Accepts the vote in a heartbeat from the current view. The vote lasts one token timeout of its voter, counted from
    /// when this node sent the heartbeat that the vote answers.
    pub(super) fn take_vote(&mut self, heartbeat: &Heartbeat) {
        let granted = heartbeat.entry(self.me).and_then(|entry| entry.granted_ns).map(Instant);
        if let Some(sent) = granted
            && heartbeat.view == self.view.id
        {
            let until = self.votes.entry(heartbeat.from.node).or_default();
            *until = (*until).max(sent + self.terms.of(heartbeat).token);
            self.terms.acknowledge(heartbeat.from.node, sent);
        }
    }

    pub(super) fn gives_votes(&self, now: Instant) -> bool {
        self.is_admitted
            && now >= self.silent_until
            && !self.hears_other_writer()
            && self.vote_leases.are_within(now, &self.view.members)
    }

    /// Whether this node has just started, and hears a node that has written in a view without it. That one may be going on
    /// without a quorum, or by another rule.
    fn hears_other_writer(&self) -> bool {
        let peers = self.peers.values().map(|peer| (peer.heartbeat.from, peer.heartbeat.has_written()));
        let mut all =
            peers.chain(self.overheard.values().map(|(from, has_written, _)| (*from, *has_written)));
        self.write_lease == WriteLease::default()
            && all.any(|(from, has_written)| has_written && !self.view.members.contains(&from))
    }

    /// Applies Corosync's `wait_for_all` option. After a restart, this node may vote for quorum once its
    /// membership view contains all nodes. It may also vote if some peers in the view may already vote and
    /// have voted only for nodes in the view. Only then is it certain that no node known before the restart
    /// still writes in another view.
    ///
    /// Without the option, one of two nodes first gives its peer the time to answer, because it may then fence it.
    pub(super) fn admit(&mut self, now: Instant) {
        let has_waited = !self.config.waits_for_all
            && self.peers.is_empty()
            && self.overheard.is_empty()
            && now >= self.silent_until + self.config.token * 2;
        let is_complete = self.view.members.len() == self.config.rule.votes.len();
        let here = || self.proposed_peers().filter(|heartbeat| heartbeat.view == self.view.id);
        let is_let_in = here().any(|heartbeat| heartbeat.is_admitted)
            && here().filter(|heartbeat| heartbeat.is_admitted).all(|heartbeat| heartbeat.is_unbound);
        self.is_admitted |= is_complete || is_let_in || has_waited;
    }

    pub(super) fn count_votes(&mut self, now: Instant, out: &mut Vec<Action>) {
        if self.gives_votes(now) {
            self.votes.insert(self.me.node, now + self.config.token);
        }
        let quorum_until = self.quorum_until();
        self.is_sole &= quorum_until <= now;
        let until = quorum_until.max(self.alone_until()).max(self.sole_until());
        let lease = WriteLease { view: self.view.id, until };
        if until > now && lease != self.write_lease {
            self.write_lease = lease;
            self.record_write_view(lease.view);
            out.push(Action::WriteLease(lease));
        }
    }

    /// The time until which this node holds a quorum of votes under every rule that it knows.
    fn quorum_until(&self) -> Instant {
        let mut votes: Vec<_> = self.votes.iter().map(|(node, until)| (*until, *node)).collect();
        votes.sort_unstable_by(|a, b| b.cmp(a));
        let until = |rule: &QuorumRule| {
            let count =
                (1..=votes.len()).find(|count| rule.is_quorum(votes[..*count].iter().map(|(_, node)| *node)));
            count.map(|count| votes[count - 1].0).unwrap_or_default()
        };
        self.terms.rules().map(|rule| until(&rule)).min().unwrap_or_default()
    }

    /// The write lease deadline for a node that is alone in a two-node cluster because its peer was fenced or
    /// left cleanly. Zero in all other cases.
    fn alone_until(&self) -> Instant {
        let is_alone = self.is_pair() && self.view.members == [self.me];
        let other = self.config.rule.votes.keys().find(|node| **node != self.me.node);
        let is_gone = other.is_some_and(|other| self.gone.contains_key(other));
        let mine = self.votes.get(&self.me.node).copied();
        mine.filter(|_| is_alone && is_gone).unwrap_or_default()
    }

    /// The time until which all members of a sole view vote for this node. Zero in any other view.
    fn sole_until(&self) -> Instant {
        let vote = |member: &Member| self.votes.get(&member.node).copied().unwrap_or_default();
        self.view.members.iter().map(vote).min().filter(|_| self.is_sole).unwrap_or_default()
    }
}
