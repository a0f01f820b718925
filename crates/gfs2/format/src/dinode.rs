//! The dinode (disk inode). It occupies a whole block: the fixed attributes, followed by stuffed file data,
//! the top level of block pointers, or directory entries.

use std::ops::{BitOr, Not};

use zerocopy::big_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::directory::DEPTH_MAX;
use crate::geometry::Geometry;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Size of the fixed part of a dinode. The rest of the block holds data, pointers or directory entries.
pub const DINODE_BYTES: usize = size_of::<Dinode>();

/// Maximum number of levels in a file's block pointer tree (`GFS2_MAX_META_HEIGHT`).
pub const HEIGHT_MAX: usize = 10;

/// The fixed part of an on-disk inode (`struct gfs2_dinode`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Dinode {
    pub header: MetaHeader,
    /// The inode's identity; `addr` must equal the address of this block.
    pub num: Inum,
    /// File type and permission bits, as in `st_mode`.
    pub mode: U32,
    pub uid: U32,
    pub gid: U32,
    pub nlink: U32,
    /// Size in bytes. For a hashed directory, the size of its hash table; for a stuffed directory, the space
    /// for entries.
    pub size: U64,
    /// Number of blocks allocated to the inode, including the dinode itself.
    pub blocks: U64,
    /// Time of the last access, in seconds since the Unix epoch.
    pub atime: I64,
    /// Time of the last data modification, in seconds since the Unix epoch.
    pub mtime: I64,
    /// Time of the last status change, in seconds since the Unix epoch.
    pub ctime: I64,
    /// Major device number, for a device node.
    pub major: U32,
    /// Minor device number, for a device node.
    pub minor: U32,
    /// Allocation goal: the search for the inode's next metadata block starts after this address.
    pub goal_meta: U64,
    /// Allocation goal: the search for the inode's next data block starts after this address.
    pub goal_data: U64,
    /// Generation number, used in NFS file handles.
    pub generation: U64,
    pub flags: U32,
    /// The `GFS2_FORMAT_*` of the content. Set only for stuffed directories and some system files.
    pub payload_format: U32,
    pub pad1: U16,
    /// Height of the block pointer tree, or 0 if the content is stuffed into this block.
    pub height: U16,
    pub pad2: U32,
    pub pad3: U16,
    /// For a hashed directory, the base-2 logarithm of the number of hash table entries.
    pub depth: U16,
    /// For a directory, the number of entries, including `.` and `..`.
    pub entries: U32,
    pub pad4: Inum,
    /// Address of the extended attribute block, or 0 if there is none.
    pub eattr: U64,
    pub atime_ns: U32,
    pub mtime_ns: U32,
    pub ctime_ns: U32,
    pub reserved: [u8; 44],
}

/// The flag bits of a dinode (`GFS2_DIF_*`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Flags(pub u32);

impl Flags {
    /// File data is journaled like metadata (`chattr +j`).
    pub const JDATA: Self = Self(0x0000_0001);
    /// The directory uses an extendible hash table instead of stuffed entries.
    pub const EXHASH: Self = Self(0x0000_0002);
    /// `eattr` addresses an indirect block that points to several attribute blocks.
    pub const EA_INDIRECT: Self = Self(0x0000_0008);
    /// The inode cannot be modified, linked or removed (`chattr +i`).
    pub const IMMUTABLE: Self = Self(0x0000_0020);
    /// The file can only be appended to (`chattr +a`).
    pub const APPEND_ONLY: Self = Self(0x0000_0040);
    /// Reads do not update `atime` (`chattr +A`).
    pub const NO_ATIME: Self = Self(0x0000_0080);
    /// Writes are durable when they return (`chattr +S`).
    pub const SYNC: Self = Self(0x0000_0100);
    /// The inode is a system file, such as a journal or `rindex`.
    pub const SYSTEM: Self = Self(0x0000_0200);
    /// New subdirectories are spread over the resource groups (`chattr +T`).
    pub const TOP_DIR: Self = Self(0x0000_0400);
    /// A truncation is in progress or was interrupted: blocks beyond `size` remain to be freed.
    pub const TRUNCATING: Self = Self(0x2000_0000);
    /// Regular files created in this directory get the `JDATA` flag.
    pub const INHERIT_JDATA: Self = Self(0x8000_0000);

    /// Returns whether every flag in `other` is set.
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns these flags with those in `other` cleared.
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl BitOr for Flags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Not for Flags {
    type Output = Self;
    fn not(self) -> Self {
        Self(!self.0)
    }
}

/// A dinode timestamp with nanosecond resolution.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Timestamp {
    /// Seconds since the Unix epoch.
    pub s: i64,
    /// Nanoseconds within the second.
    pub ns: u32,
}

/// Mask of the file type bits in a mode (`S_IFMT`).
pub const MODE_TYPE: u32 = 0o170_000;

