//! The network witness (like corosync-qnetd): it runs no resources, and its vote breaks the tie between two
//! halves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{
    Config, Heartbeat, Member, NodeId, PeerEntry, Terms, ViewHistory, ViewId, WITNESS, vote_lease_duration,
};
use units::Instant;

use crate::vote_leases::VoteLeases;

/// The latest heartbeat that the witness received from one node, with its arrival time.
#[derive(Debug)]
struct Report {
    received_at: Instant,
    heartbeat: Heartbeat,
}

/// The quorum witness: a tie-breaking voter outside the cluster. It has no timers: it only answers
/// heartbeats, and votes for one membership view at a time.
#[derive(Debug)]
pub struct Witness {
    config: Config,
    terms: Arc<Terms>,
    me: Member,
    silent_until: Instant,
    reports: BTreeMap<NodeId, Report>,
    /// The id and the members of the membership view that the quorum witness currently votes for.
    supported: Option<(ViewId, Vec<Member>)>,
    vote_leases: VoteLeases,
    /// The membership views that had quorum with the witness's vote. Nodes use this history to detect that
    /// they were evicted from the cluster.
    write_history: ViewHistory,
}

impl Witness {
    /// Starts a witness with the view history that it saved before its restart. It cannot recall its earlier
    /// votes, so it stays silent until they have expired.
    pub fn new(config: Config, incarnation: u64, now: Instant, write_history: ViewHistory) -> Self {
        Self {
            silent_until: now + config.vote_lease_duration(),
            me: Member { node: WITNESS, incarnation },
            terms: Arc::new(config.terms()),
            config,
            reports: BTreeMap::new(),
            supported: None,
            vote_leases: VoteLeases::default(),
            write_history,
        }
    }

    /// Returns the membership views that had quorum with this witness's vote. The caller must save them to
    /// disk before it sends the witness's reply to a node.
    pub fn write_history(&self) -> ViewHistory {
        self.write_history
    }

    /// Processes a node's heartbeat and returns the reply to that node, if any.
    pub fn handle_heartbeat(&mut self, now: Instant, heartbeat: Heartbeat) -> Option<Heartbeat> {
        let from = heartbeat.from;
        let sent_ns = heartbeat.sent_ns;
        let view = heartbeat.view;
        let terms = Arc::clone(heartbeat.terms.as_ref().unwrap_or(&self.terms));
        if !self.config.rule.lists(from.node) || self.is_stale(&heartbeat) {
            return None;
        }
        for gone in heartbeat.members(|entry| entry.is_gone) {
            self.vote_leases.release(gone);
        }
        if heartbeat.is_leaving {
            self.vote_leases.release(from);
            self.reports.remove(&from.node);
            return None;
        }
        self.reports.insert(from.node, Report { received_at: now, heartbeat });
        if now < self.silent_until {
            return None;
        }
        self.choose_view(now);
        let (supported, members) = self.supported.as_ref()?;
        let gives =
            view == *supported && members.contains(&from) && self.vote_leases.are_within(now, members);
        if gives {
            self.vote_leases.grant(now, from, self.config.vote_lease_duration());
            // A view without quorum even with this vote cannot write, so it need not be recorded.
            if terms.rule.is_quorum(members.iter().map(|member| member.node).chain([WITNESS])) {
                self.write_history = self.write_history.with(view);
            }
        }
        let granted_ns = gives.then_some(sent_ns);
        let entry = PeerEntry { member: from, is_reachable: true, granted_ns, ..PeerEntry::default() };
        let view = *supported;
        let write_history = self.write_history;
        Some(Heartbeat { sent_ns: now.0, view, write_history, entries: vec![entry], ..self.introduction() })
    }

    /// A reply without a vote, which tells a node the terms of this witness.
    pub fn introduction(&self) -> Heartbeat {
        Heartbeat {
            from: self.me,
            terms: Some(Arc::clone(&self.terms)),
            reads_terms: true,
            ..Heartbeat::default()
        }
    }

    /// Extends the silence after the start, because the previous incarnation had this longer token timeout.
    pub fn honour_earlier_token(&mut self, now: Instant, token: Duration) {
        self.silent_until = self.silent_until.max(now + vote_lease_duration(token));
    }

    fn is_stale(&self, heartbeat: &Heartbeat) -> bool {
        let known = self.reports.get(&heartbeat.from.node);
        known.is_some_and(|known| {
            known.heartbeat.from == heartbeat.from && known.heartbeat.sent_ns >= heartbeat.sent_ns
        })
    }

    /// Chooses the membership view that the witness votes for. The current choice stays while any node is in
    /// that view. Otherwise the view with the most votes wins, then the highest weight, then the lowest node
    /// id.
    fn choose_view(&mut self, now: Instant) {
        self.reports.retain(|_, report| now.since(report.received_at) < self.config.token);
        let views = || self.reports.values().map(|report| &report.heartbeat);
        if let Some((supported, _)) = &self.supported
            && views().any(|heartbeat| heartbeat.view == *supported)
        {
            return;
        }
        let best = views().max_by_key(|heartbeat| {
            let members: Vec<_> = heartbeat.members(|entry| entry.is_in_view).collect();
            (self.config.rule.votes_of_all(&members), heartbeat.weight, Reverse(heartbeat.from))
        });
        self.supported =
            best.map(|heartbeat| (heartbeat.view, heartbeat.members(|entry| entry.is_in_view).collect()));
    }
}
