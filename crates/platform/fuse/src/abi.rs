//! The layouts and numbers of `linux/fuse.h`, ABI 7.31 to 7.45, in the host's byte order. Field names are upstream's.

mod bits;
mod init;
mod inode_flags;
mod layout;
mod trim;

pub use bits::*;
pub use init::InitFlags;
pub use inode_flags::{FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR, FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FsXattr};
pub use layout::*;
pub use trim::{FITRIM, TrimRange};

/// The major version of the protocol (`FUSE_KERNEL_VERSION`).
pub const MAJOR: u32 = 7;
/// The oldest minor version of the FUSE protocol that this crate supports. From this version on, every
/// structure here has its current size.
pub const MINOR_MIN: u32 = 31;
/// The newest minor version of the FUSE protocol that this crate supports.
pub const MINOR_MAX: u32 = 45;
/// The node id of the root directory (`FUSE_ROOT_ID`).
pub const ROOT_ID: u64 = 1;
/// The smallest buffer that a read of /dev/fuse may offer (`FUSE_MIN_READ_BUFFER`).
pub const MIN_READ_BUFFER_BYTES: usize = 8192;
/// The bit of `unique` that marks a resent request (`FUSE_UNIQUE_RESEND`).
pub const UNIQUE_RESEND: u64 = 1 << 63;
/// The bit of `unique` that turns a request's id into that of its INTERRUPT (`FUSE_INT_REQ_BIT`).
pub(crate) const INTERRUPT_BIT: u64 = 1;
/// The ioctl that attaches a new /dev/fuse descriptor to an existing session (`FUSE_DEV_IOC_CLONE`).
pub const DEV_IOC_CLONE: u32 = 0x8004_e500;

macro_rules! opcodes {
    ($($name:ident = $value:literal,)*) => {
        /// The values of `enum fuse_opcode` that are decoded into an `Operation`.
        pub mod opcode {
            $(pub const $name: u32 = $value;)*

            /// The name of an opcode, for log messages.
            pub const fn name(opcode: u32) -> &'static str {
                match opcode {
                    $($value => stringify!($name),)*
                    _ => "unknown",
                }
            }
        }
    };
}

opcodes! {
    LOOKUP = 1,
    FORGET = 2,
    GETATTR = 3,
    SETATTR = 4,
    READLINK = 5,
    SYMLINK = 6,
    MKNOD = 8,
    MKDIR = 9,
    UNLINK = 10,
    RMDIR = 11,
    RENAME = 12,
    LINK = 13,
    OPEN = 14,
    READ = 15,
    WRITE = 16,
    STATFS = 17,
    RELEASE = 18,
    FSYNC = 20,
    SETXATTR = 21,
    GETXATTR = 22,
    LISTXATTR = 23,
    REMOVEXATTR = 24,
    FLUSH = 25,
    INIT = 26,
    OPENDIR = 27,
    READDIR = 28,
    RELEASEDIR = 29,
    FSYNCDIR = 30,
    GETLK = 31,
    SETLK = 32,
    SETLKW = 33,
    ACCESS = 34,
    CREATE = 35,
    INTERRUPT = 36,
    BMAP = 37,
    DESTROY = 38,
    IOCTL = 39,
    POLL = 40,
    BATCH_FORGET = 42,
    FALLOCATE = 43,
    READDIRPLUS = 44,
    RENAME2 = 45,
    LSEEK = 46,
    COPY_FILE_RANGE = 47,
    SYNCFS = 50,
    TMPFILE = 51,
    STATX = 52,
    COPY_FILE_RANGE_64 = 53,
}

/// The values of `enum fuse_notify_code` that this crate sends.
pub(crate) mod notify {
    pub const INVAL_INODE: i32 = 2;
    pub const INVAL_ENTRY: i32 = 3;
    pub const STORE: i32 = 4;
    pub const DELETE: i32 = 6;
    pub const RESEND: i32 = 7;
    pub const INC_EPOCH: i32 = 8;
    pub const PRUNE: i32 = 9;
}
