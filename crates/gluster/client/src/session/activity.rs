//! Detects events that overtake a call. A brick executes calls concurrently, so its replies and recalls
//! arrive in any order.

use std::sync::atomic::{AtomicU64, Ordering};

use gluster_format::Gfid;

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

/// The latest events on all inodes whose gfids share a last byte. A call does not know all the inodes that it
/// will access, so a table by gfid could never drop an entry. A collision only causes an occasional valid
/// reply not to be cached.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    /// The number of this client's changes in flight.
    pub changing: u32,
    /// When one of this client's changes last completed or was deferred.
    pub changed: LogicalTime,
    /// When a lease was last recalled or returned.
    pub ended: LogicalTime,
    /// When a reply last came without a lease, or with one that was not kept.
    pub uncovered: LogicalTime,
}

/// Recent activity on inodes, in 256 slots selected by gfid.
#[derive(Debug)]
pub(super) struct ActivityTable(Box<[Slot; 256]>);

impl Default for ActivityTable {
    fn default() -> Self {
        Self(Box::new([Slot::default(); 256]))
    }
}

impl std::ops::Index<&Gfid> for ActivityTable {
    type Output = Slot;

    fn index(&self, gfid: &Gfid) -> &Slot {
        &self.0[usize::from(gfid[15])]
    }
}

impl std::ops::IndexMut<&Gfid> for ActivityTable {
    fn index_mut(&mut self, gfid: &Gfid) -> &mut Slot {
        &mut self.0[usize::from(gfid[15])]
    }
}

impl Slot {
    /// Whether nothing has changed since `sent`, so that the reply to a call from then is still current.
    pub fn is_quiet_since(&self, sent: LogicalTime) -> bool {
        self.changing == 0 && self.changed < sent && self.ended < sent
    }
}
