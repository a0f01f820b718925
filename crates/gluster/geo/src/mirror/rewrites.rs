//! Waits for a program that is still writing a new version of a file, as cp(1) or a database's dump does.
//!
//! Until then the primary has only a part of that version, which must not pass for a whole one on the secondary.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Mirror;
use super::contents::Original;
use super::metadata::{mtime, permissions};
use super::shards::whole_size;
use crate::batch::Batch;
use crate::error::{During, Result, Step};
use crate::volumes::unless_missing;

/// A file that has not grown for this long is one that its program keeps open, such as a database's journal.
const STALL_MAX_S: u64 = 30;

/// A file that grows for longer than this is taken for a log, although it was not opened with `O_APPEND`.
const WAIT_MAX_S: u64 = 600;

/// Overwriting has paused if no write has come for this long. Shorter pauses do not divide a file's life into versions.
const PAUSE_S: u64 = 2;

const WAITS_MAX: usize = 4096;

#[derive(Debug)]
struct Wait {
    began_s: u64,
    /// How far the secondary was complete then, apart from other waits.
    complete_s: Option<u64>,
    largest_size: u64,
    grown_s: u64,
}

/// The files that wait for their writers.
#[derive(Debug, Default)]
pub struct Rewrites {
    waits: RefCell<BTreeMap<Gfid, Wait>>,
    /// Their recorded changes, which each round tries again.
    changes: RefCell<Batch>,
    applied_s: Option<u64>,
}

impl Rewrites {
    pub fn is_empty(&self) -> bool {
        self.waits.borrow().is_empty() && self.changes.borrow().is_empty()
    }

    pub(super) fn contains(&self, file: Gfid) -> bool {
        self.waits.borrow().contains_key(&file)
    }

    /// The caller must apply them, or give them back.
    pub fn take_changes(&self) -> Batch {
        self.changes.take()
    }

    pub fn add_changes(&self, changes: Batch) {
        self.changes.borrow_mut().absorb(changes);
    }

    /// Ends the waits whose changes have been taken for good.
    pub fn end_finished(&self) {
        let changes = self.changes.borrow();
        self.waits.borrow_mut().retain(|file, _| changes.inodes.contains_key(file));
    }

    /// The time up to which the secondary is complete, if nothing but these waits stands against `applied_s`.
    pub fn limit(&mut self, applied_s: u64) -> Option<u64> {
        self.applied_s = Some(applied_s);
        self.waits.get_mut().values().map(|wait| wait.complete_s).fold(Some(applied_s), Option::min)
    }

    /// Notes that a file of this size is being written. Returns whether it is worth waiting for.
    fn note(&self, file: Gfid, size: u64, now_s: u64, checkpoint_s: Option<u64>) -> bool {
        let mut waits = self.waits.borrow_mut();
        if waits.len() >= WAITS_MAX && !waits.contains_key(&file) {
            return false;
        }
        let first = Wait { began_s: now_s, complete_s: self.applied_s, largest_size: size, grown_s: now_s };
        let wait = waits.entry(file).or_insert(first);
        if size > wait.largest_size {
            wait.largest_size = size;
            wait.grown_s = now_s;
        }
        let delays_checkpoint = checkpoint_s.is_some_and(|it| it <= now_s && wait.complete_s <= Some(it));
        !delays_checkpoint
            && now_s.abs_diff(wait.grown_s) < STALL_MAX_S
            && now_s.abs_diff(wait.began_s) < WAIT_MAX_S
    }
}

/// Whether one of these recorded ranges is a truncation to nothing.
pub(super) fn has_been_emptied(recorded: &[Range<u64>]) -> bool {
    recorded.first() == Some(&(0..u64::MAX))
}

/// Whether a file that was at rest when it was copied is being overwritten now.
fn is_in_burst(model: &Iatt, found: &Iatt, recorded: &[Range<u64>], now_s: u64) -> bool {
    let written_s = model.mtime.max(0) as u64;
    recorded.first().is_some_and(|range| range.start < found.size)
        && model.mtime.abs_diff(found.mtime) > PAUSE_S
        && written_s.abs_diff(now_s) < PAUSE_S
}

