//! What the Raft thread preserves in its storage. Debug builds check it after every `Ready`.
//!
//! A file or a leader can supply a log that breaks these rules. They are therefore asserted only for a step whose
//! storage and input kept them.

use raft::Ready;
use raft::eraftpb::Entry;

use super::RaftStorage;

/// The indices that no step may lower.
pub struct StepCheck {
    applied: u64,
    commit: u64,
}

fn are_consecutive(entries: &[Entry], after: u64) -> bool {
    entries.iter().zip(1..).all(|(entry, distance)| entry.index.checked_sub(after) == Some(distance))
}

/// The first rule that the storage breaks.
fn broken_rule(storage: &RaftStorage) -> Option<&'static str> {
    let snapshot = storage.snapshot_position().index;
    let last = storage.last_position().index;
    let applied = storage.applied.index;
    let commit = storage.hard_state.commit;
    let rules = [
        ("the entries follow the snapshot without a gap", are_consecutive(&storage.entries, snapshot)),
        ("the snapshot is applied", snapshot <= applied),
        ("only committed entries are applied", applied <= commit),
        ("all committed entries are stored", commit <= last),
    ];
    rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| rule)
}

/// Whether the snapshot and the entries in `ready` continue a log that ends at `last`.
fn is_well_formed(ready: &Ready, last: u64) -> bool {
    let metadata = ready.snapshot().get_metadata();
    let has_snapshot = metadata.index > 0;
    let last = if has_snapshot { metadata.index } else { last };
    let after = ready.entries().first().map_or(last, |first| first.index.saturating_sub(1));
    has_snapshot != metadata.get_conf_state().voters.is_empty()
        && after <= last
        && are_consecutive(ready.entries(), after)
}

impl StepCheck {
    /// Returns `None` if the step cannot be checked, and in a release build.
    pub fn begin(storage: &RaftStorage, ready: &Ready) -> Option<Self> {
        (cfg!(debug_assertions)
            && broken_rule(storage).is_none()
            && is_well_formed(ready, storage.last_position().index))
        .then_some(Self { applied: storage.applied.index, commit: storage.hard_state.commit })
    }

    pub fn finish(self, storage: &RaftStorage) {
        assert_eq!(broken_rule(storage), None, "a step of Raft has broken this rule");
        assert!(storage.applied.index >= self.applied, "the applied index has fallen");
        assert!(storage.hard_state.commit >= self.commit, "the commit index has fallen");
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::path::Path;

    use uuid::Uuid;

    use super::*;

    fn storage() -> RaftStorage {
        RaftStorage::alone(Path::new("unused"), Uuid::max(), None)
    }

    #[test]
    #[should_panic = "without a gap"]
    fn a_step_that_leaves_a_gap_is_caught() {
        let mut storage = storage();
        let check = StepCheck::begin(&storage, &Ready::default()).unwrap();
        storage.append(&[Entry { index: 3, ..Entry::default() }]);
        check.finish(&storage);
    }

    #[test]
    fn a_log_that_was_stored_with_a_gap_is_not_checked() {
        let mut storage = storage();
        storage.append(&[Entry { index: 3, ..Entry::default() }]);
        let read = RaftStorage::decode(Path::new("unused"), Uuid::max(), &storage.compacted()).unwrap();
        assert!(StepCheck::begin(&read, &Ready::default()).is_none());
    }
}
