//! What a comparison of the volumes knows about single files.

use std::cell::RefCell;
use std::collections::HashSet;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;

use crate::State;

/// Smaller files are cheaper to copy again than to remember.
const REMEMBERED_BYTES_MIN: u64 = 1 << 20;
const REMEMBERED_MAX: usize = 1 << 20;

/// While records are missing, an unchanged range of a file cannot be taken for equal.
#[derive(Debug, Default)]
pub struct Comparison {
    /// A file that has changed since then is copied even if its size and mtime agree.
    suspect_since_s: Option<u64>,
    /// A brick's records have a gap, so it may have lost power, and data that no program had synced.
    pub follows_gap: bool,
    /// The large files that have been copied whole, for which the records suffice again.
    copied: RefCell<HashSet<Gfid>>,
    /// The inodes of which the secondary has nothing that the primary has not had since the comparison began.
    witnessed: RefCell<HashSet<Gfid>>,
}

impl Comparison {
    /// Forgets what has been copied, and also suspects the files that have changed since this time.
    pub fn begin_again(&mut self, suspect_since_s: Option<u64>) {
        self.suspect_since_s = self.suspect_since_s.into_iter().chain(suspect_since_s).min();
        self.copied.take();
        self.witnessed.take();
    }

    /// Whether an inode has changed in the time for which records are missing.
    pub(super) fn is_suspect(&self, inode: &Iatt, clock_skew_s: u64) -> bool {
        let latest_s = (inode.ctime.max(0) as u64).saturating_add(clock_skew_s);
        self.suspect_since_s.is_some_and(|since_s| latest_s >= since_s)
    }

    /// Whether a file may differ although size and mtime agree. A change that the primary lacks shows only in the copy's ctime.
    pub(super) fn suspects_either(
        &self,
        model: &Iatt,
        found: &Iatt,
        state: State,
        clock_skew_s: u64,
    ) -> bool {
        self.is_suspect(model, clock_skew_s) || state.is_wary() && self.is_suspect(found, clock_skew_s)
    }

    pub(super) fn is_copied(&self, file: Gfid) -> bool {
        self.copied.borrow().contains(&file)
    }

    pub(super) fn note_copied(&self, model: &Iatt) {
        let mut copied = self.copied.borrow_mut();
        if model.size >= REMEMBERED_BYTES_MIN && copied.len() < REMEMBERED_MAX {
            copied.insert(model.gfid);
        }
    }

    pub(super) fn is_witnessed(&self, inode: Gfid) -> bool {
        self.witnessed.borrow().contains(&inode)
    }

    /// Half of the room is reserved for files that have been kept, so that a busy one is not kept again in every round.
    pub(super) fn witness(&self, inode: Gfid, has_been_kept: bool) {
        let mut witnessed = self.witnessed.borrow_mut();
        if witnessed.len() < if has_been_kept { REMEMBERED_MAX } else { REMEMBERED_MAX / 2 } {
            witnessed.insert(inode);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_change_of_the_copy_counts_where_the_primary_may_lack_it() {
        let [old, recent] = [100, 995].map(|ctime| Iatt { ctime, ..Iatt::default() });
        let mut comparison = Comparison::default();
        comparison.begin_again(Some(1000));
        for state in [State::Mixed, State::PrimaryLost] {
            assert!(comparison.suspects_either(&old, &recent, state, 10));
            assert!(!comparison.suspects_either(&old, &old, state, 10));
        }
        assert!(comparison.suspects_either(&recent, &old, State::Mirrored, 10));
        assert!(!comparison.suspects_either(&old, &recent, State::Mirrored, 10));
    }
}
