//! The names and modes of glocks.

use std::collections::BTreeMap;

use gfs2_format::quota::QuotaId;

/// The type of a glock (`LM_TYPE_*`), which determines the meaning of its number.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum LockKind {
    /// A lock on the whole file system. The constants of [`LockName`] list the numbers.
    NonDisk = 1,
    /// Protects an inode and all its blocks. The number is the dinode's address.
    Inode = 2,
    /// Protects a resource group's header and bitmap. The number is the header's address.
    ResourceGroup = 3,
    /// Held shared by every node that may have the inode open, which prevents its deletion. The number is the
    /// dinode's address.
    Iopen = 5,
    /// Implements flock(2) on an inode. The number is the dinode's address.
    Flock = 6,
    /// Protects one user's or group's quota. The number is the record's index in the `quota` file.
    Quota = 8,
    /// Held exclusively by the node that uses or recovers a journal. The number is the journal ID.
    Journal = 9,
}

/// The cluster-wide name of a glock (`struct lm_lockname`). Its `Ord` is the order in which glocks are
/// acquired.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LockName {
    pub kind: LockKind,
    /// A block address, record index or journal ID, depending on `kind`.
    pub number: u64,
}

impl LockName {
    /// `GFS2_MOUNT_LOCK`: without kernel peers, held exclusively by the node that examines unused journals.
    pub(crate) const MOUNT: Self = Self { kind: LockKind::NonDisk, number: 0 };
    /// `GFS2_LIVE_LOCK`: held shared by every `lock_dlm` mount, and exclusively by a `lock_nolock` mount.
    pub const LIVE: Self = Self { kind: LockKind::NonDisk, number: 1 };
    /// `GFS2_FREEZE_LOCK`: held shared by every node that may write, and exclusively by the node that froze
    /// the file system.
    pub(crate) const FREEZE: Self = Self { kind: LockKind::NonDisk, number: 2 };
    /// `GFS2_RENAME_LOCK`: held exclusively while a directory moves to another parent.
    pub(crate) const RENAME: Self = Self { kind: LockKind::NonDisk, number: 3 };
    /// `GFS2_CONTROL_LOCK`: its value block lists the journals that need recovery.
    pub(crate) const CONTROL: Self = Self { kind: LockKind::NonDisk, number: 4 };
    /// `GFS2_MOUNTED_LOCK`: held shared by every node that takes part in journal recovery.
    pub(crate) const MOUNTED: Self = Self { kind: LockKind::NonDisk, number: 5 };

    pub(crate) fn inode(number: u64) -> Self {
        Self { kind: LockKind::Inode, number }
    }

    pub(crate) fn rgrp(number: u64) -> Self {
        Self { kind: LockKind::ResourceGroup, number }
    }

    pub(crate) fn iopen(number: u64) -> Self {
        Self { kind: LockKind::Iopen, number }
    }

    /// The glocks that the creation of an inode needs.
    pub(crate) fn of_new_inode(ino: u64) -> [(Self, LockMode); 2] {
        [(Self::inode(ino), LockMode::Exclusive), (Self::iopen(ino), LockMode::Shared)]
    }

    pub(crate) fn quota(id: QuotaId) -> Self {
        Self { kind: LockKind::Quota, number: id.index() }
    }

    pub(crate) fn journal(jid: u32) -> Self {
        Self { kind: LockKind::Journal, number: jid.into() }
    }

    /// Encodes the name as the 24-character DLM resource name that the kernel uses (`gdlm_make_lkb_name`).
    pub fn to_bytes(self) -> Vec<u8> {
        format!("{:8x}{:16x}", self.kind as u8, self.number).into_bytes()
    }

    /// Decodes the result of `to_bytes`.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        use LockKind::{Flock, Inode, Iopen, Journal, NonDisk, Quota, ResourceGroup};
        let number = |digits: &[u8]| u64::from_str_radix(str::from_utf8(digits).ok()?.trim_start(), 16).ok();
        let (kind, digits) = bytes.split_at_checked(8)?;
        let kind = number(kind)?;
        let kind = [NonDisk, Inode, ResourceGroup, Iopen, Flock, Quota, Journal]
            .into_iter()
            .find(|known| *known as u64 == kind)?;
        Some(Self { kind, number: number(digits)? })
    }
}

/// The mode in which a node holds a glock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LockMode {
    /// The DLM's protected read (PR) mode: other nodes may read too.
    Shared,
    /// The DLM's exclusive (EX) mode: no other node holds the lock.
    Exclusive,
}

/// The glocks that an operation needs, with their modes, in acquisition order.
pub(crate) type RequiredGlocks = BTreeMap<LockName, LockMode>;
