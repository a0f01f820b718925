//! What this client remembers about a regular file on a sharded volume.

use std::collections::BTreeSet;

use gluster_format::iatt::{Iatt, replaces_mtime};
use parking_lot::Mutex;

use super::format::Geometry;
use crate::volume::Watch;
use crate::{Inode, LogicalTime};

const TRACKED_MAX: usize = 65_536;

/// For how many seconds a change of the size by another client counts as contention.
const CONTENDED_S: u64 = 10;

/// How a file is stored, as last seen.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Storage {
    #[default]
    Unknown,
    /// The file was created while sharding was off, and stays in one piece.
    Whole,
    /// The sizes are a hint: another client may have changed them since.
    Sharded(Geometry),
    Damaged,
}

/// Changes to the base file's attributes that follow from writes to shards, and that are stored with a delay.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Delayed {
    pub blocks: i64,
    pub mtime: Option<(i64, u32)>,
}

/// What the next fsync has to flush, apart from the base file.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    pub shards: BTreeSet<u64>,
    /// A truncation has removed shards, or relied on an interrupted one that has not flushed their directory.
    pub has_removals: bool,
    /// The other fields are complete. They are not for a file that another client, or an earlier process of
    /// this one, may have written.
    pub is_tracked: bool,
}

#[derive(Debug, Default)]
struct Fields {
    storage: Storage,
    opened_at: LogicalTime,
    delayed: Delayed,
    timer: Option<u64>,
    timers_started: u64,
    unsynced: Unsynced,
    /// From just before the base file's last successful flush.
    base_flush: Option<Watch>,
    /// The shards written since the last close, on which this client may hold an eager lock.
    written: BTreeSet<u64>,
    has_marker: bool,
    /// The size at which this client last released the size lock.
    left_size: Option<u64>,
    /// Until this second, other clients are assumed to be changing the size too.
    contended_until_s: u64,
}

impl Fields {
    fn check(&self) {
        for shards in [&self.unsynced.shards, &self.written] {
            debug_assert!(shards.len() <= TRACKED_MAX && !shards.contains(&0), "block 0 is the base file");
        }
        debug_assert!(self.timer.is_none_or(|timer| timer == self.timers_started), "an old timer is current");
        let storage = self.storage;
        debug_assert!(!matches!(storage, Storage::Sharded(it) if it.agreed_size > it.size), "{storage:?}");
    }
}

#[derive(Debug, Default)]
pub(crate) struct FileState {
    fields: Mutex<Fields>,
    /// Queues this client's updates of the base file, so that they do not contend on the bricks.
    pub(super) updating: futures_util::lock::Mutex<()>,
    /// Keeps an fsync from returning while another is still flushing the shards that it took.
    pub(super) syncing: futures_util::lock::Mutex<()>,
}

impl FileState {
    pub(super) fn of(inode: &Inode) -> &Self {
        inode.shard_state()
    }

    pub(super) fn existing(inode: &Inode) -> Option<&Self> {
        inode.has_shard_state().then(|| Self::of(inode))
    }

    pub(super) fn storage(&self) -> Storage {
        self.fields.lock().storage
    }

    /// Returns the previous value.
    pub(super) fn set_storage(&self, storage: Storage) -> Storage {
        let fields = &mut self.fields.lock();
        let previous = std::mem::replace(&mut fields.storage, storage);
        fields.check();
        previous
    }

    pub(super) fn note_created(&self, geometry: Geometry) {
        let fields = &mut self.fields.lock();
        fields.storage = Storage::Sharded(geometry);
        fields.unsynced.is_tracked = true;
    }

    pub(super) fn note_opened(&self) {
        self.fields.lock().opened_at = LogicalTime::now();
    }

    pub(super) fn opened_at(&self) -> LogicalTime {
        self.fields.lock().opened_at
    }

    /// Records the size that this client has found under the size lock, at the second `now_s`.
    pub(super) fn note_locked(&self, size: u64, now_s: u64) {
        let fields = &mut self.fields.lock();
        if fields.left_size.is_some_and(|left| left != size) {
            fields.contended_until_s = now_s + CONTENDED_S;
        }
    }

    pub(super) fn note_unlocking(&self, size: u64) {
        self.fields.lock().left_size = Some(size);
    }

