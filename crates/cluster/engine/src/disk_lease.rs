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

use std::sync::Arc;
use std::time::Duration;

use cluster_format::{Config, Heartbeat, LeaseRecord, Member, PeerEntry, ViewHistory, ViewId, WITNESS};
use units::Instant;

use crate::membership::View;

/// One node's state machine for the witness disk's lease. The caller reads the record periodically and writes
/// the records that this type asks for.
#[derive(Debug)]
pub struct DiskLease {
    config: Config,
    me: Member,
    last_read: Option<LastRead>,
    /// The membership views that held the witness disk's lease before this node claimed it.
    former_holders: ViewHistory,
    /// A record that tells of no eviction, because this node has had a write lease since it was written.
    outdated: Option<LeaseRecord>,
    state: LeaseState,
}

/// The result of the latest read of the witness disk's lease record.
#[derive(Clone, Copy, Debug)]
struct LastRead {
    record: LeaseRecord,
    /// When the witness disk was first seen to contain this lease record.
    since: Instant,
    /// When the latest read of the witness disk was started.
    began: Instant,
}

#[derive(Debug)]
enum LeaseState {
    Idle,
    /// This node is claiming the lease: its record was on the witness disk by the given time, and must stay
    /// unchanged for one lease period.
    Claiming(LeaseRecord, Instant),
    /// This node holds the witness disk's lease until the given time.
    Holding(Instant),
}

impl DiskLease {
    /// Creates the lease state machine of a node that has not read the witness disk yet.
    pub fn new(config: Config, me: Member) -> Self {
        Self {
            config,
            me,
            last_read: None,
            former_holders: ViewHistory::default(),
            outdated: None,
            state: LeaseState::Idle,
        }
    }

    /// Processes the lease `record` that was read from the witness disk by a read that started at `began`.
    /// Returns the record to write to the disk now, if any, and the disk's vote for this node, in the form of
    /// the heartbeat that a network witness would send.
    pub fn handle_read(
        &mut self,
        began: Instant,
        now: Instant,
        record: LeaseRecord,
        view: &View,
        weight: u32,
    ) -> (Option<LeaseRecord>, Option<Heartbeat>) {
        let before = self.last_read.replace(LastRead { record, since: now, began });
        let since = before.filter(|before| before.record == record).map_or(now, |before| before.since);
        self.last_read = Some(LastRead { record, since, began });
        let is_coordinator = view.id.coordinator == self.me;
        if record.view == view.id && !is_coordinator {
            // The coordinator renewed the lease after the previous read started, so the vote counts from that
            // time.
            let grown = before.filter(|before| {
                record.is_held && before.record.view == view.id && before.record.count < record.count
            });
            return (None, grown.map(|before| self.vote(view, before.began, record.former_holders)));
        }
        if !is_coordinator || !self.needs_disk_vote(view) {
            self.state = LeaseState::Idle;
            return (None, None);
        }
        let next = |former_holders| LeaseRecord {
            view: view.id,
            count: record.count + 1,
            is_held: true,
            former_holders,
        };
        let lease_duration = self.config.vote_lease_duration();
        match self.state {
            LeaseState::Holding(until) if record.view == view.id && now < until => {
                return (Some(next(record.former_holders)), None);
            }
            LeaseState::Claiming(own, written) if record == own => {
                return ((began >= written + lease_duration).then_some(next(self.former_holders)), None);
            }
            _ => self.state = LeaseState::Idle,
        }
        // Give a pending claim twice the time, and let nodes with more resources at stake go first.
        let expiry = lease_duration * if record.is_held { 1 } else { 2 } + self.claim_backoff(weight);
        let is_free = began.since(since) >= expiry;
        let former = match record {
            _ if self.outdated == Some(record) => ViewHistory::default(),
            _ if record.view == view.id || record == LeaseRecord::default() => record.former_holders,
            LeaseRecord { is_held: true, view, .. } => record.former_holders.with(view),
            // The claim may have been a late write that overwrote an actual holder's record.
            _ => record.former_holders.with(unknown_view(view, now)),
        };
        (is_free.then_some(LeaseRecord { is_held: false, ..next(former) }), None)
    }

    /// Says that this node holds a write lease now, after the latest read. Whichever views have held the disk before, it has not
    /// missed their writes.
    pub fn note_write_lease(&mut self) {
        self.outdated = self.last_read.map(|read| read.record);
    }

    /// Processes the completed write of a record from [`DiskLease::handle_read`]. Returns the disk's vote if
    /// the lease is now held.
    pub fn handle_write(&mut self, record: LeaseRecord, now: Instant, view: &View) -> Option<Heartbeat> {
        let began = self.last_read?.began;
        let until = began + self.config.token;
        if record.view != view.id {
            // The view has changed since the write was issued.
            self.state = LeaseState::Idle;
            return None;
        }
        if record.is_held && now < until {
            self.state = LeaseState::Holding(until);
            return Some(self.vote(view, began, record.former_holders));
        }
        self.last_read = Some(LastRead { record, since: now, began });
        // Another view may have held the lease since that read, and this write would have hidden its record.
        self.former_holders = if now < until {
            record.former_holders
        } else {
            record.former_holders.with(unknown_view(view, now))
        };
        // A claim, or a renewal that came too late, must survive a full waiting period.
        self.state = LeaseState::Claiming(record, now);
        None
    }

    /// Whether the view has quorum with the witness disk's votes but not without them.
    fn needs_disk_vote(&self, view: &View) -> bool {
        let own = self.config.rule.votes_of_all(&view.members);
        let quorum = self.config.rule.quorum();
        own < quorum && own + self.config.rule.witness_votes >= quorum
    }

    fn claim_backoff(&self, weight: u32) -> Duration {
        let rank =
            self.config.rule.votes.keys().position(|node| *node == self.me.node).unwrap_or_default() as u32;
        let idle = if weight == 0 { self.config.token / 2 } else { Duration::ZERO };
        idle + self.config.heartbeat_interval * rank
    }

    /// Builds the heartbeat that a network witness would send to vote for `view`, so that membership can
    /// treat the witness disk alike.
    fn vote(&self, view: &View, granted: Instant, write_history: ViewHistory) -> Heartbeat {
        let row = PeerEntry {
            member: self.me,
            is_reachable: true,
            granted_ns: Some(granted.0),
            ..PeerEntry::default()
        };
        let from = Member { node: WITNESS, incarnation: 0 };
        Heartbeat {
            from,
            sent_ns: granted.0,
            view: view.id,
            write_history,
            entries: vec![row],
            terms: Some(Arc::new(self.config.terms())),
            ..Heartbeat::default()
        }
    }
}

/// Makes up a view id that no node knows. Any node that finds it among the lease's former holders assumes
/// that it may have been evicted.
fn unknown_view(view: &View, now: Instant) -> ViewId {
    ViewId { number: view.id.number, coordinator: Member { node: WITNESS, incarnation: now.0 } }
}
