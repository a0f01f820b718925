//! The ioctls of `linux/fs.h` through which chattr(1), lsattr(1) and project quotas access inode flags. The
//! kernel opens the file itself, sends IOCTL, and releases it.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// Reads the inode flags. The reply is one `u32` of `FS_*_FL` bits, regardless of the size encoded in the
/// number.
pub const FS_IOC_GETFLAGS: u32 = 0x8008_6601;
/// Sets the inode flags. The argument is one `u32` of `FS_*_FL` bits.
pub const FS_IOC_SETFLAGS: u32 = 0x4008_6602;
/// Reads the extended inode flags. The reply is an [`FsXattr`].
pub const FS_IOC_FSGETXATTR: u32 = 0x801c_581f;
/// Sets the extended inode flags. The argument is an [`FsXattr`].
pub const FS_IOC_FSSETXATTR: u32 = 0x401c_5820;

/// `struct fsxattr`; `xflags` are `FS_XFLAG_*`.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
pub struct FsXattr {
    pub xflags: u32,
    pub extsize: u32,
    pub nextents: u32,
    pub projid: u32,
    pub cowextsize: u32,
    pub pad: [u8; 8],
}
const _: () = assert!(size_of::<FsXattr>() == 28);

impl FsXattr {
    /// Decodes the argument of an IOCTL request. Returns `None` if it is too short.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::read_from_prefix(bytes).ok().map(|(attributes, _)| attributes)
    }

    /// Encodes the structure for an IOCTL reply.
    pub fn to_bytes(self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }
}
