//! The network witness (like corosync-qnetd): it runs no resources, and its vote breaks the tie between two
//! halves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cluster_format::{Beat, History, Member, NodeId, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::promises::Promises;

/// The latest heartbeat from one node.
#[derive(Debug)]
struct Report {
    heard_at: Instant,
    beat: Beat,
}

/// The witness of one cluster. It has no timers: it only answers heartbeats, and votes for one view at a
/// time.
#[derive(Debug)]
pub struct Witness {
    config: Config,
    me: Member,
    speaks_from: Instant,
    reports: BTreeMap<NodeId, Report>,
    /// The view that currently gets the witness's vote, and its members.
    supported: Option<(ViewId, Vec<Member>)>,
    promises: Promises,
    /// The views that had quorum with the witness's vote. Nodes use it to detect that they were evicted.
    served: History,
}

impl Witness {
    /// Starts a witness with the history that it persisted earlier. It cannot recall its earlier votes, so it
    /// stays silent until they have expired.
    pub fn new(config: Config, life: u64, now: Instant, served: History) -> Self {
        Self {
            speaks_from: now + config.binding(),
            me: Member { node: WITNESS, life },
            config,
            reports: BTreeMap::new(),
            supported: None,
            promises: Promises::default(),
            served,
        }
    }

    /// The views that had quorum with this witness. The caller must persist this before sending a reply.
    pub fn served(&self) -> History {
        self.served
    }

    /// Processes a node's heartbeat and returns the reply to that node, if any.
    pub fn answer(&mut self, now: Instant, beat: Beat) -> Option<Beat> {
        let (from, sent_ns, view) = (beat.from, beat.sent_ns, beat.view);
        if !self.config.votes.contains_key(&from.node) || self.is_old(&beat) {
            return None;
        }
        for gone in beat.members(|row| row.is_gone) {
            self.promises.release(gone);
        }
        if beat.leaves {
            self.promises.release(from);
            self.reports.remove(&from.node);
            return None;
        }
        self.reports.insert(from.node, Report { heard_at: now, beat });
        if now < self.speaks_from {
            return None;
        }
        self.choose(now);
        let (supported, members) = self.supported.as_ref()?;
        let gives = view == *supported && members.contains(&from) && self.promises.are_within(now, members);
        if gives {
            self.promises.give(now, from, self.config.binding());
            // A view without quorum even with this vote cannot write, so it need not be recorded.
            let votes = self.config.votes_of_all(members) + self.config.witness_votes;
            if votes >= self.config.quorum() {
                self.served = self.served.with(view);
            }
        }
        let granted_ns = gives.then_some(sent_ns);
        let row = Row { member: from, is_heard: true, granted_ns, ..Row::default() };
        let (view, permitted) = (*supported, self.served);
        Some(Beat { from: self.me, sent_ns: now.0, view, permitted, rows: vec![row], ..Beat::default() })
    }

    fn is_old(&self, beat: &Beat) -> bool {
        let known = self.reports.get(&beat.from.node);
        known.is_some_and(|known| known.beat.from == beat.from && known.beat.sent_ns >= beat.sent_ns)
    }

    /// Keeps the supported view while any node is in it. Otherwise picks the view with the most votes, then
    /// the highest weight, then the lowest node id.
    fn choose(&mut self, now: Instant) {
        self.reports.retain(|_, report| now.since(report.heard_at) < self.config.token);
        let views = || self.reports.values().map(|report| &report.beat);
        if let Some((supported, _)) = &self.supported
            && views().any(|beat| beat.view == *supported)
        {
            return;
        }
        let best = views().max_by_key(|beat| {
            let members: Vec<_> = beat.members(|row| row.is_in_view).collect();
            (self.config.votes_of_all(&members), beat.weight, Reverse(beat.from))
        });
        self.supported = best.map(|beat| (beat.view, beat.members(|row| row.is_in_view).collect()));
    }
}
