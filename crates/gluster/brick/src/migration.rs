//! Orders clients' writes with a rebalance process that migrates their file to or from this brick.

use gluster_format::brick::{LINK_TO, PROTECT_WRITES};
use gluster_format::dict::{Dict, Value};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};

use crate::object::Object;

/// `GF_AVOID_OVERWRITE`: marks a write by the rebalance process, which must not overwrite newer client data.
pub const AVOID_OVERWRITE: &str = "glusterfs.avoid.overwrite";

/// `GF_CLEAN_WRITE_PROTECTION`: the rebalance process is starting the copy afresh.
const CLEAN_WRITE_PROTECTION: &str = "glusterfs.clean.writexattr";

/// Keeps the rebalance process from overwriting client data in a file that it is migrating to this brick.
/// Runs before each write. A client's write whose xdata asks for protection marks the file with an xattr, and
/// from then on the rebalance process's writes fail with EBUSY.
pub fn check_write_protection(object: &Object, request_xdata: &Dict<'_>) -> Result<()> {
    if let Some(value) = request_xdata.get(PROTECT_WRITES).and_then(Value::as_bytes) {
        return object.set_xattr(PROTECT_WRITES, value, XattrFlags::empty());
    }
    let would_overwrite = request_xdata.contains(AVOID_OVERWRITE) && object.xattr(PROTECT_WRITES)?.is_some();
    if would_overwrite { Err(Errno::BUSY) } else { Ok(()) }
}

/// Removes the xattr that marks a migration's destination file as written by a client, if a lookup announces
/// that the migration starts afresh.
pub fn clear_write_protection(object: &Object, request_xdata: &Dict<'_>) {
    if request_xdata.contains(CLEAN_WRITE_PROTECTION) {
        // The mark is usually absent.
        let _ = object.remove_xattr(PROTECT_WRITES);
    }
}

/// Whether the file is a DHT link file. The source of a migration also has the `linkto` xattr, but not the
/// mode `---------T`.
pub fn is_link_file(object: &Object) -> Result<bool> {
    is_link_file_with(object, object.stat()?.st_mode)
}

/// The same for a file whose mode is known.
pub fn is_link_file_with(object: &Object, mode: u32) -> Result<bool> {
    Ok(mode & 0o7777 == 0o1000 && object.xattr(LINK_TO)?.is_some())
}
