//! Flags and xdata keys that several layers read from a request.

use gluster_format::dict::Dict;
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

pub fn has_open_flags(flags: u32, forbidden: OFlags) -> bool {
    OFlags::from_bits_retain(flags).intersects(forbidden)
}

/// Extracts the gfid that the client proposes for a new inode (`gfid-req`). Rejects the null and root gfids.
pub fn gfid_request(request_xdata: &Dict<'_>) -> Option<Gfid> {
    let bytes = request_xdata.get("gfid-req")?.as_bytes()?;
    Gfid::try_from(bytes).ok().filter(|gfid| *gfid != Gfid::default() && *gfid != ROOT)
}
