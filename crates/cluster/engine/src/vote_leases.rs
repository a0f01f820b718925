//! The votes that a node or witness has given. Until a vote expires, the voter supports no view that excludes
//! its holder.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_format::Member;
use units::Instant;

/// The expiry time of the vote given to each member.
#[derive(Debug, Default)]
pub(crate) struct VoteLeases {
    until: BTreeMap<Member, Instant>,
}

impl VoteLeases {
    /// Whether every unexpired vote that this voter has given went to one of `members`.
    pub fn are_within(&self, now: Instant, members: &[Member]) -> bool {
        self.until.iter().all(|(holder, until)| *until <= now || members.contains(holder))
    }

    /// Records a vote for `to` that binds the voter for `duration`.
    pub fn grant(&mut self, now: Instant, to: Member, duration: Duration) {
        self.until.retain(|_, until| *until > now);
        // An earlier vote may have been given under a longer token timeout.
        let until = self.until.entry(to).or_default();
        *until = (*until).max(now + duration);
    }

    /// Cancels the vote of a member that was fenced or left cleanly.
    pub fn release(&mut self, gone: Member) {
        self.until.remove(&gone);
    }

    pub fn last_expiry(&self) -> Instant {
        self.until.values().copied().max().unwrap_or_default()
    }

    /// When the next unexpired vote expires.
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        self.until.values().copied().filter(|until| *until > now).min()
    }
}
