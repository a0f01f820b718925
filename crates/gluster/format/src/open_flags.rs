//! The flags of open(2) as GlusterFS sends them (`GF_O_*`), and their translation from and to the host's.

use std::ops::{BitAnd, BitOr, Not};

use crate::Malformed;
use crate::xdr::{Reader, Xdr};

/// Open flags with the protocol's values, which are the same on every architecture. The default is `O_RDONLY`.
///
/// Linux's values depend on the architecture, so numbers enter only through [`Self::from_host`] and leave only through
/// [`Self::to_host`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct OpenFlags(u32);

/// The mask of the access mode. A read-only open has none of its bits.
pub const O_ACCMODE: OpenFlags = OpenFlags(3);
pub const O_RDONLY: OpenFlags = OpenFlags(0);
pub const O_WRONLY: OpenFlags = OpenFlags(1);
pub const O_RDWR: OpenFlags = OpenFlags(2);
pub const O_CREAT: OpenFlags = OpenFlags(0o100);
pub const O_EXCL: OpenFlags = OpenFlags(0o200);
pub const O_TRUNC: OpenFlags = OpenFlags(0o1000);
pub const O_APPEND: OpenFlags = OpenFlags(0o2000);
pub const O_NONBLOCK: OpenFlags = OpenFlags(0o4000);
/// `GF_O_SYNC`, which is set for both `O_DSYNC` and `O_SYNC`.
pub const O_DSYNC: OpenFlags = OpenFlags(0o10_000);
pub const O_DIRECT: OpenFlags = OpenFlags(0o40_000);

/// The flags that must not be repeated when a file is reopened.
pub const CREATION_FLAGS: OpenFlags = OpenFlags(O_CREAT.0 | O_EXCL.0 | O_TRUNC.0);

/// The bits that mean the same in the protocol and on every supported architecture: the access mode, `FMODE_EXEC`,
/// `O_CREAT` to `O_ASYNC`, `O_NOATIME`, `O_CLOEXEC`, `O_PATH`, and the bit by which `O_SYNC` differs from `O_DSYNC`.
/// GlusterFS ignores that last one.
const PORTABLE_BITS: u32 = 0o17_037_743;

/// The values of `O_DIRECT`, `O_LARGEFILE`, `O_DIRECTORY` and `O_NOFOLLOW`, in this order.
#[derive(Clone, Copy)]
struct Numbering([u32; 4]);

/// The protocol's values, which are also those of x86, RISC-V and s390.
const PROTOCOL: Numbering = Numbering([O_DIRECT.0, 0o100_000, 0o200_000, 0o400_000]);
const ARM: Numbering = Numbering([0o200_000, 0o400_000, 0o40_000, 0o100_000]);
const POWER: Numbering = Numbering([0o400_000, 0o200_000, 0o40_000, 0o100_000]);

const HOST: Numbering = if cfg!(any(target_arch = "aarch64", target_arch = "arm")) {
    ARM
} else if cfg!(any(target_arch = "powerpc64", target_arch = "powerpc")) {
    POWER
} else {
    PROTOCOL
};

/// Renumbers flags, and drops the bits that the protocol does not define.
fn translate(bits: u32, from: Numbering, to: Numbering) -> u32 {
    let present = from.0.into_iter().zip(to.0).filter(|(old, _)| bits & old != 0);
    present.fold(bits & PORTABLE_BITS, |translated, (_, new)| translated | new)
}

impl OpenFlags {
    pub const NONE: Self = Self(0);

    /// Translates the flags of this host's open(2), as in a FUSE request.
    pub fn from_host(bits: u32) -> Self {
        Self(translate(bits, HOST, PROTOCOL))
    }

    /// The flags for this host's open(2).
    pub fn to_host(self) -> u32 {
        translate(self.0, PROTOCOL, HOST)
    }

    /// Whether any of `flags` is set.
    pub const fn intersects(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }
}

impl BitOr for OpenFlags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for OpenFlags {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Not for OpenFlags {
    type Output = Self;
    fn not(self) -> Self {
        Self(!self.0)
    }
}

impl<'a> Xdr<'a> for OpenFlags {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        u32::read(from).map(Self)
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.0.write(to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each flag's name, and its value in the protocol, on arm64 and on POWER.
    const VALUES: [(&str, u32, u32, u32); 18] = [
        ("O_WRONLY", 1, 1, 1),
        ("O_RDWR", 2, 2, 2),
        ("FMODE_EXEC", 0x20, 0x20, 0x20),
        ("O_CREAT", 0x40, 0x40, 0x40),
        ("O_EXCL", 0x80, 0x80, 0x80),
        ("O_NOCTTY", 0x100, 0x100, 0x100),
        ("O_TRUNC", 0x200, 0x200, 0x200),
        ("O_APPEND", 0x400, 0x400, 0x400),
        ("O_NONBLOCK", 0x800, 0x800, 0x800),
        ("O_DSYNC", 0x1000, 0x1000, 0x1000),
        ("O_ASYNC", 0x2000, 0x2000, 0x2000),
        ("O_DIRECT", 0x4000, 0x1_0000, 0x2_0000),
        ("O_LARGEFILE", 0x8000, 0x2_0000, 0x1_0000),
        ("O_DIRECTORY", 0x1_0000, 0x4000, 0x4000),
        ("O_NOFOLLOW", 0x2_0000, 0x8000, 0x8000),
        ("O_NOATIME and O_CLOEXEC", 0xc_0000, 0xc_0000, 0xc_0000),
        ("O_SYNC", 0x10_1000, 0x10_1000, 0x10_1000),
        ("O_PATH", 0x20_0000, 0x20_0000, 0x20_0000),
    ];

    #[test]
    fn every_flag_is_translated_in_both_directions() {
        for (name, wire, arm, power) in VALUES {
            for (host, numbering) in [(wire, PROTOCOL), (arm, ARM), (power, POWER)] {
                assert_eq!(translate(host, numbering, PROTOCOL), wire, "{name}");
                assert_eq!(translate(wire, PROTOCOL, numbering), host, "{name}");
            }
        }
    }

    #[test]
    fn a_direct_open_on_arm64_is_a_direct_open_on_the_wire() {
        // The kernel adds `O_LARGEFILE` to `O_RDWR | O_DIRECT`.
        let flags = OpenFlags(translate(0x3_0002, ARM, PROTOCOL));
        let mut wire = Vec::new();
        flags.write(&mut wire);
        assert_eq!(wire, [0, 0, 0xc0, 2]);
        assert!(flags.intersects(O_DIRECT));
    }

    #[test]
    fn bits_that_the_protocol_lacks_are_dropped() {
        let defined = VALUES.iter().fold(0, |bits, (_, wire, ..)| bits | wire);
        assert_eq!(OpenFlags(u32::MAX).to_host(), defined);
        assert_eq!(OpenFlags::from_host(u32::MAX), OpenFlags(defined));
    }
}
