//! The witness: it runs nothing, and its vote decides between two halves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cluster_format::{Beat, History, Member, NodeId, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::promises::Promises;

/// What a node has said last.
#[derive(Debug)]
struct Report {
    heard_at: Instant,
    beat: Beat,
}

/// One cluster's witness: it answers each beat, and does nothing by itself.
#[derive(Debug)]
pub struct Witness {
    config: Config,
    me: Member,
    speaks_from: Instant,
    reports: BTreeMap<NodeId, Report>,
    /// The view that has its vote, and who is in it.
    supported: Option<(ViewId, Vec<Member>)>,
    promises: Promises,
    /// The views that could write with its vote: whoever has it now may have been passed over by them.
    served: History,
}

impl Witness {
    /// A witness that starts now, and has `served` before. It does not remember what it had promised, so it gives nothing until that has run out.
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

    /// What is to be there when it starts again. An answer may be sent only when this is stable.
    pub fn served(&self) -> History {
        self.served
    }

    /// Takes a node's beat; the answer is for that node.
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
            // Too few to write also with this vote do nothing that anybody has to hear of.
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

    /// A view is supported for as long as anybody is in it. Then the largest follows; of equal ones that of whoever has more to lose,
    /// and then the smallest number.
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
