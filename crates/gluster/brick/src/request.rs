//! Flags and xdata keys that several layers read from a request.

use gluster_format::dict::Dict;
use gluster_format::open_flags::OpenFlags;
use gluster_format::{Gfid, ROOT};
use rustix::fs::OFlags;

/// The xdata key that marks an operation that GlusterFS issues internally.
pub const INTERNAL_FOP: &str = "glusterfs-internal-fop";

/// Bits of a SETATTR's `valid` mask: `GF_SET_ATTR_*` and `GF_ATTR_*_NOW`.
pub const MODE: i32 = 0x1;
pub const UID: i32 = 0x2;
pub const GID: i32 = 0x4;
pub const ATIME: i32 = 0x10;
pub const MTIME: i32 = 0x20;
pub const CTIME: i32 = 0x40;
pub const ATIME_NOW: i32 = 0x80;
pub const MTIME_NOW: i32 = 0x100;

/// A request's open flags with this host's values.
pub fn host_flags(flags: OpenFlags) -> OFlags {
    OFlags::from_bits_retain(flags.to_host())
}

/// Extracts the gfid that the client proposes for a new inode (`gfid-req`). Rejects the null and root gfids.
pub fn gfid_request(request_xdata: &Dict<'_>) -> Option<Gfid> {
    let bytes = request_xdata.get("gfid-req")?.as_bytes()?;
    Gfid::try_from(bytes).ok().filter(|gfid| *gfid != Gfid::default() && *gfid != ROOT)
}

#[cfg(test)]
mod tests {
    use gluster_format::xdr::{Reader, Xdr};

    use super::*;

    #[test]
    fn the_protocols_flags_become_those_of_this_architecture() {
        for (wire, host) in [
            (0o102_u32, OFlags::CREATE | OFlags::RDWR),
            (0o3_001, OFlags::APPEND | OFlags::TRUNC | OFlags::WRONLY),
            (0o40_000, OFlags::DIRECT),
            (0o200_000, OFlags::DIRECTORY),
            (0o400_000, OFlags::NOFOLLOW),
            (0o4_010_000, OFlags::SYNC),
        ] {
            let flags = OpenFlags::read(&mut Reader::new(&wire.to_be_bytes())).unwrap();
            assert_eq!(host_flags(flags), host);
            assert_eq!(OpenFlags::from_host(host.bits()), flags);
        }
    }
}
