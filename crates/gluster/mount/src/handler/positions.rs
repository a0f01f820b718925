//! Lets a directory listing continue across a restart of the daemon, a graph switch, the loss of a brick or a seek back.
//!
//! It then lists from the start, perhaps from another replica and after names have changed, so an offset
//! alone would skip or repeat names. Instead it omits the names that were delivered before the offset.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use shared_memory::{Slot, Table};
use xxhash_rust::xxh64::xxh64;

/// How a directory listing continues after a daemon restart or a seek: the READDIR position at which it
/// resumes, and the names that the kernel already has.
#[derive(Default)]
pub(super) struct Resumed {
    /// The READDIR position that the kernel sees for the first entry of the resumed listing.
    pub base: u64,
    delivered: FxHashSet<u64>,
}

impl Resumed {
    /// Whether a resumed directory listing must omit this name, because the kernel received it before the
    /// point of resumption.
    pub fn skips(&self, name: &[u8]) -> bool {
        !self.delivered.is_empty() && self.delivered.contains(&xxh64(name, 0))
    }
}

/// The names that the kernel has received through one open directory, kept so that the listing can resume
/// after a restart of the daemon.
#[derive(Default)]
struct Stream {
    /// The shared-memory records of the names that were returned to the kernel, ordered by position.
    slots: Vec<Slot>,
    resumed: Option<Arc<Resumed>>,
}

/// The names that READDIR has returned to the kernel through each open directory, kept for a restarted
/// daemon. Each record holds the file handle, the position, and a hash of the name.
pub(super) struct Positions {
    streams: FxHashMap<u64, Stream>,
    table: Table<3>,
}

impl Positions {
    pub fn new(table: Table<3>) -> Self {
        let mut records: Vec<_> = table.iter().collect();
        records.sort_unstable_by_key(|(_, record)| *record);
        let mut streams = FxHashMap::<_, Stream>::default();
        records.into_iter().for_each(|(slot, [fh, ..])| streams.entry(fh).or_default().slots.push(slot));
        Self { streams, table }
    }

    /// Prepares a READDIR at `position` on the directory handle `fh`. Returns the position at which the
    /// listing was last resumed, and the names that the kernel had received before it and must not get again.
    pub fn seek(&mut self, fh: u64, position: u64) -> Arc<Resumed> {
        let stream = self.streams.entry(fh).or_default();
        let table = &mut self.table;
        if let Some(resumed) = stream.resumed.as_ref().filter(|resumed| resumed.base < position) {
            return Arc::clone(resumed);
        }
        let before = stream.slots.partition_point(|slot| table.get(*slot)[1] < position);
        stream.slots.drain(before..).rev().for_each(|slot| table.remove(slot));
        let delivered: FxHashSet<_> = stream.slots.iter().map(|slot| table.get(*slot)[2]).collect();
        // With no delivered names, the position comes from another handle or from the kernel's cache.
        let base = if delivered.is_empty() { 0 } else { position };
        Arc::clone(stream.resumed.insert(Arc::new(Resumed { base, delivered })))
    }

    /// Makes the next [`Self::seek`] resume the listing, because its stream starts again.
    pub fn restart(&mut self, fh: u64) {
        self.streams.entry(fh).or_default().resumed = None;
    }

    /// Records that `name` was returned to the kernel at `position`.
    pub fn deliver(&mut self, fh: u64, position: u64, name: &[u8]) {
        let slots = &mut self.streams.entry(fh).or_default().slots;
        if slots.last().is_none_or(|last| self.table.get(*last)[1] < position) {
            slots.push(self.table.insert([fh, position, xxh64(name, 0)]));
        }
    }

    pub fn close(&mut self, fh: u64) {
        let slots = self.streams.remove(&fh).unwrap_or_default().slots;
        slots.into_iter().rev().for_each(|slot| self.table.remove(slot));
    }
}
