//! What the kernel asks, as typed views on the bytes it handed out.

mod arguments;
mod extensions;

use std::ffi::OsStr;

use thiserror::Error;
use zerocopy::FromBytes;

use arguments::Arguments;
pub use extensions::{Extensions, Label};

use crate::abi::{
    AccessIn, BmapIn, CopyFileRangeIn, CreateIn, FallocateIn, FlushIn, ForgetOne, FsyncIn, GetattrIn,
    GetxattrIn, InHeader, InitFlags, IoctlIn, LkIn, LseekIn, MkdirIn, MknodIn, OpenIn, PollIn, ReadIn,
    ReleaseIn, SetattrIn, StatxIn, UNIQUE_RESEND, WriteIn,
};

/// Names a request until it is answered (`unique`); the answer carries it as it came, marks and all.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Unique(pub u64);

impl Unique {
    /// Whether the request was handed out before and is repeated after `FUSE_NOTIFY_RESEND`: the server that had
    /// it may have carried it out.
    pub const fn is_resent(self) -> bool {
        self.0 & UNIQUE_RESEND != 0
    }

    /// The same for a request and for its repetition, and never used again on this mount.
    pub const fn number(self) -> u64 {
        self.0 & !UNIQUE_RESEND
    }
}

/// Bytes that are no FUSE request. From a kernel that keeps its ABI this does not happen.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Malformed {
    /// Shorter than the header or the structure of its opcode.
    #[error("FUSE opcode {opcode}: {have} bytes of {need}")]
    Short {
        /// The opcode, or 0 where not even that was there.
        opcode: u32,
        /// Bytes that are there.
        have: usize,
        /// Bytes that the layout needs.
        need: usize,
    },
    /// The header's length is not the number of bytes read.
    #[error("FUSE opcode {opcode}: the header says {len} bytes, {have} were read")]
    Length {
        /// The opcode.
        opcode: u32,
        /// `in_header.len`.
        len: u32,
        /// Bytes read.
        have: usize,
    },
    /// A name is empty or does not end with NUL.
    #[error("FUSE opcode {opcode}: a name without its end")]
    Name {
        /// The opcode.
        opcode: u32,
    },
    /// An extension whose parts do not fit into it.
    #[error("FUSE opcode {opcode}: an extension that contradicts itself")]
    Extension {
        /// The opcode.
        opcode: u32,
    },
}

/// One request.
#[derive(Debug)]
pub struct Request<'a> {
    /// To be named in the answer.
    pub unique: Unique,
    /// Of `abi::opcode`; `operation` says the same.
    pub opcode: u32,
    /// The inode it is about.
    pub node: u64,
    /// File-system uid of the caller.
    pub uid: u32,
    /// File-system gid of the caller.
    pub gid: u32,
    /// Thread id of the caller; 0 where the kernel itself asks.
    pub pid: u32,
    /// What is asked.
    pub operation: Operation<'a>,
    /// What INIT agreed to have sent along.
    pub extensions: Extensions<'a>,
}

/// What INIT offers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Offer {
    /// The kernel's ABI major.
    pub major: u32,
    /// The kernel's ABI minor.
    pub minor: u32,
    /// Read-ahead limit in bytes.
    pub max_readahead: u32,
    /// What the kernel can do.
    pub flags: InitFlags,
}

