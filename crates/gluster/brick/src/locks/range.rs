//! Byte ranges, and the inode locks (INODELK) on them.

use gluster_format::Gfid;
use gluster_format::fop::{LockKind, LockRange};
use gluster_format::handshake::RangeContention;
use gluster_format::program::Callback;

use super::owner::Owner;
use super::queue::Lock;
use crate::callback::Upcall;

/// An inclusive range of bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Range {
    pub first: u64,
    /// The offset of the range's last byte. `u64::MAX` means that the range extends to the end of the file.
    pub last: u64,
}

impl Range {
    /// Converts a request's range, in which length 0 means to the end of the file. Returns `None` on overflow
    /// or if `whence` is not `SEEK_SET`.
    pub fn from_wire(range: &LockRange<'_>) -> Option<Self> {
        let last = match range.length {
            0 => u64::MAX,
            length => range.start.checked_add(length - 1)?,
        };
        (range.whence == 0).then_some(Self { first: range.start, last })
    }

    /// The length in wire form: 0 if the range extends to the end of the file.
    pub const fn length(self) -> u64 {
        if self.last == u64::MAX { 0 } else { self.last - self.first + 1 }
    }

    /// The smallest range that covers both.
    pub fn joined(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }

    pub const fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

/// An INODELK: a byte-range lock that client translators such as AFR take internally.
#[derive(Debug)]
pub struct InodeLock {
    pub owner: Owner,
    pub range: Range,
    /// Exclusive rather than shared.
    pub is_write: bool,
    /// The pid in the lock request.
    pub pid: u32,
    /// The pid in the RPC header. It differs when GlusterFS locks on behalf of an application.
    pub caller_pid: u32,
}

impl Lock for InodeLock {
    fn conflicts(&self, other: &Self) -> bool {
        self.range.overlaps(other.range) && (self.is_write || other.is_write) && self.owner != other.owner
    }
    fn is_of_same_owner(&self, other: &Self) -> bool {
        self.owner == other.owner
    }
    fn contention_upcall(&self, gfid: Gfid, domain: &[u8]) -> Option<Upcall> {
        let Self { owner, range, is_write, pid, caller_pid } = self;
        let kind = if *is_write { LockKind::Write } else { LockKind::Read };
        let contention = RangeContention {
            gfid,
            range: LockRange {
                kind: kind as u32,
                whence: 0,
                start: range.first,
                length: range.length(),
                pid: *pid,
                owner: owner.name.as_slice().into(),
            },
            pid: *caller_pid,
            domain: domain.into(),
            ..RangeContention::default()
        };
        Some(Upcall::new(owner.client, Callback::InodeLockContention, &contention))
    }
}
