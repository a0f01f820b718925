//! What every block of metadata begins with.

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::malformed::{Malformed, ensure};

/// `GFS2_MAGIC`, the first four bytes of every block of metadata.
pub const MAGIC: u32 = 0x0116_1970;

/// Length of [`MetaHeader`].
pub const HEADER_BYTES: usize = size_of::<MetaHeader>();

/// `struct gfs2_meta_header`.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct MetaHeader {
    /// [`MAGIC`].
    pub magic: U32,
    /// `GFS2_METATYPE_*`, see [`BlockKind`].
    pub kind: U32,
    /// Zero.
    pub pad: U64,
    /// `GFS2_FORMAT_*`, follows from the kind.
    pub format: U32,
    /// The journal through which the block was written last.
    pub jid: U32,
}

/// `struct gfs2_inum`: an inode's name on disk.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Inum {
    /// Tells two inodes apart that had the same block one after the other.
    pub formal_ino: U64,
    /// Block of the dinode.
    pub addr: U64,
}

impl Inum {
    /// From numbers.
    pub fn new(formal_ino: u64, addr: u64) -> Self {
        Self { formal_ino: U64::new(formal_ino), addr: U64::new(addr) }
    }
}

/// What a block of metadata is (`GFS2_METATYPE_*`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[repr(u32)]
pub enum BlockKind {
    /// `SB`.
    Superblock = 1,
    /// `RG`: the first block of a resource group.
    ResourceGroup = 2,
    /// `RB`: another one, with more of its bitmap.
    ResourceBitmap = 3,
    /// `DI`.
    Dinode = 4,
    /// `IN`: pointers to blocks.
    Indirect = 5,
    /// `LF`: names of a hashed directory.
    Leaf = 6,
    /// `JD`: data that is written like metadata, such as a directory's hash table.
    JournaledData = 7,
    /// `LH`.
    LogHeader = 8,
    /// `LD`.
    LogDescriptor = 9,
    /// `EA`: extended attributes.
    Attributes = 10,
    /// `ED`: a long extended attribute's value.
    AttributeData = 11,
    /// `LB`: a journal's block of more revokes.
    LogBlock = 12,
    /// `QC`.
    QuotaChange = 14,
}

impl BlockKind {
    /// Every kind.
    pub const ALL: [Self; 13] = [
        Self::Superblock,
        Self::ResourceGroup,
        Self::ResourceBitmap,
        Self::Dinode,
        Self::Indirect,
        Self::Leaf,
        Self::JournaledData,
        Self::LogHeader,
        Self::LogDescriptor,
        Self::Attributes,
        Self::AttributeData,
        Self::LogBlock,
        Self::QuotaChange,
    ];

    /// The `GFS2_FORMAT_*` that goes with it.
    pub const fn format(self) -> u32 {
        match self {
            Self::LogBlock => 1000,
            Self::Attributes => 1600,
            Self::AttributeData => 1700,
            other => other as u32 * 100,
        }
    }

    /// What upstream calls it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Superblock => "superblock",
            Self::ResourceGroup => "rgrp",
            Self::ResourceBitmap => "rgrp bitmap",
            Self::Dinode => "dinode",
            Self::Indirect => "indirect block",
            Self::Leaf => "directory leaf",
            Self::JournaledData => "journaled data",
            Self::LogHeader => "log header",
            Self::LogDescriptor => "log descriptor",
            Self::Attributes => "extended attributes",
            Self::AttributeData => "extended attribute data",
            Self::LogBlock => "log block",
            Self::QuotaChange => "quota change",
        }
    }

    /// The header of such a block.
    pub fn header(self, jid: u32) -> MetaHeader {
        MetaHeader {
            magic: U32::new(MAGIC),
            kind: U32::new(self as u32),
            pad: U64::ZERO,
            format: U32::new(self.format()),
            jid: U32::new(jid),
        }
    }

    /// What kind of metadata a block is; none if it is data.
    pub fn of(block: &[u8]) -> Option<Self> {
        let (header, _) = MetaHeader::ref_from_prefix(block).ok()?;
        let kind = Self::ALL.into_iter().find(|kind| *kind as u32 == header.kind.get())?;
        (header.magic.get() == MAGIC).then_some(kind)
    }

    /// Whether a block is of this kind.
    ///
    /// # Errors
    /// `Malformed` where it is not.
    pub fn check(self, block: &[u8]) -> Result<(), Malformed> {
        let place = self.name();
        let (header, _) = MetaHeader::ref_from_prefix(block)
            .map_err(|_| Malformed::new(place, "length", block.len(), HEADER_BYTES))?;
        let (magic, kind) = (header.magic.get(), header.kind.get());
        ensure(
            magic == MAGIC,
            place,
            "mh_magic",
            format_args!("{magic:#010x}"),
            format_args!("{MAGIC:#010x}"),
        )?;
        ensure(kind == self as u32, place, "mh_type", kind, self as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::BlockKind;

    #[test]
    fn formats_follow_from_kinds() {
        let formats = BlockKind::ALL.map(BlockKind::format);
        assert_eq!(formats, [100, 200, 300, 400, 500, 600, 700, 800, 900, 1600, 1700, 1000, 1400]);
    }
}
