//! Locks on ranges of bytes.

use gluster_format::Gfid;
use gluster_format::fop::{LockKind, LockRange};
use gluster_format::handshake::RangeContention;
use gluster_format::program::Callback;

use super::Owner;
use super::queue::Lock;
use crate::notice::Notice;

/// Bytes from the first to the last one, which belongs to it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Range {
    /// First byte.
    pub first: u64,
    /// Last byte; `u64::MAX` without an end.
    pub last: u64,
}

impl Range {
    /// What a request means; a length of 0 is without an end.
    pub fn of(range: &LockRange<'_>) -> Option<Self> {
        let last = match range.length {
            0 => u64::MAX,
            length => range.start.checked_add(length - 1)?,
        };
        (range.whence == 0).then_some(Self { first: range.start, last })
    }

    /// How requests say how long it is.
    pub const fn length(self) -> u64 {
        if self.last == u64::MAX { 0 } else { self.last - self.first + 1 }
    }

    /// From the first byte of both to the last one.
    pub fn joined(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }

    /// Whether they have a byte in common.
    pub const fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

/// A lock that GlusterFS takes for itself.
#[derive(Debug)]
pub struct RangeLock {
    /// Whose it is.
    pub owner: Owner,
    /// What it covers.
    pub range: Range,
    /// Nobody else may have one.
    pub is_write: bool,
    /// The process that it is for, and the one that called: GlusterFS's own may call for others.
    pub pids: (u32, u32),
}

impl Lock for RangeLock {
    fn conflicts(&self, other: &Self) -> bool {
        self.range.overlaps(other.range) && (self.is_write || other.is_write) && self.owner != other.owner
    }
    fn is_of_same_owner(&self, other: &Self) -> bool {
        self.owner == other.owner
    }
    fn is_wanted(&self, gfid: Gfid, domain: &[u8]) -> Option<Notice> {
        let Self { owner, range, is_write, pids } = self;
        let kind = if *is_write { LockKind::Write } else { LockKind::Read };
        let contention = RangeContention {
            gfid,
            range: LockRange {
                kind: kind as u32,
                whence: 0,
                start: range.first,
                length: range.length(),
                pid: pids.0,
                owner: owner.name.as_slice().into(),
            },
            pid: pids.1,
            domain: domain.into(),
            ..RangeContention::default()
        };
        Some(Notice::new(owner.client, Callback::InodeLockContention, &contention))
    }
}
