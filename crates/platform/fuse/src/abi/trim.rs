//! The ioctl(2) of fstrim(8), from `linux/fs.h`, which the kernel passes on as IOCTL.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// The ioctl that discards free space. Its argument and its reply are a [`TrimRange`].
pub const FITRIM: u32 = 0xc018_5879;

/// `struct fstrim_range`, in bytes of the file system. In the reply, `len` is the number of bytes discarded.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
pub struct TrimRange {
    pub start: u64,
    pub len: u64,
    pub minlen: u64,
}
const _: () = assert!(size_of::<TrimRange>() == 24);

impl TrimRange {
    /// Decodes the argument of an IOCTL request. Returns `None` if it is too short.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::read_from_prefix(bytes).ok().map(|(range, _)| range)
    }

    /// Encodes the structure for an IOCTL reply.
    pub fn to_bytes(self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }
}
