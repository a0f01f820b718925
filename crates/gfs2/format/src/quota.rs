//! Small records in the file system's own files: quotas and what a node has changed since it told the others.

use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// `struct gfs2_quota`, of the file `quota`: users have the even, groups the odd places. In blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Quota {
    /// Refused beyond; 0: no limit.
    pub limit: U64,
    /// Warned of beyond; 0: never.
    pub warn: U64,
    /// In use.
    pub value: I64,
    /// Zero.
    pub reserved: [u8; 64],
}

/// Whom a quota is for.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum QuotaId {
    /// A user.
    User(u32),
    /// A group.
    Group(u32),
}

impl QuotaId {
    /// Which record of the file `quota` it is (`qd2index`).
    pub const fn index(self) -> u64 {
        match self {
            Self::User(id) => 2 * id as u64,
            Self::Group(id) => 2 * id as u64 + 1,
        }
    }

    /// Where that record begins, in bytes.
    pub const fn offset(self) -> u64 {
        self.index() * size_of::<Quota>() as u64
    }
}

/// `struct gfs2_quota_change`, of a node's file `quota_change`: blocks that are not in the file `quota` yet.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct QuotaChange {
    /// In blocks; 0 where the record is free.
    pub change: I64,
    /// 1 for a user (`GFS2_QCF_USER`).
    pub flags: U32,
    /// Of the user or group.
    pub id: U32,
}

impl QuotaChange {
    /// A record.
    pub fn new(id: QuotaId, change: i64) -> Self {
        let (flags, id) = match id {
            QuotaId::User(id) => (1, id),
            QuotaId::Group(id) => (0, id),
        };
        Self { change: I64::new(change), flags: U32::new(flags), id: U32::new(id) }
    }

    /// Whom it is for.
    pub fn whom(&self) -> QuotaId {
        if self.flags.get() & 1 == 1 { QuotaId::User(self.id.get()) } else { QuotaId::Group(self.id.get()) }
    }
}

/// `struct gfs2_statfs_change`: totals of the file system, or what a node has changed of them. In blocks.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct StatfsChange {
    /// Blocks that files can have.
    pub total: I64,
    /// Those of them that are free.
    pub free: I64,
    /// Those that are dinodes.
    pub dinodes: I64,
}

/// `struct gfs2_inum_range`: numbers that a node may give to new inodes.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct InumRange {
    /// The next one.
    pub start: U64,
    /// How many.
    pub length: U64,
}

const _: () = assert!(size_of::<Quota>() == 88 && size_of::<QuotaChange>() == 16);