/// The operation of a request, with upstream's structure of arguments.
///
/// ENOSYS as the answer tells the kernel not to ask again; it then does what suits a file system without the operation
/// (no locks of its own, always readable, copying by READ and WRITE, …).
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    Access(&'a AccessIn),
    BatchForget(&'a [ForgetOne]),
    Bmap(&'a BmapIn),
    /// The answer is a `WriteOut`.
    CopyFileRange(&'a CopyFileRangeIn),
    /// The answer is a `CopyFileRangeOut`.
    CopyFileRange64(&'a CopyFileRangeIn),
    Create(&'a CreateIn, &'a OsStr),
    Destroy,
    Fallocate(&'a FallocateIn),
    Flush(&'a FlushIn),
    /// Number of lookups to forget; gets no answer, as `BatchForget`.
    Forget(u64),
    Fsync(&'a FsyncIn),
    Fsyncdir(&'a FsyncIn),
    Getattr(&'a GetattrIn),
    Getlk(&'a LkIn),
    Getxattr(&'a GetxattrIn, &'a OsStr),
    Init(Offer),
    /// The request that its caller no longer waits for. An answer is optional: ENOSYS ends interrupts for good,
    /// EAGAIN asks for it again.
    Interrupt(Unique),
    /// `in_size` bytes come with it.
    Ioctl(&'a IoctlIn, &'a [u8]),
    /// A further name, in the directory `Request::node`, for the inode `old_node`.
    Link {
        old_node: u64,
        name: &'a OsStr,
    },
    Listxattr(&'a GetxattrIn),
    Lookup(&'a OsStr),
    Lseek(&'a LseekIn),
    Mkdir(&'a MkdirIn, &'a OsStr),
    Mknod(&'a MknodIn, &'a OsStr),
    Open(&'a OpenIn),
    Opendir(&'a OpenIn),
    Poll(&'a PollIn),
    Read(&'a ReadIn),
    Readdir(&'a ReadIn),
    Readdirplus(&'a ReadIn),
    Readlink,
    Release(&'a ReleaseIn),
    Releasedir(&'a ReleaseIn),
    Removexattr(&'a OsStr),
    /// RENAME and RENAME2; the former has no flags.
    Rename {
        new_dir: u64,
        flags: u32,
        name: &'a OsStr,
        new_name: &'a OsStr,
    },
    Rmdir(&'a OsStr),
    Setattr(&'a SetattrIn),
    Setlk(&'a LkIn),
    /// May wait for as long as it takes: an INTERRUPT ends it, with EINTR.
    Setlkw(&'a LkIn),
    /// `flags` are those of setxattr(2), `setxattr_flags` are `SETXATTR_*`, 0 without `InitFlags::SETXATTR_EXT`.
    Setxattr {
        name: &'a OsStr,
        value: &'a [u8],
        flags: u32,
        setxattr_flags: u32,
    },
    Statfs,
    Statx(&'a StatxIn),
    Symlink {
        name: &'a OsStr,
        target: &'a OsStr,
    },
    /// syncfs(2), and the end of a `fuseblk` mount.
    Syncfs,
    /// A file without a name, in the directory `Request::node`.
    Tmpfile(&'a CreateIn),
    Unlink(&'a OsStr),
    /// An opcode that this crate has no view for, to be answered ENOSYS.
    Unknown(u32),
    /// With its bytes, `size` of them. `Message::into_payload` takes them out.
    Write(&'a WriteIn, &'a [u8]),
}

impl<'a> Request<'a> {
    /// The request in `bytes`, which hold exactly one, where INIT agreed on `flags`. They must be aligned to 8 bytes, as
    /// everything that `Session` receives is.
    ///
    /// # Errors
    /// `Malformed` where lengths or names do not add up.
    pub fn parse(bytes: &'a [u8], flags: InitFlags) -> Result<Self, Malformed> {
        let mut arguments = Arguments::whole(bytes);
        let header = arguments.structure::<InHeader>()?;
        if header.len as usize != bytes.len() {
            return Err(Malformed::Length { opcode: header.opcode, len: header.len, have: bytes.len() });
        }
        Self::after(header, arguments, flags)
    }

    fn after(header: &InHeader, mut arguments: Arguments<'a>, flags: InitFlags) -> Result<Self, Malformed> {
        arguments.opcode = header.opcode;
        let extensions = arguments.extensions(header.total_extlen, flags)?;
        let operation = arguments.operation(flags)?;
        let InHeader { opcode, unique, nodeid: node, uid, gid, pid, .. } = *header;
        Ok(Self { unique: Unique(unique), opcode, node, uid, gid, pid, operation, extensions })
    }
}

/// The bytes of a request's header, for an answer to what could not be parsed further.
pub(crate) fn header(bytes: &[u8]) -> Option<InHeader> {
    InHeader::read_from_prefix(bytes).ok().map(|(header, _)| header)
}

const _: () = assert!(size_of::<InHeader>() + size_of::<WriteIn>() == crate::session::WRITE_HEADROOM_BYTES);
