//! A small shared disk as the witness: the view that holds the disk's lease record has its vote.
//!
//! The lease uses only reads and writes (Chockler and Malkhi, "Light-Weight Leases for Storage-Centric
//! Coordination"; sanlock's delta leases), because a disk has no compare-and-swap and a write may land long
//! after its sender has died.
//!
//! *Holding.* Each time the view's coordinator reads its own record, it writes a higher count. The lease then
//! lasts for one `token` from the start of that read. The other members see the count grow.
//!
//! *Claiming.* A record that has not changed for longer than `token` on any clock may be overwritten. The
//! claimant waits as long again without writing, and holds the lease if its record is still there. A holder
//! that renews too late must claim again.

use std::time::Duration;

use cluster_format::{Beat, History, LeaseRecord, Member, Row, ViewId};
use units::Instant;

use crate::config::{Config, WITNESS};
use crate::membership::View;

/// One node's state machine for the witness disk's lease. The caller reads the record periodically and writes
/// the records that this type asks for.
#[derive(Debug)]
pub struct Lease {
    config: Config,
    me: Member,
    seen: Option<Seen>,
    /// The views that held the lease before this node claimed it.
    former: History,
    role: Role,
}

/// The result of the latest read of the lease record.
#[derive(Clone, Copy, Debug)]
struct Seen {
    record: LeaseRecord,
    /// When this record was first seen.
    since: Instant,
    /// When the latest read was started.
    began: Instant,
}

#[derive(Debug)]
enum Role {
    Nothing,
    /// This claim record was on the disk by the given time, and must stay unchanged for a lease period.
    Claims(LeaseRecord, Instant),
    /// This node holds the lease until the given time.
    Holds(Instant),
}

impl Lease {
    /// Creates the state of a node that has not read the disk yet.
    pub fn new(config: Config, me: Member) -> Self {
        Self { config, me, seen: None, former: History::default(), role: Role::Nothing }
    }

    /// Processes the `record` from a read that started at `began`. Returns the record to write now, if any,
    /// and the disk's vote for this node as a witness heartbeat.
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
            // The coordinator renewed the lease after the previous read started, so the vote counts from that
            // time.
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
        // Give a pending claim twice the time, and let nodes with more resources at stake go first.
        let patience = binding * if record.is_held { 1 } else { 2 } + self.courtesy(weight);
        let is_free = began.since(since) >= patience;
        let former = match record {
            _ if record.view == view.id || record == LeaseRecord::default() => record.former,
            LeaseRecord { is_held: true, view, .. } => record.former.with(view),
            // The claim may have been a late write that overwrote an actual holder's record.
            _ => record.former.with(unknown(view, now)),
        };
        (is_free.then_some(LeaseRecord { is_held: false, ..next(former) }), None)
    }

    /// Processes the completed write of a record from [`DiskLease::handle_read`]. Returns the disk's vote if
    /// the lease is now held.
    pub fn wrote(&mut self, record: LeaseRecord, now: Instant, view: &View) -> Option<Beat> {
        let began = self.seen?.began;
        let until = began + self.config.token;
        if record.view != view.id {
            // The view has changed since the write was issued.
            self.role = Role::Nothing;
            return None;
        }
        if record.is_held && now < until {
            self.role = Role::Holds(until);
            return Some(self.vote(view, began, record.former));
        }
        self.seen = Some(Seen { record, since: now, began });
        // Another view may have held the lease since that read, and this write would have hidden its record.
        self.former = if now < until { record.former } else { record.former.with(unknown(view, now)) };
        // A claim, or a renewal that came too late, must survive a full waiting period.
        self.role = Role::Claims(record, now);
        None
    }

    /// Whether the view has quorum with the disk's votes but not without them.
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

    /// Builds the heartbeat that a network witness would send for this vote.
    fn vote(&self, view: &View, granted: Instant, permitted: History) -> Beat {
        let row = Row { member: self.me, is_heard: true, granted_ns: Some(granted.0), ..Row::default() };
        let from = Member { node: WITNESS, life: 0 };
        Beat { from, sent_ns: granted.0, view: view.id, permitted, rows: vec![row], ..Beat::default() }
    }
}

/// A view id that no node knows. In a history, it makes every node assume that it may have been evicted.
fn unknown(view: &View, now: Instant) -> ViewId {
    ViewId { number: view.id.number, representative: Member { node: WITNESS, life: now.0 } }
}