impl Mirror<'_> {
    /// Whether the old version must stay as it is for now. A comparison does not wait, because no record would return to the file.
    pub(super) async fn waits_for_writer(
        &self,
        original: &Original<'_>,
        found: &Iatt,
        recorded: &[Range<u64>],
    ) -> Result<bool> {
        let rewrites = &self.memory.rewrites;
        let model = &original.attributes;
        // Only the batch that has taken the earlier changes can make the file whole.
        if rewrites.changes.borrow().inodes.contains_key(&model.gfid) {
            return Ok(true);
        }
        if permissions(found) == 0 || found.size == 0 || self.comparison.is_some() {
            return Ok(false);
        }
        // The file may have been truncated after the records were read.
        let is_rewritten = has_been_emptied(recorded) || model.size < found.size;
        let is_unfinished = if is_rewritten {
            self.is_being_written(original).await?
        } else {
            is_in_burst(model, found, recorded, (self.watch.round().now_s)())
        };
        Ok(is_unfinished && self.is_worth_waiting_for(original))
    }

    /// Whether a new file must stay without permissions, although all that the primary has of it is copied.
    pub(super) async fn is_still_growing(&self, original: &Original<'_>, found: &Iatt) -> Result<bool> {
        let is_new = permissions(found) == 0 && permissions(&original.attributes) != 0;
        Ok(is_new
            && self.comparison.is_none()
            && self.is_being_written(original).await?
            && self.is_worth_waiting_for(original))
    }

    async fn is_being_written(&self, original: &Original<'_>) -> Result<bool> {
        let model = &original.attributes;
        if original.volume.has_overwriter(&original.inode).await {
            return Ok(true);
        }
        // The writer may have finished since the attributes were read.
        let latest = original.volume.attributes(&Caller::default(), &original.inode).await;
        let latest = unless_missing(latest).during(Step::ReadPrimary)?;
        Ok(latest.is_some_and(|it| it.size != model.size || mtime(&it) != mtime(model)))
    }

    fn is_worth_waiting_for(&self, original: &Original<'_>) -> bool {
        let model = &original.attributes;
        let round = self.watch.round();
        let size = whole_size(&original.xattrs).unwrap_or(model.size);
        self.memory.rewrites.note(model.gfid, size, (round.now_s)(), round.checkpoint_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Gfid = [1; 16];

    fn rewrites() -> Rewrites {
        let mut rewrites = Rewrites::default();
        assert_eq!(rewrites.limit(99), Some(99));
        assert!(rewrites.note(FILE, 0, 100, None));
        rewrites
    }

    #[test]
    fn a_wait_holds_the_complete_time_and_a_later_one_does_not_inherit_it() {
        let mut rewrites = rewrites();
        assert_eq!(rewrites.limit(104), Some(99));
        assert!(rewrites.note([2; 16], 0, 105, None));
        rewrites.add_changes(Batch::of_inode([2; 16], &[]));
        rewrites.end_finished();
        assert_eq!(rewrites.limit(110), Some(104));
    }

    #[test]
    fn only_the_first_writes_after_a_rest_are_a_burst() {
        let burst = |written_s, copied_s, start| {
            let [model, found] =
                [written_s, copied_s].map(|mtime| Iatt { mtime, size: 10, ..Iatt::default() });
            is_in_burst(&model, &found, std::slice::from_ref(&(start..20)), 100)
        };
        assert!(burst(99, 50, 0));
        assert!(!burst(98, 50, 0), "it is over");
        assert!(!burst(99, 98, 0), "the file is always busy");
        assert!(!burst(99, 50, 10), "it is only extended");
    }

    #[test]
    fn a_wait_ends_with_a_stall_a_checkpoint_or_its_limit() {
        assert!(rewrites().note(FILE, 0, 129, None));
        assert!(!rewrites().note(FILE, 0, 130, None));
        assert!(rewrites().note(FILE, 1, 699, None));
        assert!(!rewrites().note(FILE, 1, 700, None));
        assert!(!rewrites().note(FILE, 1, 105, Some(104)));
        assert!(rewrites().note(FILE, 1, 105, Some(98)), "that checkpoint is complete");
        assert!(rewrites().note(FILE, 1, 105, Some(200)), "that checkpoint is not due");
    }
}
