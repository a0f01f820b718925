//! An inode's own block: attributes, then its content, its first pointers, or its first names.

use std::ops::{BitOr, Not};

use zerocopy::big_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::directory::DEPTH_MAX;
use crate::geometry::Geometry;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Length of [`Dinode`]; what follows in the block depends on the inode.
pub const DINODE_BYTES: usize = size_of::<Dinode>();

/// `GFS2_MAX_META_HEIGHT`.
pub const HEIGHT_MAX: usize = 10;

/// `struct gfs2_dinode`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Dinode {
    /// Of kind `Dinode`.
    pub header: MetaHeader,
    /// Its name; `addr` is this very block.
    pub num: Inum,
    /// Type and permissions, as `st_mode`.
    pub mode: U32,
    /// Owner.
    pub uid: U32,
    /// Group.
    pub gid: U32,
    /// Names of it.
    pub nlink: U32,
    /// Bytes; of a hashed directory those of its table, of another directory the room for names.
    pub size: U64,
    /// Blocks that belong to it, this one included.
    pub blocks: U64,
    /// Last read, in seconds.
    pub atime: I64,
    /// Last change of content, in seconds.
    pub mtime: I64,
    /// Last change of anything, in seconds.
    pub ctime: I64,
    /// Of a device.
    pub major: U32,
    /// Of a device.
    pub minor: U32,
    /// Where the next block of metadata is looked for.
    pub goal_meta: U64,
    /// Where the next block of data is looked for.
    pub goal_data: U64,
    /// For NFS.
    pub generation: U64,
    /// See [`Flags`].
    pub flags: U32,
    /// `GFS2_FORMAT_*` of the content: of a directory without a hash table and of some of the file system's own files.
    pub payload_format: U32,
    /// Zero.
    pub pad1: U16,
    /// Levels of pointers; 0 if the content is in this block ("stuffed").
    pub height: U16,
    /// Zero.
    pub pad2: U32,
    /// Zero.
    pub pad3: U16,
    /// Of a hashed directory: its table has two to the power of this entries.
    pub depth: U16,
    /// Of a directory: names, with `.` and `..`.
    pub entries: U32,
    /// Zero.
    pub pad4: Inum,
    /// Block of its extended attributes, or 0.
    pub eattr: U64,
    /// Nanoseconds of `atime`.
    pub atime_ns: U32,
    /// Nanoseconds of `mtime`.
    pub mtime_ns: U32,
    /// Nanoseconds of `ctime`.
    pub ctime_ns: U32,
    /// Zero.
    pub reserved: [u8; 44],
}

/// `GFS2_DIF_*`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Flags(pub u32);

impl Flags {
    /// Content is written through the journal, too.
    pub const JDATA: Self = Self(0x0000_0001);
    /// A directory with a hash table.
    pub const EXHASH: Self = Self(0x0000_0002);
    /// `eattr` is a block of pointers to blocks of attributes.
    pub const EA_INDIRECT: Self = Self(0x0000_0008);
    /// Nothing of it may change.
    pub const IMMUTABLE: Self = Self(0x0000_0020);
    /// It may only grow.
    pub const APPEND_ONLY: Self = Self(0x0000_0040);
    /// Reading does not change `atime`.
    pub const NO_ATIME: Self = Self(0x0000_0080);
    /// Writes are stable when they end.
    pub const SYNC: Self = Self(0x0000_0100);
    /// One of the file system's own files.
    pub const SYSTEM: Self = Self(0x0000_0200);
    /// Directories in it are spread over the disk.
    pub const TOP_DIR: Self = Self(0x0000_0400);
    /// It was being cut when the node died: blocks beyond `size` are still to be freed.
    pub const TRUNCATING: Self = Self(0x2000_0000);
    /// New files in this directory get `JDATA`.
    pub const INHERIT_JDATA: Self = Self(0x8000_0000);

    /// Whether all of `other` are set.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Without `other`.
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

/// A point in time, as a dinode has it.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Timestamp {
    /// Since 1970.
    pub s: i64,
    /// Below a billion.
    pub ns: u32,
}

