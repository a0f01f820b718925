//! FUSE requests, as typed views of the bytes read from the kernel.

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

/// The id of a request (`unique`). A session's reply must carry it unchanged, including the resend bit.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Unique(pub u64);

impl Unique {
    /// Whether the request was resent to a successor. The previous server may already have executed it.
    pub const fn is_resent(self) -> bool {
        self.0 & UNIQUE_RESEND != 0
    }

    /// The FUSE request id without the bit that marks a resend. It is equal for a request and its resends,
    /// and never reused on this mount.
    pub const fn number(self) -> u64 {
        self.0 & !UNIQUE_RESEND
    }
}

/// Why bytes could not be decoded as a FUSE request. A kernel that follows its ABI never causes this.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Malformed {
    /// The request is shorter than its header or its opcode's structure.
    #[error("FUSE opcode {opcode}: {have} bytes of {need}")]
    Short {
        /// The opcode, or 0 if the header is incomplete.
        opcode: u32,
        /// Number of bytes that the truncated FUSE request has.
        have: usize,
        /// Number of bytes that the FUSE request needs to be complete.
        need: usize,
    },
    /// The header's length is not the number of bytes read.
    #[error("FUSE opcode {opcode}: the header says {len} bytes, {have} were read")]
    Length {
        opcode: u32,
        /// The request length in bytes that the FUSE header declares.
        len: u32,
        /// Number of bytes that were actually read from the kernel for this request.
        have: usize,
    },
    /// A name is empty or does not end with NUL.
    #[error("FUSE opcode {opcode}: empty or unterminated name")]
    Name { opcode: u32 },
    /// The contents of a request extension (`fuse_ext_header`), such as a security context, exceed its
    /// declared length.
    #[error("FUSE opcode {opcode}: malformed extension")]
    Extension { opcode: u32 },
}

/// A decoded request that borrows from its [`Message`](crate::Message).
#[derive(Debug)]
pub struct Request<'a> {
    /// The memory that the request's data lies in, if [`Call::share_data`](crate::Call::share_data) has taken effect.
    pub buffer: Option<&'a bytes::Bytes>,
    /// The id that the reply must carry.
    pub unique: Unique,
    /// The raw opcode (see `abi::opcode`) from which `operation` was decoded.
    pub opcode: u32,
    /// The node id of the inode that the request applies to.
    pub node: u64,
    /// File-system uid of the caller.
    pub uid: u32,
    /// File-system gid of the caller.
    pub gid: u32,
    /// The caller's thread id, or 0 if the kernel itself made the request.
    pub pid: u32,
    pub operation: Operation<'a>,
    /// Additional data that was negotiated in INIT, such as security labels.
    pub extensions: Extensions<'a>,
}

/// The kernel's version and capabilities, as sent in INIT.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Offer {
    /// The major version of the FUSE protocol that the kernel speaks.
    pub major: u32,
    /// The minor version of the FUSE protocol that the kernel speaks.
    pub minor: u32,
    /// The kernel's read-ahead limit in bytes.
    pub max_readahead: u32,
    /// The features that the kernel supports.
    pub flags: InitFlags,
}

/// The operation of a request, with its arguments in the kernel's structures.
///
/// After an ENOSYS reply, the kernel stops sending the operation and falls back to a default: local locks,
/// always readable, copying by READ and WRITE, and so on.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    Access(&'a AccessIn),
    BatchForget(&'a [ForgetOne]),
    Bmap(&'a BmapIn),
    /// COPY_FILE_RANGE: copies a byte range from one open file to another. The reply is a `WriteOut`.
    CopyFileRange(&'a CopyFileRangeIn),
    /// COPY_FILE_RANGE_64: copies a byte range from one open file to another. The reply is a
    /// `CopyFileRangeOut`, whose count has 64 bits.
    CopyFileRange64(&'a CopyFileRangeIn),
    Create(&'a CreateIn, &'a OsStr),
    Destroy,
    Fallocate(&'a FallocateIn),
    Flush(&'a FlushIn),
    /// FORGET: the kernel drops this many of its lookup references to the inode. It expects no reply.
    Forget(u64),
    Fsync(&'a FsyncIn),
    Fsyncdir(&'a FsyncIn),
    Getattr(&'a GetattrIn),
    Getlk(&'a LkIn),
    Getxattr(&'a GetxattrIn, &'a OsStr),
    Init(Offer),
    /// The caller of the given request was interrupted. A reply is optional: ENOSYS disables interrupts, and
    /// EAGAIN makes the kernel resend this one.
    Interrupt(Unique),
    /// IOCTL, with its arguments and the ioctl's input data.
    Ioctl(&'a IoctlIn, &'a [u8]),
    /// Creates a hard link to `old_node` in the directory `Request::node`.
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
    /// A blocking lock request. It may wait indefinitely; an INTERRUPT must end it with EINTR.
    Setlkw(&'a LkIn),
    /// Sets an extended attribute. `flags` are those of setxattr(2). `setxattr_flags` holds `SETXATTR_*`
    /// bits, and is 0 unless `InitFlags::SETXATTR_EXT` was negotiated.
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
    /// Sent for syncfs(2), and when a `fuseblk` mount is unmounted.
    Syncfs,
    /// Creates an unnamed file in the directory `Request::node`.
    Tmpfile(&'a CreateIn),
    Unlink(&'a OsStr),
    /// An opcode that this crate does not decode. Reply with ENOSYS.
    Unknown(u32),
    /// WRITE, with its arguments and the data to write. `Message::into_payload` can take the data without a
    /// copy.
    Write(&'a WriteIn, &'a [u8]),
}

impl<'a> Request<'a> {
    /// Decodes exactly one request from `bytes`, according to the negotiated `flags`. The bytes must be
    /// 8-byte aligned, as those received by a `Session` are.
    ///
    /// # Errors
    /// If lengths or names are inconsistent.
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
        Ok(Self { buffer: None, unique: Unique(unique), opcode, node, uid, gid, pid, operation, extensions })
    }
}

/// Decodes only the header, so that an otherwise malformed request can be answered.
pub(crate) fn header(bytes: &[u8]) -> Option<InHeader> {
    InHeader::read_from_prefix(bytes).ok().map(|(header, _)| header)
}

const _: () = assert!(size_of::<InHeader>() + size_of::<WriteIn>() == crate::session::WRITE_HEADROOM_BYTES);
