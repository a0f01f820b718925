//! How far the copies of large files have come, so that a link that often breaks still completes them.

use std::cell::RefCell;
use std::collections::HashMap;

use gluster_format::Gfid;

use crate::batch::Batch;

const FILES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub struct PartialCopies {
    /// The files that are copied whole. *Invariant:* below its offset, a copy differs only in ranges that have records.
    whole: RefCell<HashMap<Gfid, u64>>,
    /// Below each offset, the current batch's ranges of the file are durable.
    in_batch: RefCell<HashMap<Gfid, u64>>,
}

impl PartialCopies {
    /// Must follow a loss of records.
    pub fn clear(&self) {
        self.whole.take();
    }

    /// Ends a batch. Removes the ranges that have been copied from what is `left` of it, and returns whether there were any.
    pub fn subtract_from(&self, left: &mut Batch) -> bool {
        let done = self.in_batch.take();
        done.iter().for_each(|(file, offset)| left.drop_ranges_below(*file, *offset));
        !done.is_empty()
    }

    pub(super) fn offset(&self, file: Gfid) -> Option<u64> {
        self.whole.borrow().get(&file).copied()
    }

    pub(super) fn advance(&self, file: Gfid, offset: u64, is_whole: bool) {
        self.in_batch.borrow_mut().insert(file, offset);
        if is_whole {
            self.note_prefix(file, offset);
        }
    }

    /// All of the file below `offset` has been copied.
    pub(super) fn note_prefix(&self, file: Gfid, offset: u64) {
        let mut whole = self.whole.borrow_mut();
        if whole.len() < FILES_MAX || whole.contains_key(&file) {
            whole.insert(file, offset);
        }
    }

    pub(super) fn forget(&self, file: Gfid) {
        self.whole.borrow_mut().remove(&file);
    }
}