/// The type bits of a mode, `S_IFMT`.
pub const MODE_TYPE: u32 = 0o170_000;

/// What an inode is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u32)]
pub enum FileType {
    /// A pipe.
    Fifo = 0o010_000,
    /// A character device.
    CharacterDevice = 0o020_000,
    /// A directory.
    Directory = 0o040_000,
    /// A block device.
    BlockDevice = 0o060_000,
    /// A file.
    Regular = 0o100_000,
    /// A symbolic link.
    Symlink = 0o120_000,
    /// A socket.
    Socket = 0o140_000,
}

impl FileType {
    /// From `st_mode`.
    pub const fn of_mode(mode: u32) -> Option<Self> {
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

    /// `DT_*` of readdir(3), which is also what a directory entry has (`IF2DT`).
    pub const fn dirent_kind(self) -> u16 {
        (self as u32 >> 12) as u16
    }
}

impl Dinode {
    /// The dinode in `block`, which was read from address `addr`.
    ///
    /// # Errors
    /// `Malformed` where it is none, another one, or contradicts itself.
    pub fn check<'a>(block: &'a [u8], addr: u64, geometry: &Geometry) -> Result<&'a Self, Malformed> {
        const PLACE: &str = "dinode";
        BlockKind::Dinode.check(block)?;
        let dinode = Self::of(block)?;
        ensure(dinode.num.addr == addr, PLACE, "di_num.no_addr", dinode.num.addr, addr)?;
        let (height, depth, size) = (dinode.height.get(), dinode.depth.get(), dinode.size.get());
        let height_max = geometry.height_bytes.len() - 1;
        ensure(
            usize::from(height) <= height_max,
            PLACE,
            "di_height",
            height,
            format_args!("at most {height_max}"),
        )?;
        let mode = dinode.mode.get();
        let kind = FileType::of_mode(mode)
            .ok_or_else(|| Malformed::new(PLACE, "di_mode", format_args!("{mode:o}"), "a type of file"))?;
        if kind == FileType::Directory && dinode.flags().has(Flags::EXHASH) {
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

    /// The dinode that a block begins with; nothing of it is checked.
    ///
    /// # Errors
    /// `Malformed` where the block is too short.
    pub fn of(block: &[u8]) -> Result<&Self, Malformed> {
        let short = || Malformed::new("dinode", "length", block.len(), DINODE_BYTES);
        Self::ref_from_prefix(block).map(|(dinode, _)| dinode).map_err(|_| short())
    }

    /// See [`Flags`].
    pub fn flags(&self) -> Flags {
        Flags(self.flags.get())
    }

    /// What it is; `None` for a mode that `check` refuses.
    pub fn file_type(&self) -> Option<FileType> {
        FileType::of_mode(self.mode.get())
    }

    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.file_type() == Some(FileType::Directory)
    }

    /// Whether its content is in its own block.
    pub fn is_stuffed(&self) -> bool {
        self.height.get() == 0
    }

    /// Last change of content.
    pub fn mtime(&self) -> Timestamp {
        Timestamp { s: self.mtime.get(), ns: self.mtime_ns.get() }
    }

    /// Last change of anything.
    pub fn ctime(&self) -> Timestamp {
        Timestamp { s: self.ctime.get(), ns: self.ctime_ns.get() }
    }

    /// Last read.
    pub fn atime(&self) -> Timestamp {
        Timestamp { s: self.atime.get(), ns: self.atime_ns.get() }
    }

    /// Sets `mtime`.
    pub fn set_mtime(&mut self, time: Timestamp) {
        (self.mtime, self.mtime_ns) = (I64::new(time.s), U32::new(time.ns));
    }

    /// Sets `ctime`.
    pub fn set_ctime(&mut self, time: Timestamp) {
        (self.ctime, self.ctime_ns) = (I64::new(time.s), U32::new(time.ns));
    }

    /// Sets `atime`.
    pub fn set_atime(&mut self, time: Timestamp) {
        (self.atime, self.atime_ns) = (I64::new(time.s), U32::new(time.ns));
    }
}

const _: () = assert!(DINODE_BYTES == 232);
