//! The superblock: format version, block size, lock protocol, and the root and master directories.

use std::ops::RangeInclusive;

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::geometry::BlockSize;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Byte offset of the superblock on the device, independent of the block size (`GFS2_SB_ADDR`).
pub const SUPERBLOCK_OFFSET: u64 = 128 * 512;

/// Size of the lock protocol and lock table fields, including the terminating NUL (`GFS2_LOCKNAME_LEN`).
pub const LOCK_NAME_BYTES: usize = 64;

const FORMAT_MULTIHOST: u32 = 1900;

/// The on-disk superblock (`struct gfs2_sb`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Superblock {
    pub header: MetaHeader,
    /// The format version (`sb_fs_format`): 1801, or 1802, which allows `trusted.` attributes.
    pub fs_format: U32,
    /// Always 1900 (`GFS2_FORMAT_MULTI`).
    pub multihost_format: U32,
    pub pad0: U32,
    pub block_bytes: U32,
    /// The base-2 logarithm of `block_bytes`.
    pub block_shift: U32,
    pub pad1: U32,
    /// The hidden directory that holds the system files.
    pub master_dir: Inum,
    pub pad2: Inum,
    /// The directory that appears at the mount point.
    pub root_dir: Inum,
    /// The NUL-terminated lock protocol: `lock_dlm` or `lock_nolock`.
    pub lock_proto: [u8; LOCK_NAME_BYTES],
    /// The NUL-terminated lock table name, of the form `CLUSTER:NAME`.
    pub lock_table: [u8; LOCK_NAME_BYTES],
    pub pad3: [U64; 4],
    pub uuid: [u8; 16],
}

fn text(bytes: &[u8; LOCK_NAME_BYTES]) -> String {
    let end = bytes.iter().position(|b| *b == 0).unwrap_or(LOCK_NAME_BYTES);
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

/// Encodes `text` as a NUL-terminated field, truncating it if necessary.
fn field(text: &str) -> [u8; LOCK_NAME_BYTES] {
    let mut bytes = [0; LOCK_NAME_BYTES];
    let length = text.len().min(LOCK_NAME_BYTES - 1);
    bytes[..length].copy_from_slice(&text.as_bytes()[..length]);
    bytes
}

impl Superblock {
    /// The supported values of `fs_format`.
    pub const FORMATS: RangeInclusive<u32> = 1801..=1802;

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

    /// Sets the lock protocol, truncated to 63 bytes.
    pub fn set_lock_proto(&mut self, proto: &str) {
        self.lock_proto = field(proto);
    }

    /// Sets the lock table name, truncated to 63 bytes.
    pub fn set_lock_table(&mut self, table: &str) {
        self.lock_table = field(table);
    }

    /// Parses and validates the superblock at the start of `bytes`.
    ///
    /// # Errors
    /// `Malformed` if it is not a GFS2 superblock, or its format or block size is unsupported.
    pub fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        const PLACE: &str = "superblock";
        BlockKind::Superblock.check(bytes)?;
        let (superblock, _) = Self::read_from_prefix(bytes)
            .map_err(|_| Malformed::new(PLACE, "length", bytes.len(), size_of::<Self>()))?;
        let format = superblock.fs_format.get();
        let first = Self::FORMATS.start();
        let last = Self::FORMATS.end();
        let is_known = Self::FORMATS.contains(&format);
        ensure(is_known, PLACE, "sb_fs_format", format, format_args!("{first} or {last}"))?;
        let multihost = superblock.multihost_format.get();
        ensure(multihost == FORMAT_MULTIHOST, PLACE, "sb_multihost_format", multihost, FORMAT_MULTIHOST)?;
        let size = BlockSize::new(superblock.block_bytes.get())?;
        let shift = superblock.block_shift.get();
        ensure(shift == size.shift(), PLACE, "sb_bsize_shift", shift, size.shift())?;
        Ok(superblock)
    }

    /// The file system's block size.
    ///
    /// # Panics
    /// If `block_bytes` is invalid, which `read` and `new` rule out.
    pub fn block_size(&self) -> BlockSize {
        BlockSize::new(self.block_bytes.get()).expect("checked by `read`")
    }

    /// The name of the lock protocol, normally `lock_dlm` or `lock_nolock`.
    pub fn lock_proto(&self) -> String {
        text(&self.lock_proto)
    }

    /// The lock table name (`CLUSTER:NAME`), or an empty string if none is set.
    pub fn lock_table(&self) -> String {
        text(&self.lock_table)
    }

    /// Returns whether the format version allows `trusted.` attributes (`GFS2_EATYPE_TRUSTED`).
    pub fn has_trusted_attributes(&self) -> bool {
        self.fs_format >= *Self::FORMATS.end()
    }
}
