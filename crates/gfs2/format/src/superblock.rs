//! The superblock.

use std::ops::RangeInclusive;

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::geometry::BlockSize;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Where it lies, in bytes, whatever the size of a block (`GFS2_SB_ADDR`).
pub const SUPERBLOCK_OFFSET: u64 = 128 * 512;

/// `GFS2_LOCKNAME_LEN`, with the terminating zero.
pub const LOCK_NAME_BYTES: usize = 64;

const FORMAT_MULTIHOST: u32 = 1900;

/// `struct gfs2_sb`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Superblock {
    /// Of kind `Superblock`.
    pub header: MetaHeader,
    /// 1801, or 1802 where `trusted.` attributes are allowed (`sb_fs_format`).
    pub fs_format: U32,
    /// 1900.
    pub multihost_format: U32,
    /// Zero.
    pub pad0: U32,
    /// Of a block, in bytes.
    pub block_bytes: U32,
    /// Its logarithm.
    pub block_shift: U32,
    /// Zero.
    pub pad1: U32,
    /// The directory of the file system's own files.
    pub master_dir: Inum,
    /// Zero.
    pub pad2: Inum,
    /// What is mounted.
    pub root_dir: Inum,
    /// `lock_dlm` or `lock_nolock`, ended by a zero.
    pub lock_proto: [u8; LOCK_NAME_BYTES],
    /// `CLUSTER:NAME`, ended by a zero.
    pub lock_table: [u8; LOCK_NAME_BYTES],
    /// Zero.
    pub pad3: [U64; 4],
    /// The file system's UUID.
    pub uuid: [u8; 16],
}

fn text(bytes: &[u8; LOCK_NAME_BYTES]) -> String {
    let end = bytes.iter().position(|b| *b == 0).unwrap_or(LOCK_NAME_BYTES);
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

/// Ended by a zero; what is too long is cut.
fn field(text: &str) -> [u8; LOCK_NAME_BYTES] {
    let mut bytes = [0; LOCK_NAME_BYTES];
    let length = text.len().min(LOCK_NAME_BYTES - 1);
    bytes[..length].copy_from_slice(&text.as_bytes()[..length]);
    bytes
}

impl Superblock {
    /// What `fs_format` can be.
    pub const FORMATS: RangeInclusive<u32> = 1801..=1802;

    /// Of a new file system.
    pub fn new(block: BlockSize, fs_format: u32, master_dir: Inum, root_dir: Inum, uuid: [u8; 16]) -> Self {
        Self {
            header: BlockKind::Superblock.header(0),
            fs_format: U32::new(fs_format),
            multihost_format: U32::new(FORMAT_MULTIHOST),
            pad0: U32::ZERO,
            block_bytes: U32::new(block.bytes() as u32),
            block_shift: U32::new(block.shift()),
            pad1: U32::ZERO,
            master_dir,
            pad2: Inum::default(),
            root_dir,
            lock_proto: [0; LOCK_NAME_BYTES],
            lock_table: [0; LOCK_NAME_BYTES],
            pad3: [U64::ZERO; 4],
            uuid,
        }
    }

    /// Sets `lock_proto`. What is longer than 63 bytes is cut.
    pub fn set_lock_proto(&mut self, proto: &str) {
        self.lock_proto = field(proto);
    }

    /// Sets `lock_table`. What is longer than 63 bytes is cut.
    pub fn set_lock_table(&mut self, table: &str) {
        self.lock_table = field(table);
    }

    /// A copy of the superblock at the start of `bytes`, if it is one that can be used.
    ///
    /// # Errors
    /// `Malformed` where there is no GFS2, or one of an unknown format.
    pub fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        const PLACE: &str = "superblock";
        BlockKind::Superblock.check(bytes)?;
        let (superblock, _) = Self::read_from_prefix(bytes)
            .map_err(|_| Malformed::new(PLACE, "length", bytes.len(), size_of::<Self>()))?;
        let format = superblock.fs_format.get();
        let (first, last) = (Self::FORMATS.start(), Self::FORMATS.end());
        let is_known = Self::FORMATS.contains(&format);
        ensure(is_known, PLACE, "sb_fs_format", format, format_args!("{first} or {last}"))?;
        let multihost = superblock.multihost_format.get();
        ensure(multihost == FORMAT_MULTIHOST, PLACE, "sb_multihost_format", multihost, FORMAT_MULTIHOST)?;
        let size = BlockSize::new(superblock.block_bytes.get())?;
        let shift = superblock.block_shift.get();
        ensure(shift == size.shift(), PLACE, "sb_bsize_shift", shift, size.shift())?;
        Ok(superblock)
    }

    /// Size of a block.
    ///
    /// # Panics
    /// If the value was not made by `read`.
    pub fn block(&self) -> BlockSize {
        BlockSize::new(self.block_bytes.get()).expect("checked by `read`")
    }

    /// `lock_dlm` or `lock_nolock`.
    pub fn lock_proto(&self) -> String {
        text(&self.lock_proto)
    }

    /// `CLUSTER:NAME`, or nothing.
    pub fn lock_table(&self) -> String {
        text(&self.lock_table)
    }

    /// Whether `trusted.` attributes may be there (`GFS2_EATYPE_TRUSTED`).
    pub fn has_trusted_attributes(&self) -> bool {
        self.fs_format >= *Self::FORMATS.end()
    }
}
