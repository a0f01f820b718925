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

/// The kind of an AFR transaction. The discriminant is the index of its counter in a changelog xattr.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Counter {
    Data = 0,
    Metadata = 1,
    Entry = 2,
}

impl Counter {
    /// Whether this kind's counter in the changelog xattr is non-zero.
    pub fn is_set(self, changelog: &[u8]) -> bool {
        let at = 4 * self as usize;
        changelog.get(at..at + 4).is_some_and(|number| number != [0; 4])
    }
}

/// Encodes an XATTROP operand that adds `by` to the given counters.
fn counts(counters: &[Counter], by: i32) -> Value<'static> {
    let mut bytes = vec![0; 12];
    for counter in counters {
        bytes[4 * *counter as usize..][..4].copy_from_slice(&by.to_be_bytes());
    }
    Value::Binary(bytes.into())
}

/// What the bricks' changelogs say about one inode, for one transaction type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    /// The bricks that returned their changelog.
    pub told: Members,
    /// The bricks that replied and that no reply blames. For data, the arbiter is excluded.
    pub sources: Members,
    /// The bricks that every reply blames.
    pub convicted: Members,
}

impl Replicate {
    /// The bricks that one brick's changelog blames, for the given transaction type.
    pub(super) fn blamed_in(&self, changelog: &Dict<'_>, counter: Counter) -> Members {
        let counts = |place: usize| changelog.get(&self.bricks[place].key).and_then(Value::as_bytes);
        if self.size() < 2 {
            return Members::NONE;
        }
        self.all().iter().filter(|place| counter.is_set(counts(*place).unwrap_or_default())).collect()
    }

    /// Evaluates the replies to an XATTROP, which carry the updated changelogs.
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

    /// Blames `missed` for every aspect of a new inode that they lack. Returns the bricks that recorded the
    /// blame.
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

    /// The transaction types that apply to a file type (`afr_mark_pending_changelog`).
    pub(super) const fn all_of(&self, kind: u32) -> &'static [Counter] {
        match kind {
            // On a directory, the data counter means that the granular index is incomplete and a full entry
            // heal is needed.
            DIRECTORY if self.keeps_names => &[Counter::Data, Counter::Metadata, Counter::Entry],
            DIRECTORY => &[Counter::Metadata, Counter::Entry],
            FILE => &[Counter::Data, Counter::Metadata],
            _ => &[Counter::Metadata],
        }
    }

    /// Builds the XATTROP dictionary that adds `dirty` to the dirty mark and `by` to the pending counts of
    /// `missed`.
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
