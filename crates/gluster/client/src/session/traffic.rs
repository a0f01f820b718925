//! What has overtaken a call. A brick serves calls side by side, so its answers and recalls come in any order.

use std::sync::atomic::{AtomicU64, Ordering};

use gluster_format::Gfid;

/// A place in the order of events of this process, the same for all sessions.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Moment(u64);

impl Moment {
    /// Later than all before.
    pub fn now() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(1);
        Self(COUNT.fetch_add(1, Ordering::SeqCst))
    }
}

/// The latest events of all inodes whose gfids end in the same byte. A call does not know all inodes that it will touch, and a
/// table by gfid could never forget one; sharing a slot only makes a good answer go unused now and then.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    /// Own changes on their way.
    pub changing: u32,
    /// An own change was answered or deferred.
    pub changed: Moment,
    /// A lease was recalled or returned.
    pub ended: Moment,
    /// An answer came without a lease, or its lease is not kept.
    pub uncovered: Moment,
}

#[derive(Debug)]
pub(super) struct Traffic(Box<[Slot; 256]>);

impl Default for Traffic {
    fn default() -> Self {
        Self(Box::new([Slot::default(); 256]))
    }
}

impl std::ops::Index<&Gfid> for Traffic {
    type Output = Slot;

    fn index(&self, gfid: &Gfid) -> &Slot {
        &self.0[usize::from(gfid[15])]
    }
}

impl std::ops::IndexMut<&Gfid> for Traffic {
    fn index_mut(&mut self, gfid: &Gfid) -> &mut Slot {
        &mut self.0[usize::from(gfid[15])]
    }
}

impl Slot {
    /// Whether what the brick has read for a call of this moment is still so.
    pub fn is_quiet_since(&self, sent: Moment) -> bool {
        self.changing == 0 && self.changed < sent && self.ended < sent
    }
}
