//! The changelogs (`trusted.afr.*`), in which bricks blame each other for missed changes.
//!
//! *Invariant:* a change is acknowledged only when a quorum blames each brick that has missed it. *Invariant:* a brick is blamed only
//! under a lock, and only if a brick that is not blamed has the change. So there is always a source to heal from.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request, Values, XattrOp};
use gluster_format::rpc::Caller;

use super::{Answers, DIRTY, Replicate};
use crate::inode::{DIRECTORY, FILE};
use crate::members::Members;

/// Of what a changelog tells, in the order of its three numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Counter {
    Data = 0,
    Metadata = 1,
    Entry = 2,
}

impl Counter {
    /// Whether a changelog says that something of this kind is missing.
    pub fn is_set(self, changelog: &[u8]) -> bool {
        let at = 4 * self as usize;
        changelog.get(at..at + 4).is_some_and(|number| number != [0; 4])
    }
}

/// A changelog's numbers, as they are added to those that are there.
fn counts(counters: &[Counter], by: i32) -> Value<'static> {
    let mut bytes = vec![0; 12];
    for counter in counters {
        bytes[4 * *counter as usize..][..4].copy_from_slice(&by.to_be_bytes());
    }
    Value::Binary(bytes.into())
}

/// What the changelogs of one inode say, for one counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    /// The bricks that have answered.
    pub told: Members,
    /// Those of them that none of them blames; for data, not an arbiter.
    pub sources: Members,
    /// The bricks that all of them blame.
    pub convicted: Members,
}

impl Replicate {
    /// The bricks that one brick's changelog blames.
    pub(super) fn blamed_in(&self, changelog: &Dict<'_>, counter: Counter) -> Members {
        let counts = |place: usize| changelog.get(&self.bricks[place].key).and_then(Value::as_bytes);
        if self.size() < 2 {
            return Members::NONE;
        }
        self.all().iter().filter(|place| counter.is_set(counts(*place).unwrap_or_default())).collect()
    }

    /// Reads the answers to an XATTROP, which have the new counts.
    pub(super) fn verdict(&self, answers: &Answers, counter: Counter) -> Verdict {
        let told = answers.succeeded();
        let sources = if counter == Counter::Data { told.and(self.with_contents()) } else { told };
        let mut verdict = Verdict { told, sources, convicted: self.all() };
        for (_, answer) in answers.each() {
            let reply = answer.read::<Reply<'_, Values<'_>>>();
            let blamed = reply.map_or(self.all(), |(reply, _)| self.blamed_in(&reply.body.values, counter));
            (verdict.sources, verdict.convicted) =
                (verdict.sources.minus(blamed), verdict.convicted.and(blamed));
        }
        verdict
    }

    /// Whoever misses a new inode misses everything of it. Gives the bricks that have recorded that.
    pub(super) async fn blame_for_all(
        &self,
        caller: &Caller<'_>,
        on: Members,
        missed: Members,
        gfid: Gfid,
        kind: u32,
    ) -> Members {
        let values = self.changelog(self.all_of(kind), 0, 1, missed);
        let request = |_| Request::XattrOp(XattrOp { gfid, values: values.clone(), ..XattrOp::default() });
        self.ask(on, caller, &[], request).await.succeeded()
    }

    /// What there is to an inode of a kind (`afr_mark_pending_changelog`).
    pub(super) const fn all_of(&self, kind: u32) -> &'static [Counter] {
        match kind {
            // That data is missing says of a directory that no list of names is complete.
            DIRECTORY if self.keeps_names => &[Counter::Data, Counter::Metadata, Counter::Entry],
            DIRECTORY => &[Counter::Metadata, Counter::Entry],
            FILE => &[Counter::Data, Counter::Metadata],
            _ => &[Counter::Metadata],
        }
    }

    /// What XATTROP adds.
    pub(super) fn changelog(
        &self,
        counters: &[Counter],
        dirty: i32,
        by: i32,
        missed: Members,
    ) -> Dict<'static> {
        let pending = self.bricks.iter().enumerate().map(|(place, brick)| {
            let by = if missed.has(place) { by } else { 0 };
            (brick.key.clone().into_bytes(), counts(counters, by))
        });
        std::iter::once((DIRTY.as_bytes().to_vec(), counts(counters, dirty))).chain(pending).collect()
    }
}
