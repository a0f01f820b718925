//! How far the copies of large files have come, so that a link that often breaks still completes them.

use std::cell::RefCell;
use std::collections::HashMap;

use gluster_format::Gfid;

const FILES_MAX: usize = 4096;

/// *Invariant:* below its offset, a copy is durable, and differs only in ranges that have records.
#[derive(Debug, Default)]
pub struct PartialCopies(RefCell<HashMap<Gfid, u64>>);

impl PartialCopies {
    /// Must follow a loss of records.
    pub fn clear(&self) {
        self.0.take();
    }

    pub(super) fn offset(&self, file: Gfid) -> Option<u64> {
        self.0.borrow().get(&file).copied()
    }

    pub(super) fn advance(&self, file: Gfid, offset: u64) {
        let mut all = self.0.borrow_mut();
        if all.len() < FILES_MAX || all.contains_key(&file) {
            all.insert(file, offset);
        }
    }

    pub(super) fn forget(&self, file: Gfid) {
        self.0.borrow_mut().remove(&file);
    }
}