    pub(super) fn is_contended(&self, now_s: u64) -> bool {
        now_s < self.fields.lock().contended_until_s
    }

    /// Whether this client has held the size lock.
    pub(super) fn has_resized(&self) -> bool {
        self.fields.lock().left_size.is_some()
    }

    pub(super) fn note_marker(&self) {
        self.fields.lock().has_marker = true;
    }

    pub(super) fn has_marker(&self) -> bool {
        self.fields.lock().has_marker
    }

    /// Records that block `index` was changed at the time `now`, and has gained `blocks`.
    pub(super) fn note_change(&self, index: u64, blocks: i64, now: (i64, u32)) {
        let fields = &mut self.fields.lock();
        fields.delayed.blocks = fields.delayed.blocks.saturating_add(blocks);
        // The bricks update the base file's time themselves.
        fields.delayed.mtime = (index > 0).then_some(now);
        if index == 0 {
            return;
        }
        if fields.unsynced.shards.len() < TRACKED_MAX {
            fields.unsynced.shards.insert(index);
        } else {
            fields.unsynced.is_tracked = false;
        }
        // An eager lock that is not tracked ends when it has been idle for a second.
        if fields.written.len() < TRACKED_MAX {
            fields.written.insert(index);
        }
        fields.check();
    }

    pub(super) fn note_removals(&self) {
        self.fields.lock().unsynced.has_removals = true;
    }

    pub(super) fn delayed(&self) -> Delayed {
        self.fields.lock().delayed
    }

    pub(super) fn delay(&self, change: Delayed) {
        let delayed = &mut self.fields.lock().delayed;
        delayed.blocks = delayed.blocks.saturating_add(change.blocks);
        delayed.mtime = change.mtime.or(delayed.mtime);
    }

    /// Records that `stored` no longer has to be stored.
    pub(super) fn note_stored(&self, stored: Delayed) {
        let delayed = &mut self.fields.lock().delayed;
        delayed.blocks = delayed.blocks.saturating_sub(stored.blocks);
        delayed.mtime.take_if(|mtime| Some(*mtime) == stored.mtime);
    }

    /// Returns the number of a timer that the caller has to start, to store the delayed changes.
    pub(super) fn request_timer(&self) -> Option<u64> {
        let fields = &mut *self.fields.lock();
        if fields.delayed == Delayed::default() || fields.timer.is_some() {
            return None;
        }
        fields.timers_started += 1;
        fields.timer = Some(fields.timers_started);
        fields.check();
        fields.timer
    }

    /// Returns false if the timer has been cancelled.
    pub(super) fn note_timer_expired(&self, timer: u64) -> bool {
        self.fields.lock().timer.take_if(|running| *running == timer).is_some()
    }

    pub(super) fn cancel_timer(&self) {
        self.fields.lock().timer = None;
    }

    /// Takes what has to be flushed. If that fails, call [`Self::note_sync_failed`].
    pub(super) fn take_unsynced(&self) -> Unsynced {
        let fresh = Unsynced { is_tracked: true, ..Unsynced::default() };
        std::mem::replace(&mut self.fields.lock().unsynced, fresh)
    }

    /// Takes the record of the base file's last flush. Put it back with [`Self::note_base_flushed`].
    pub(super) fn take_base_flush(&self) -> Option<Watch> {
        self.fields.lock().base_flush.take()
    }

    pub(super) fn note_base_flushed(&self, watch: Option<Watch>) {
        self.fields.lock().base_flush = watch;
    }

    pub(super) fn note_sync_failed(&self) {
        self.fields.lock().unsynced.is_tracked = false;
    }

    pub(super) fn take_written(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.fields.lock().written)
    }

    /// The attributes of the whole file, given those of its base file.
    pub(super) fn attributes(&self, mut base: Iatt, geometry: &Geometry) -> Iatt {
        let delayed = self.delayed();
        base.size = geometry.size;
        base.blocks = geometry.blocks.saturating_add_signed(delayed.blocks);
        if let Some(time) = delayed.mtime {
            if replaces_mtime(time, (base.mtime, base.mtime_nsec), (base.ctime, base.ctime_nsec)) {
                (base.mtime, base.mtime_nsec) = time;
            }
            (base.ctime, base.ctime_nsec) = time.max((base.ctime, base.ctime_nsec));
        }
        base
    }
}
