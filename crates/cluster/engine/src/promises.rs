//! To whom a vote was given: until that has run out, no view without him gets it.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_format::Member;
use units::Instant;

#[derive(Debug, Default)]
pub(crate) struct Promises {
    until: BTreeMap<Member, Instant>,
}

impl Promises {
    /// Whether nobody but these holds a promise.
    pub fn are_within(&self, now: Instant, members: &[Member]) -> bool {
        self.until.iter().all(|(holder, until)| *until <= now || members.contains(holder))
    }

    /// Gives a vote.
    pub fn give(&mut self, now: Instant, to: Member, binding: Duration) {
        self.until.retain(|_, until| *until > now);
        self.until.insert(to, now + binding);
    }

    /// This member writes nothing any more.
    pub fn release(&mut self, gone: Member) {
        self.until.remove(&gone);
    }

    /// When the next one runs out.
    pub fn next_end(&self, now: Instant) -> Option<Instant> {
        self.until.values().copied().filter(|until| *until > now).min()
    }
}
