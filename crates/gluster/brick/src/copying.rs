//! Protects client writes to a file that a rebalance process is migrating to this brick.

use gluster_format::brick::{CHANGED, LINK_TO};
use gluster_format::dict::{Dict, Value};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};

use crate::object::Object;

/// `GF_AVOID_OVERWRITE`: marks a write by the rebalance process, which must not overwrite newer client data.
pub const GIVES_WAY: &str = "glusterfs.avoid.overwrite";

/// `GF_CLEAN_WRITE_PROTECTION`: the rebalance process is starting the copy afresh.
const BEGINS: &str = "glusterfs.clean.writexattr";

/// Runs before each write. A client's write marks the destination file as changed. A write by the rebalance
/// process fails with EBUSY once that mark is set.
pub fn guard(object: &Object, wishes: &Dict<'_>) -> Result<()> {
    if let Some(value) = wishes.get(CHANGED).and_then(Value::as_bytes) {
        return object.set_xattr(CHANGED, value, XattrFlags::empty());
    }
    let is_covered = wishes.contains(GIVES_WAY) && object.xattr(CHANGED)?.is_some();
    if is_covered { Err(Errno::BUSY) } else { Ok(()) }
}

/// Clears the changed mark if a lookup announces a new migration.
pub fn begin(object: &Object, wishes: &Dict<'_>) {
    if wishes.contains(BEGINS) {
        // The mark is usually absent.
        let _ = object.remove_xattr(CHANGED);
    }
}

/// Whether the file is a DHT link file. The source of a migration also has the `linkto` xattr, but not the
/// mode `---------T`.
pub fn is_link_file(object: &Object) -> Result<bool> {
    Ok(object.stat()?.st_mode & 0o7777 == 0o1000 && object.xattr(LINK_TO)?.is_some())
}
