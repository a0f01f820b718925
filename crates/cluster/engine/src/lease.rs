//! A small shared disk as the witness: the view that holds its one record has its vote.
//!
//! A lease by reads and writes alone (Chockler and Malkhi, "Light-Weight Leases for Storage-Centric Coordination"; sanlock's delta leases),
//! for no disk compares before it writes, and a write may arrive long after whoever sent it is dead.
//!
//! *Holding.* The view's representative writes a greater count each time it has read its own record. That holds until a `token` after that
//! read was begun; the other members see the count grow.
//!
//! *Claiming.* A record that has not changed for longer than any `token` by any clock may be replaced. Whoever does waits as long again
//! without a write, and has the lease if his record is still there. Whoever comes too late with a renewal has to claim anew.

use std::time::Duration;

use cluster_format::{Beat, History, LeaseRecord, Member, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::membership::View;

/// One node's part.
#[derive(Debug)]
pub struct Lease {
    config: Config,
    me: Member,
    seen: Option<Seen>,
    /// Whose it was before this node has claimed it.
    former: History,
    role: Role,
}

/// What was read last.
#[derive(Clone, Copy, Debug)]
struct Seen {
    record: LeaseRecord,
    /// It was there then already.
    since: Instant,
    /// When that read was begun.
    began: Instant,
}

#[derive(Debug)]
enum Role {
    Nothing,
    /// This was written by then, and must stay as it is.
    Claims(LeaseRecord, Instant),
    /// Until then.
    Holds(Instant),
}

impl Lease {
    /// Of a node that knows nothing of the disk yet.
    pub fn new(config: Config, me: Member) -> Self {
        Self { config, me, seen: None, former: History::default(), role: Role::Nothing }
    }

    /// Takes what a read that was begun at `began` has found. What is to be written now, if anything, and the disk's vote for this node.
    pub fn read(
        &mut self,
        began: Instant,
        now: Instant,
        record: LeaseRecord,
        view: &View,
        weight: u32,
    ) -> (Option<LeaseRecord>, Option<Beat>) {
        let before = self.seen.replace(Seen { record, since: now, began });
        let since = before.filter(|before| before.record == record).map_or(now, |before| before.since);
        self.seen = Some(Seen { record, since, began });
        let is_representative = view.id.representative == self.me;
        if record.view == view.id && !is_representative {
            // It has grown since the read before was begun, and never was anything else in between that counts.
            let grown = before.filter(|before| {
                record.is_held && before.record.view == view.id && before.record.count < record.count
            });
            return (None, grown.map(|before| self.vote(view, before.began, record.former)));
        }
        if !is_representative || !self.needs_it(view) {
            self.role = Role::Nothing;
            return (None, None);
        }
        let next = |former| LeaseRecord { view: view.id, count: record.count + 1, is_held: true, former };
        let binding = self.config.binding();
        match self.role {
            Role::Holds(until) if record.view == view.id && now < until => {
                return (Some(next(record.former)), None);
            }
            Role::Claims(own, written) if record == own => {
                return ((began >= written + binding).then_some(next(self.former)), None);
            }
            _ => self.role = Role::Nothing,
        }
        // Whoever just claims it is given the time; whoever has nothing to lose lets others go first.
        let patience = binding * if record.is_held { 1 } else { 2 } + self.courtesy(weight);
        let is_free = began.since(since) >= patience;
        let former = match record {
            _ if record.view == view.id || record == LeaseRecord::default() => record.former,
            LeaseRecord { is_held: true, view, .. } => record.former.with(view),
            // Whoever wanted it may have written that too late, over the record of somebody who had it.
            _ => record.former.with(unknown(view, now)),
        };
        (is_free.then_some(LeaseRecord { is_held: false, ..next(former) }), None)
    }

    /// A record that [`Lease::read`] wanted is on the disk: the vote that comes with it.
    pub fn wrote(&mut self, record: LeaseRecord, now: Instant, view: &View) -> Option<Beat> {
        let began = self.seen?.began;
        let until = began + self.config.token;
        if record.view != view.id {
            // What it was written for is over.
            self.role = Role::Nothing;
            return None;
        }
        if record.is_held && now < until {
            self.role = Role::Holds(until);
            return Some(self.vote(view, began, record.former));
        }
        self.seen = Some(Seen { record, since: now, began });
        // Somebody may have had it since that read, and this write has covered his.
        self.former = if now < until { record.former } else { record.former.with(unknown(view, now)) };
        // Too late to be sure that nobody else has it.
        self.role = Role::Claims(record, now);
        None
    }

    /// With its votes there is a majority, and without them there is none.
    fn needs_it(&self, view: &View) -> bool {
        let (own, quorum) = (self.config.votes_of_all(&view.members), self.config.quorum());
        own < quorum && own + self.config.witness_votes >= quorum
    }

    fn courtesy(&self, weight: u32) -> Duration {
        let place =
            self.config.votes.keys().position(|node| *node == self.me.node).unwrap_or_default() as u32;
        let idle = if weight == 0 { self.config.token / 2 } else { Duration::ZERO };
        idle + self.config.beat_interval * place
    }

    /// As a witness on the network would say it.
    fn vote(&self, view: &View, granted: Instant, permitted: History) -> Beat {
        let row = Row { member: self.me, is_heard: true, granted_ns: Some(granted.0), ..Row::default() };
        let from = Member { node: WITNESS, life: 0 };
        Beat { from, sent_ns: granted.0, view: view.id, permitted, rows: vec![row], ..Beat::default() }
    }
}

/// A view that nobody knows: others may have gone on without this one.
fn unknown(view: &View, now: Instant) -> ViewId {
    ViewId { number: view.id.number, representative: Member { node: WITNESS, life: now.0 } }
}
