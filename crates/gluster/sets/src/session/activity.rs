//! Detects events that overtake a call. A brick executes calls concurrently, so its replies and recalls
//! arrive in any order.

use std::sync::atomic::{AtomicU64, Ordering};

use gluster_format::Gfid;
use rustc_hash::FxHashMap;

/// A logical timestamp that orders events across all sessions of this process.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct LogicalTime(u64);

impl LogicalTime {
    /// Returns a timestamp later than every earlier one.
    pub fn now() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(1);
        Self(COUNT.fetch_add(1, Ordering::SeqCst))
    }
}

/// Records the latest changes and lease recalls for all inodes whose gfids end in the same bits, to detect
/// replies that are outdated on arrival. Inodes are grouped because a call does not know in advance which
/// ones it will access, so a table by gfid could never drop an entry. A collision only keeps an occasional
/// valid reply from being cached.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    /// The number of this client's changes in flight.
    pub changing: u32,
    /// When a change by this client last completed or was deferred.
    pub changed: LogicalTime,
    /// When a lease was last recalled or returned.
    pub ended: LogicalTime,
    /// When a reply last came without a lease, or with one that was not kept.
    pub uncovered: LogicalTime,
}

/// The recent changes and lease recalls on inodes, grouped into slots by gfid. Used to detect replies
/// that are outdated on arrival.
#[derive(Debug)]
pub(super) struct ActivityTable(Box<[Slot]>);

/// Several times the number of changes that a mount has in flight.
const SLOTS: usize = 2048;

fn position(gfid: &Gfid) -> usize {
    usize::from(u16::from_be_bytes([gfid[14], gfid[15]])) % SLOTS
}

impl Default for ActivityTable {
    fn default() -> Self {
        Self(vec![Slot::default(); SLOTS].into())
    }
}

impl std::ops::Index<&Gfid> for ActivityTable {
    type Output = Slot;

    fn index(&self, gfid: &Gfid) -> &Slot {
        &self.0[position(gfid)]
    }
}

impl std::ops::IndexMut<&Gfid> for ActivityTable {
    fn index_mut(&mut self, gfid: &Gfid) -> &mut Slot {
        &mut self.0[position(gfid)]
    }
}

impl Slot {
    /// Whether the reply to a call sent at the time `sent` is still current.
    pub fn is_quiet_since(&self, sent: LogicalTime) -> bool {
        self.changing == 0 && self.changed < sent && self.ended < sent
    }
}

/// This client's calls in flight that change a name. Calls on other names of the directory do not outdate their replies.
#[derive(Debug, Default)]
pub(super) struct NameChanges(FxHashMap<(Gfid, Vec<u8>), NameChange>);

#[derive(Debug, Default)]
struct NameChange {
    begun: u32,
    ended: u32,
}

impl NameChanges {
    pub fn begin(&mut self, name: &(Gfid, Vec<u8>)) {
        let it = self.0.entry(name.clone()).or_default();
        it.begun = it.begun.wrapping_add(1);
    }

    /// Returns whether the call was the only one on the name while it was in flight.
    pub fn end(&mut self, name: &(Gfid, Vec<u8>)) -> bool {
        let Some(it) = self.0.get_mut(name) else { return false };
        it.ended = it.ended.wrapping_add(1);
        it.ended == it.begun && self.0.remove(name).is_some_and(|it| it.begun == 1)
    }

    pub fn contains(&self, directory: &Gfid, name: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains_key(&(*directory, name.to_vec()))
    }
}
