//! The header that starts every metadata block, and the kinds of metadata blocks.

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::malformed::{Malformed, ensure};

/// The first four bytes of every metadata block (`GFS2_MAGIC`).
pub const MAGIC: u32 = 0x0116_1970;

pub const HEADER_BYTES: usize = size_of::<MetaHeader>();

/// The header at the start of every metadata block (`struct gfs2_meta_header`).
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct MetaHeader {
    /// Must equal [`MAGIC`].
    pub magic: U32,
    /// A [`BlockKind`] as a number (`GFS2_METATYPE_*`).
    pub kind: U32,
    pub pad: U64,
    /// The `GFS2_FORMAT_*` value, which is determined by the kind.
    pub format: U32,
    /// ID of the journal through which the block was last written.
    pub jid: U32,
}

/// The on-disk identity of an inode (`struct gfs2_inum`).
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Inum {
    /// A generation number that distinguishes successive inodes at the same address.
    pub formal_ino: U64,
    /// Block address of the dinode.
    pub addr: U64,
}

impl Inum {
    pub fn new(formal_ino: u64, addr: u64) -> Self {
        Self { formal_ino: U64::new(formal_ino), addr: U64::new(addr) }
    }
}

/// The type of a metadata block (`GFS2_METATYPE_*`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[repr(u32)]
pub enum BlockKind {
    /// `SB`: the file system's superblock.
    Superblock = 1,
    /// `RG`: the header block of a resource group, with the start of its bitmap.
    ResourceGroup = 2,
    /// `RB`: a further bitmap block of a resource group.
    ResourceBitmap = 3,
    /// `DI`: an on-disk inode.
    Dinode = 4,
    /// `IN`: a block of pointers to other blocks.
    Indirect = 5,
    /// `LF`: a block of entries of a hashed directory.
    Leaf = 6,
    /// `JD`: data with a metadata header, such as a directory's hash table.
    JournaledData = 7,
    /// `LH`: the journal block that commits a transaction.
    LogHeader = 8,
    /// `LD`: a journal block that lists the addresses of logged or revoked blocks.
    LogDescriptor = 9,
    /// `EA`: a block of extended attribute records.
    Attributes = 10,
    /// `ED`: part of an extended attribute value that is too long for its record.
    AttributeData = 11,
    /// `LB`: a journal block that continues a list of revokes.
    LogBlock = 12,
    /// `QC`: a block of a node's `quota_change` file.
    QuotaChange = 14,
}

impl BlockKind {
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

    /// The `GFS2_FORMAT_*` value stored in the header of blocks of this kind.
    pub const fn format(self) -> u32 {
        match self {
            Self::LogBlock => 1000,
            Self::Attributes => 1600,
            Self::AttributeData => 1700,
            other => other as u32 * 100,
        }
    }

    /// The name of this kind of block in messages, in upstream's terms.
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

    /// Builds the metadata header for a block of this kind written through journal `jid`.
    pub fn header(self, jid: u32) -> MetaHeader {
        MetaHeader {
            magic: U32::new(MAGIC),
            kind: U32::new(self as u32),
            pad: U64::ZERO,
            format: U32::new(self.format()),
            jid: U32::new(jid),
        }
    }

    /// Identifies a block by its header. Returns `None` if it has no valid metadata header.
    pub fn of(block: &[u8]) -> Option<Self> {
        let (header, _) = MetaHeader::ref_from_prefix(block).ok()?;
        let kind = Self::ALL.into_iter().find(|kind| *kind as u32 == header.kind.get())?;
        (header.magic.get() == MAGIC).then_some(kind)
    }

    /// Whether at least two of the magic number, the kind and the format in `block` are those of this kind.
    pub fn resembles(self, block: &[u8]) -> bool {
        MetaHeader::ref_from_prefix(block).is_ok_and(|(header, _)| {
            let matches = [header.magic == MAGIC, header.kind == self as u32, header.format == self.format()];
            matches.into_iter().filter(|is_right| *is_right).count() >= 2
        })
    }

    /// Checks that `block` has the GFS2 magic number and is of this kind.
    ///
    /// # Errors
    /// `Malformed` if the block is too short, or the magic number or kind is wrong.
    pub fn check(self, block: &[u8]) -> Result<(), Malformed> {
        let place = self.name();
        let (header, _) = MetaHeader::ref_from_prefix(block)
            .map_err(|_| Malformed::new(place, "length", block.len(), HEADER_BYTES))?;
        let magic = header.magic.get();
        let kind = header.kind.get();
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
