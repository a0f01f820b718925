//! What a request is answered with.

use std::io::IoSlice;
use std::time::Duration;

use zerocopy::IntoBytes;

use crate::abi::{
    Attr, AttrOut, BmapOut, CopyFileRangeOut, CreateOut, EntryOut, FileLock, GetxattrOut, IoctlOut, LkOut,
    LseekOut, OpenOut, PollOut, StatfsOut, StatxOut, WriteOut,
};

/// An answer that is no error. Each variant names the operations that it is for; another one fails the request with EIO.
#[derive(Clone, Debug)]
pub enum Answer {
    /// ACCESS, DESTROY, FALLOCATE, FLUSH, FSYNC, FSYNCDIR, RELEASE, RELEASEDIR, REMOVEXATTR, RENAME, RMDIR, SETLK,
    /// SETLKW, SETXATTR, SYNCFS, UNLINK.
    Done,
    /// LINK, LOOKUP, MKDIR, MKNOD, SYMLINK. Counts as a lookup that FORGET takes back, if there is an inode.
    Entry(EntryOut),
    /// GETATTR, SETATTR.
    Attr(AttrOut),
    /// STATX.
    Statx(StatxOut),
    /// CREATE, TMPFILE. Counts as a lookup, too.
    Created(CreateOut),
    /// OPEN, OPENDIR.
    Opened(OpenOut),
    /// READ, READDIR, READDIRPLUS, READLINK, and GETXATTR and LISTXATTR that did not ask for the size. At most as much
    /// as was asked for.
    Bytes(Vec<u8>),
    /// GETXATTR and LISTXATTR that asked for the size.
    XattrSize(u32),
    /// WRITE, COPY_FILE_RANGE: bytes taken.
    Written(u32),
    /// COPY_FILE_RANGE_64: bytes copied.
    Copied(u64),
    /// STATFS.
    Statfs(StatfsOut),
    /// GETLK: a lock in the way, or `F_UNLCK`.
    Lock(FileLock),
    /// LSEEK.
    Offset(u64),
    /// BMAP: the block of the device; 0 is a hole.
    Block(u64),
    /// IOCTL: what ioctl(2) returns, and the bytes that it gives, `out_size` at most.
    Ioctl(i32, Vec<u8>),
    /// POLL: the events of poll(2) that are ready.
    Ready(u32),
}

impl Answer {
    /// Calls `with` with the body.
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
    /// An inode found, known by its number `attr.ino`. `generation` tells it from earlier ones of that number. Name and
    /// attributes may be cached for `valid`.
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

    /// The same, but the name is looked up again each time.
    #[must_use]
    pub fn looked_up_each_time(self) -> Self {
        Self { entry_valid: 0, entry_valid_nsec: 0, ..self }
    }

    /// That there is no such name, which may be cached for `valid`. ENOENT says it for this once.
    pub fn absent(valid: Duration) -> Self {
        Self { entry_valid: valid.as_secs(), entry_valid_nsec: valid.subsec_nanos(), ..Self::default() }
    }
}

impl AttrOut {
    /// Attributes that may be cached for `valid`.
    pub fn new(attr: Attr, valid: Duration) -> Self {
        Self { attr_valid: valid.as_secs(), attr_valid_nsec: valid.subsec_nanos(), dummy: 0, attr }
    }
}