/// The type of an inode. Each discriminant is the matching `S_IF*` value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u32)]
pub enum FileType {
    Fifo = 0o010_000,
    CharacterDevice = 0o020_000,
    Directory = 0o040_000,
    BlockDevice = 0o060_000,
    Regular = 0o100_000,
    Symlink = 0o120_000,
    Socket = 0o140_000,
}

impl FileType {
    /// Extracts the file type from an `st_mode` value. Returns `None` if the type bits are invalid.
    pub const fn from_mode(mode: u32) -> Option<Self> {
        Some(match mode & MODE_TYPE {
            0o010_000 => Self::Fifo,
            0o020_000 => Self::CharacterDevice,
            0o040_000 => Self::Directory,
            0o060_000 => Self::BlockDevice,
            0o100_000 => Self::Regular,
            0o120_000 => Self::Symlink,
            0o140_000 => Self::Socket,
            _ => return None,
        })
    }

    /// The `DT_*` value for this type, as used by readdir(3) and in on-disk directory entries (`IF2DT`).
    pub const fn dirent_kind(self) -> u16 {
        (self as u32 >> 12) as u16
    }
}

impl Dinode {
    /// Validates `block`, which was read from address `addr`, and returns its dinode.
    ///
    /// # Errors
    /// `Malformed` if the block is not a dinode, records a different address, or has inconsistent fields.
    pub fn check<'a>(block: &'a [u8], addr: u64, geometry: &Geometry) -> Result<&'a Self, Malformed> {
        const PLACE: &str = "dinode";
        BlockKind::Dinode.check(block)?;
        let dinode = Self::from_block(block)?;
        ensure(dinode.num.addr == addr, PLACE, "di_num.no_addr", dinode.num.addr, addr)?;
        let height = dinode.height.get();
        let depth = dinode.depth.get();
        let size = dinode.size.get();
        let height_max = geometry.height_bytes.len() - 1;
        ensure(
            usize::from(height) <= height_max,
            PLACE,
            "di_height",
            height,
            format_args!("at most {height_max}"),
        )?;
        let mode = dinode.mode.get();
        let kind = FileType::from_mode(mode)
            .ok_or_else(|| Malformed::new(PLACE, "di_mode", format_args!("{mode:o}"), "a type of file"))?;
        if kind == FileType::Directory && dinode.flags().contains(Flags::EXHASH) {
            ensure(depth <= DEPTH_MAX, PLACE, "di_depth", depth, format_args!("at most {DEPTH_MAX}"))?;
            ensure(
                size == 8 << depth,
                PLACE,
                "di_size",
                size,
                format_args!("{} at depth {depth}", 8 << depth),
            )?;
        } else if kind == FileType::Directory {
            ensure(height == 0, PLACE, "di_height", height, "0 without a hash table")?;
        } else if height == 0 && matches!(kind, FileType::Regular | FileType::Symlink) {
            let max = geometry.stuffed_bytes_max as u64;
            ensure(size <= max, PLACE, "di_size", size, format_args!("at most {max} in the dinode"))?;
        }
        Ok(dinode)
    }

    /// Interprets the start of `block` as a dinode, without validating it.
    ///
    /// # Errors
    /// `Malformed` if the block is too short.
    pub fn from_block(block: &[u8]) -> Result<&Self, Malformed> {
        let short = || Malformed::new("dinode", "length", block.len(), DINODE_BYTES);
        Self::ref_from_prefix(block).map(|(dinode, _)| dinode).map_err(|_| short())
    }

    pub fn flags(&self) -> Flags {
        Flags(self.flags.get())
    }

    /// The file type, or `None` if the mode is invalid, which `check` rejects.
    pub fn file_type(&self) -> Option<FileType> {
        FileType::from_mode(self.mode.get())
    }

    pub fn is_directory(&self) -> bool {
        self.file_type() == Some(FileType::Directory)
    }

    /// Returns whether the content is stored in the dinode block itself.
    pub fn is_stuffed(&self) -> bool {
        self.height.get() == 0
    }

    pub fn mtime(&self) -> Timestamp {
        Timestamp { s: self.mtime.get(), ns: self.mtime_ns.get() }
    }

    pub fn ctime(&self) -> Timestamp {
        Timestamp { s: self.ctime.get(), ns: self.ctime_ns.get() }
    }

    pub fn atime(&self) -> Timestamp {
        Timestamp { s: self.atime.get(), ns: self.atime_ns.get() }
    }

    pub fn set_mtime(&mut self, time: Timestamp) {
        self.mtime = I64::new(time.s);
        self.mtime_ns = U32::new(time.ns);
    }

    pub fn set_ctime(&mut self, time: Timestamp) {
        self.ctime = I64::new(time.s);
        self.ctime_ns = U32::new(time.ns);
    }

    pub fn set_atime(&mut self, time: Timestamp) {
        self.atime = I64::new(time.s);
        self.atime_ns = U32::new(time.ns);
    }
}

const _: () = assert!(DINODE_BYTES == 232);
