//! The xattr and xdata keys that several layers interpret.

use gluster_format::dict::{Dict, Value};

/// The xattr that marks a transaction in progress (`AFR_DIRTY`). It stays set if the client dies during the
/// transaction.
pub const DIRTY: &str = "trusted.afr.dirty";

/// The xattrs that show a transaction on a dispersed inode, unless they are zeros.
pub(crate) const DISPERSE_DIRTY: &str = "trusted.ec.dirty";
pub(crate) const DISPERSE_JOURNAL: &str = "trusted.ec.journal";

/// The xdata key of the internal FSYNC that precedes a post-op (upstream sends it too). No application waits
/// for that FSYNC, so a lease session may defer it along with the post-op.
pub(crate) const BEFORE_POST_OP: &str = "batch-fsync";

/// The xdata key that makes UNLINK fail with EBUSY unless the file is a link file
/// (`DHT_SKIP_NON_LINKTO_UNLINK`). `ONLY_CLOSED` requires that it is not open (`DHT_SKIP_OPEN_FD_UNLINK`).
pub const ONLY_LINK_FILE: &str = "unlink-only-if-dht-linkto-file";

pub const ONLY_CLOSED: &str = "dont-unlink-for-open-fd";
/// The xdata key that asks for the number of locks in a domain, and the key of the answer.
pub(crate) const LOCKS_IN_DOMAIN: &str = "glusterfs.inodelk-dom-count";
pub(crate) const LOCK_COUNT: &str = "glusterfs.inodelk-count";
pub const INTERNAL_FOP_KEY: &str = "glusterfs-internal-fop";

/// The xdata key that makes SETXATTR and REMOVEXATTR return the attributes, which reveal a migration
/// (`DHT_IATT_IN_XDATA_KEY`).
pub const WITH_ATTRIBUTES: &str = "dht-get-iatt-in-xattr";

/// The XATTROP operation that adds arrays of big-endian 64-bit numbers (`GF_XATTROP_ADD_ARRAY64`).
pub(crate) const ADD_ARRAY64: u32 = 1;

/// The xdata that marks a request as internal, which exempts it from a brick's reserve of free space.
pub fn internal_xdata() -> Dict<'static> {
    Dict::from_iter([(INTERNAL_FOP_KEY.as_bytes(), Value::text("yes"))])
}
