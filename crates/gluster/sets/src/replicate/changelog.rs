//! The changelogs (`trusted.afr.*`), in which bricks blame each other for missed changes.
//!
//! *Invariant:* a change is acknowledged only when a quorum blames each brick that has missed it. *Invariant:* a brick is blamed only
//! under a lock, and only if a brick that is not blamed has the change. So there is always a source to heal from.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request, Values, XattrOp};
use gluster_format::rpc::Caller;

use super::{DIRTY, Replicate, Replies};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE};

/// The kind of an AFR transaction. The discriminant is the index of its counter in a changelog xattr.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TransactionType {
    Data = 0,
    Metadata = 1,
    Entry = 2,
}

impl TransactionType {
    pub fn is_set(self, changelog: &[u8]) -> bool {
        let at = 4 * self as usize;
        changelog.get(at..at + 4).is_some_and(|number| number != [0; 4])
    }
}

/// Encodes an XATTROP operand that adds `by` to the given counters.
fn counts(counters: &[TransactionType], by: i32) -> Value<'static> {
    let mut bytes = vec![0; 12];
    for counter in counters {
        bytes[4 * *counter as usize..][..4].copy_from_slice(&by.to_be_bytes());
    }
    Value::Binary(bytes.into())
}

/// What the bricks' changelogs say about one inode, for one transaction type.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangelogVerdict {
    /// The bricks that returned their changelog.
    pub replied: BrickSet,
    /// The bricks that replied and that no reply blames. For data, the arbiter is excluded.
    pub sources: BrickSet,
    pub blamed_by_all: BrickSet,
    /// A brick had no room to update its changelog.
    pub lacks_space: bool,
}

impl Replicate {
    pub(super) fn blamed_in(&self, changelog: &Dict<'_>, counter: TransactionType) -> BrickSet {
        let counts =
            |replica: usize| changelog.get(&self.bricks[replica].pending_key).and_then(Value::as_bytes);
        if self.replica_count() < 2 {
            return BrickSet::NONE;
        }
        self.all().filter(|replica| counter.is_set(counts(*replica).unwrap_or_default()))
    }

    /// Evaluates the replies to an XATTROP, which carry the updated changelogs.
    pub(super) fn verdict(&self, replies: &Replies, counter: TransactionType) -> ChangelogVerdict {
        let replied = replies.succeeded();
        let sources =
            if counter == TransactionType::Data { replied.intersection(self.data_bricks()) } else { replied };
        let lacks_space = !replies.failed_with(Errno::NOSPC).is_empty();
        let mut verdict = ChangelogVerdict { replied, sources, lacks_space, blamed_by_all: self.all() };
        for (_, answer) in replies.successes() {
            let reply = answer.decode::<Reply<'_, Values<'_>>>();
            let blamed = reply.map_or(self.all(), |(reply, _)| self.blamed_in(&reply.body.values, counter));
            verdict.sources = verdict.sources.difference(blamed);
            verdict.blamed_by_all = verdict.blamed_by_all.intersection(blamed);
        }
        verdict
    }

    /// Makes the bricks `on` blame `missed` in every counter of a new inode. Returns those that succeeded.
    pub(super) async fn blame_for_new_inode(
        &self,
        caller: &Caller<'_>,
        on: BrickSet,
        missed: BrickSet,
        gfid: Gfid,
        kind: u32,
    ) -> BrickSet {
        let values = self.changelog_delta(self.transaction_types(kind), 0, 1, missed);
        let request = |_| Request::XattrOp(XattrOp { gfid, values: values.clone(), ..XattrOp::default() });
        self.call(on, caller, &[], request).await.succeeded()
    }

    /// The transaction types that apply to a file type (`afr_mark_pending_changelog`).
    pub(super) const fn transaction_types(&self, kind: u32) -> &'static [TransactionType] {
        match kind {
            // On a directory, the data counter means that the granular index is incomplete and a full entry
            // heal is needed.
            DIRECTORY if self.has_granular_entry_heal => {
                &[TransactionType::Data, TransactionType::Metadata, TransactionType::Entry]
            }
            DIRECTORY => &[TransactionType::Metadata, TransactionType::Entry],
            FILE => &[TransactionType::Data, TransactionType::Metadata],
            _ => &[TransactionType::Metadata],
        }
    }

    /// The operand that adds `dirty` to the dirty mark, and `by` to the pending counts of `missed`.
    pub(super) fn changelog_delta(
        &self,
        counters: &[TransactionType],
        dirty: i32,
        by: i32,
        missed: BrickSet,
    ) -> Dict<'static> {
        let pending = self.bricks.iter().enumerate().map(|(replica, brick)| {
            let by = if missed.contains(replica) { by } else { 0 };
            (brick.pending_key.clone().into_bytes(), counts(counters, by))
        });
        std::iter::once((DIRTY.as_bytes().to_vec(), counts(counters, dirty))).chain(pending).collect()
    }
}
