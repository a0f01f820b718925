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

/// Records the latest changes and lease recalls for all inodes whose gfids end in the same byte, to detect
/// replies that are outdated on arrival. Inodes are grouped because a call does not know in advance which
/// ones it will access, so a table by gfid could never drop an entry. A collision only keeps an occasional
/// valid reply from being cached.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    /// The number of this client's modifying calls in flight on the inodes whose gfids hash to this slot.
    pub changing: u32,
    /// When a change by this client last completed or was deferred, on any inode whose gfid hashes to this
    /// slot.
    pub changed: LogicalTime,
    /// When a lease was last recalled or returned, on any inode whose gfid hashes to this slot.
    pub ended: LogicalTime,
    /// When a brick's reply last came without a lease, or with one that the client did not keep, for any
    /// inode whose gfid hashes to this slot.
    pub uncovered: LogicalTime,
}

/// The recent changes and lease recalls on inodes, grouped into 256 slots by gfid. Used to detect replies
/// that are outdated on arrival.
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
    /// Whether no change or lease recall has affected this group of inodes since the time `sent`, so that the
    /// reply to a call sent then is still current.
    pub fn is_quiet_since(&self, sent: LogicalTime) -> bool {
        self.changing == 0 && self.changed < sent && self.ended < sent
    }
}
