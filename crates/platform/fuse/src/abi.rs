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

/// `FUSE_KERNEL_VERSION`.
pub const MAJOR: u32 = 7;
/// Oldest minor that is spoken: every layout below has its present size from there on.
pub const MINOR_MIN: u32 = 31;
/// Newest minor that is spoken.
pub const MINOR_MAX: u32 = 45;
/// `FUSE_ROOT_ID`.
pub const ROOT_ID: u64 = 1;
/// `FUSE_MIN_READ_BUFFER`: no read of the device may offer less.
pub const MIN_READ_BUFFER_BYTES: usize = 8192;
/// `FUSE_UNIQUE_RESEND`: this bit of `unique` marks a request that was handed out before.
pub const UNIQUE_RESEND: u64 = 1 << 63;
/// `FUSE_DEV_IOC_CLONE`.
pub const DEV_IOC_CLONE: u32 = 0x8004_e500;

macro_rules! opcodes {
    ($($name:ident = $value:literal,)*) => {
        /// `enum fuse_opcode`: the values that become an `Operation`.
        pub mod opcode {
            $(pub const $name: u32 = $value;)*

            /// Its name, for people.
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

/// `enum fuse_notify_code`: the values that are sent.
pub(crate) mod notify {
    pub const INVAL_INODE: i32 = 2;
    pub const INVAL_ENTRY: i32 = 3;
    pub const STORE: i32 = 4;
    pub const DELETE: i32 = 6;
    pub const RESEND: i32 = 7;
    pub const INC_EPOCH: i32 = 8;
    pub const PRUNE: i32 = 9;
}
