//! Files that are being moved to this brick while others change them.

use gluster_format::brick::{CHANGED, LINK_TO};
use gluster_format::dict::{Dict, Value};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};

use crate::object::Object;

/// `GF_AVOID_OVERWRITE`: who copies a file wants no write that comes too late.
pub const GIVES_WAY: &str = "glusterfs.avoid.overwrite";

/// `GF_CLEAN_WRITE_PROTECTION`: he begins anew.
const BEGINS: &str = "glusterfs.clean.writexattr";

/// Before a write: notes that somebody has changed the copy, or refuses whoever would cover that.
pub fn guard(object: &Object, wishes: &Dict<'_>) -> Result<()> {
    if let Some(value) = wishes.get(CHANGED).and_then(Value::as_bytes) {
        return object.set_xattr(CHANGED, value, XattrFlags::empty());
    }
    let is_covered = wishes.contains(GIVES_WAY) && object.xattr(CHANGED)?.is_some();
    if is_covered { Err(Errno::BUSY) } else { Ok(()) }
}

/// A lookup may be the beginning of a copy.
pub fn begin(object: &Object, wishes: &Dict<'_>) {
    if wishes.contains(BEGINS) {
        // As a rule there is nothing to forget.
        let _ = object.remove_xattr(CHANGED);
    }
}

/// Whether a file only points at another subvolume. The source of a migration has the attribute too, but not the mode.
pub fn is_link_file(object: &Object) -> Result<bool> {
    Ok(object.stat()?.st_mode & 0o7777 == 0o1000 && object.xattr(LINK_TO)?.is_some())
}
