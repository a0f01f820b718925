//! The invariants of the log, which its steps check under `debug_assertions`.

use gfs2_format::Geometry;

use super::Log;
use crate::glock::name::LockName;
use crate::invariants::checks_all;
use crate::transaction::cache::BufferState;

impl Log {
    pub(super) fn check_invariants(&self) {
        let Self { tail, checkpointed, head, .. } = *self;
        debug_assert!(
            tail <= checkpointed && checkpointed <= head && head - tail <= self.blocks(),
            "the journal's positions are out of order: tail {tail}, checkpointed {checkpointed}, head {head}"
        );
        if checks_all(self.running.len()) {
            let data = self.running.values().filter(|state| **state == BufferState::Data).count();
            assert_eq!(data, self.running_data, "the journaled data blocks are miscounted");
        }
        if checks_all(self.pending.len()) {
            for addr in self.pending.keys() {
                let is_logged =
                    self.logged_at.get(addr).is_some_and(|(position, _)| *position >= checkpointed);
                assert!(is_logged, "block {addr} is neither in place nor in the journal");
            }
        }
    }

    /// Checks that the running transaction can be committed.
    pub fn check_fits(&self, geometry: &Geometry) {
        debug_assert!(
            !self.is_dirty() || self.blocks_needed(geometry) <= self.free_blocks(),
            "the running transaction does not fit into the journal"
        );
    }

    pub fn check_no_copies_under(&self, name: LockName) {
        if checks_all(self.logged_at.len()) {
            let copy = self.logged_at.iter().find(|(_, (_, glock))| *glock == Some(name));
            assert_eq!(copy, None, "a replay could still write a block of {name:?}");
        }
    }
}
