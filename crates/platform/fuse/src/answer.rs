//! Typed replies to FUSE requests.

use std::io::IoSlice;
use std::time::Duration;

use zerocopy::IntoBytes;

use crate::abi::{
    Attr, AttrOut, BmapOut, CopyFileRangeOut, CreateOut, EntryOut, FileLock, GetxattrOut, IoctlOut, LkOut,
    LseekOut, OpenOut, PollOut, StatfsOut, StatxOut, WriteOut,
};

/// A successful reply. Each variant lists the operations that it is valid for; a mismatch fails the request
/// with EIO.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The empty reply to ACCESS, DESTROY, FALLOCATE, FLUSH, FSYNC, FSYNCDIR, RELEASE, RELEASEDIR,
    /// REMOVEXATTR, RENAME, RMDIR, SETLK, SETLKW, SETXATTR, SYNCFS and UNLINK.
    Done,
    /// The reply to LINK, LOOKUP, MKDIR, MKNOD and SYMLINK. Unless it is negative, it increments the inode's
    /// lookup count.
    Entry(EntryOut),
    /// The reply to GETATTR and SETATTR.
    Attr(AttrOut),
    /// The reply to STATX.
    Statx(StatxOut),
    /// The reply to CREATE and TMPFILE. Increments the inode's lookup count.
    Created(CreateOut),
    /// The reply to OPEN and OPENDIR.
    Opened(OpenOut),
    /// The data for READ, READDIR, READDIRPLUS and READLINK, and for GETXATTR and LISTXATTR with a non-zero
    /// size. Must not exceed the requested size.
    Bytes(Vec<u8>),
    /// The reply to a GETXATTR or LISTXATTR that asked only for the size.
    XattrSize(u32),
    /// The number of bytes accepted by WRITE or COPY_FILE_RANGE.
    Written(u32),
    /// The number of bytes copied by COPY_FILE_RANGE_64.
    Copied(u64),
    /// The reply to STATFS.
    Statfs(StatfsOut),
    /// The reply to GETLK: a conflicting lock, or `F_UNLCK`.
    Lock(FileLock),
    /// The resulting offset of LSEEK.
    Offset(u64),
    /// The reply to BMAP: the block number on the device, or 0 for a hole.
    Block(u64),
    /// The reply to IOCTL: the return value of ioctl(2), and at most `out_size` bytes of output.
    Ioctl(i32, Vec<u8>),
    /// The reply to POLL: the poll(2) events that are ready.
    Ready(u32),
}

impl Answer {
    /// Passes the encoded body of the reply to `with`.
    pub(crate) fn with_body<R>(&self, with: impl FnOnce(&[IoSlice<'_>]) -> R) -> R {
        match self {
            Self::Done => with(&[]),
            Self::Entry(out) => one(with, out.as_bytes()),
            Self::Attr(out) => one(with, out.as_bytes()),
            Self::Statx(out) => one(with, out.as_bytes()),
            Self::Created(out) => one(with, out.as_bytes()),
            Self::Opened(out) => one(with, out.as_bytes()),
            Self::Bytes(bytes) => one(with, bytes),
            &Self::XattrSize(size) => one(with, GetxattrOut { size, padding: 0 }.as_bytes()),
            &Self::Written(size) => one(with, WriteOut { size, padding: 0 }.as_bytes()),
            &Self::Copied(bytes_copied) => one(with, CopyFileRangeOut { bytes_copied }.as_bytes()),
            Self::Statfs(out) => one(with, out.as_bytes()),
            &Self::Lock(lk) => one(with, LkOut { lk }.as_bytes()),
            &Self::Offset(offset) => one(with, LseekOut { offset }.as_bytes()),
            &Self::Block(block) => one(with, BmapOut { block }.as_bytes()),
            Self::Ioctl(result, bytes) => {
                let out = IoctlOut { result: *result, ..IoctlOut::default() };
                with(&[IoSlice::new(out.as_bytes()), IoSlice::new(bytes)])
            }
            &Self::Ready(revents) => one(with, PollOut { revents, padding: 0 }.as_bytes()),
        }
    }
}

fn one<R>(with: impl FnOnce(&[IoSlice<'_>]) -> R, body: &[u8]) -> R {
    with(&[IoSlice::new(body)])
}

impl EntryOut {
    /// A positive entry for the inode `attr.ino`. `generation` distinguishes it from earlier inodes with that
    /// number. The name and the attributes may be cached for `valid`.
    pub fn found(attr: Attr, generation: u64, valid: Duration) -> Self {
        Self {
            nodeid: attr.ino,
            generation,
            attr_valid: valid.as_secs(),
            attr_valid_nsec: valid.subsec_nanos(),
            attr,
            ..Self::absent(valid)
        }
    }

    /// Disables caching of the name, so that the kernel looks it up on every use.
    #[must_use]
    pub fn looked_up_each_time(self) -> Self {
        Self { entry_valid: 0, entry_valid_nsec: 0, ..self }
    }

    /// A negative entry, which the kernel may cache for `valid`. ENOENT has the same meaning but is not
    /// cached.
    pub fn absent(valid: Duration) -> Self {
        Self { entry_valid: valid.as_secs(), entry_valid_nsec: valid.subsec_nanos(), ..Self::default() }
    }
}

impl AttrOut {
    /// Creates a FUSE reply with an inode's attributes, which the kernel may cache for the duration `valid`.
    pub fn new(attr: Attr, valid: Duration) -> Self {
        Self { attr_valid: valid.as_secs(), attr_valid_nsec: valid.subsec_nanos(), dummy: 0, attr }
    }
}
