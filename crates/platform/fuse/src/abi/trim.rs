//! The ioctl(2) of fstrim(8), from `linux/fs.h`, which the kernel passes on as IOCTL.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

/// `FITRIM`: comes with a `TrimRange`, and its answer is one.
pub const FITRIM: u32 = 0xc018_5879;

/// `struct fstrim_range`, in bytes of the file system. The answer has what was discarded in `len`.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
pub struct TrimRange {
    pub start: u64,
    pub len: u64,
    pub minlen: u64,
}
const _: () = assert!(size_of::<TrimRange>() == 24);

impl TrimRange {
    /// As IOCTL brings it; None from fewer bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::read_from_prefix(bytes).ok().map(|(range, _)| range)
    }

    /// As IOCTL's answer.
    pub fn to_bytes(self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }
}
