//! The records of the system files `quota`, `quota_change`, `statfs`, `statfs_change` and `inum_range`.

use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// A record of the shared `quota` file (`struct gfs2_quota`). Users have the even indexes and groups the odd
/// ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Quota {
    /// Hard limit in blocks, beyond which allocations fail; 0 means no limit.
    pub limit: U64,
    /// Usage in blocks beyond which a warning is logged; 0 means no warning.
    pub warn: U64,
    /// Current usage in blocks.
    pub value: I64,
    pub reserved: [u8; 64],
}

/// The user or group to which a quota applies.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum QuotaId {
    User(u32),
    Group(u32),
}

impl QuotaId {
    /// The index of this ID's record in the `quota` file (`qd2index`).
    pub const fn index(self) -> u64 {
        match self {
            Self::User(id) => 2 * id as u64,
            Self::Group(id) => 2 * id as u64 + 1,
        }
    }

    /// The ID whose record has this index in the `quota` file.
    pub fn from_index(index: u64) -> Option<Self> {
        let id = u32::try_from(index / 2).ok()?;
        Some(if index.is_multiple_of(2) { Self::User(id) } else { Self::Group(id) })
    }

    /// The byte offset of this ID's record in the `quota` file.
    pub const fn offset(self) -> u64 {
        self.index() * size_of::<Quota>() as u64
    }
}

/// A record of a node's `quota_change` file (`struct gfs2_quota_change`): usage not yet added to the shared
/// `quota` file.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct QuotaChange {
    /// Change of usage in blocks; 0 marks an unused record.
    pub change: I64,
    /// 1 (`GFS2_QCF_USER`) if `id` is a user ID, 0 if it is a group ID.
    pub flags: U32,
    /// The user ID or group ID, depending on `flags`.
    pub id: U32,
}

impl QuotaChange {
    pub fn new(id: QuotaId, change: i64) -> Self {
        let (flags, id) = match id {
            QuotaId::User(id) => (1, id),
            QuotaId::Group(id) => (0, id),
        };
        Self { change: I64::new(change), flags: U32::new(flags), id: U32::new(id) }
    }

    /// The user or group whose usage this record changes.
    pub fn quota_id(&self) -> QuotaId {
        if self.flags.get() & 1 == 1 { QuotaId::User(self.id.get()) } else { QuotaId::Group(self.id.get()) }
    }
}

/// The statfs counters of the file system, or one node's pending changes to them (`struct
/// gfs2_statfs_change`).
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct StatfsChange {
    /// Number of allocatable blocks.
    pub total: I64,
    pub free: I64,
    /// Number of blocks that are dinodes.
    pub dinodes: I64,
}

/// A range of inode numbers reserved for one node (`struct gfs2_inum_range`).
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct InumRange {
    /// The next unused inode number of the reserved range.
    pub start: U64,
    /// The number of inode numbers left in the reserved range.
    pub length: U64,
}

const _: () = assert!(size_of::<Quota>() == 88 && size_of::<QuotaChange>() == 16);
