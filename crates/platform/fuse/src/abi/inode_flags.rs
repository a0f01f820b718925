//! The ioctl(2)s by which chattr(1), lsattr(1) and project quota reach inode flags, from `linux/fs.h`. The kernel
//! opens the file itself, sends IOCTL, and releases it.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// `FS_IOC_GETFLAGS`: the answer is one `u32` of `FS_*_FL`, whatever size the number says.
pub const FS_IOC_GETFLAGS: u32 = 0x8008_6601;
/// `FS_IOC_SETFLAGS`: comes with the same.
pub const FS_IOC_SETFLAGS: u32 = 0x4008_6602;
/// `FS_IOC_FSGETXATTR`: the answer is an `FsXattr`.
pub const FS_IOC_FSGETXATTR: u32 = 0x801c_581f;
/// `FS_IOC_FSSETXATTR`: comes with an `FsXattr`.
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
    /// As IOCTL brings it; None from fewer bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::read_from_prefix(bytes).ok().map(|(attributes, _)| attributes)
    }

    /// As IOCTL's answer.
    pub fn to_bytes(self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }
}
