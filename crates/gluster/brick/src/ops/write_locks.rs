//! Serializes the writes to one inode that must not overlap. All other writes run concurrently.

use gluster_format::dict::Dict;
use gluster_format::{Gfid, brick};
use parking_lot::MutexGuard;

use crate::migration;
use crate::striped_locks::StripedLocks;

/// The xdata keys of writes that rely on exact pre-op and post-op attributes (to detect an append, or to track a
/// sharded file's size), and of writes that belong to a migration.
const SERIALIZING_KEYS: [&str; 4] = [
    "glusterfs.write-is-append",
    "glusterfs.write-update-atomic",
    brick::PROTECT_WRITES,
    migration::AVOID_OVERWRITE,
];

/// Per-inode mutexes for the writes that must not overlap. They are separate from the mutexes that protect an
/// inode's xattrs, which a write takes later to update the times.
#[derive(Debug, Default)]
pub struct WriteLocks(StripedLocks);

impl WriteLocks {
    /// Locks the mutex that serializes writes to this inode, if the request's xdata contains one of the
    /// `SERIALIZING_KEYS`. Other writes run concurrently.
    pub fn lock_if_needed(&self, gfid: &Gfid, request_xdata: &Dict<'_>) -> Option<MutexGuard<'_, ()>> {
        SERIALIZING_KEYS.iter().any(|key| request_xdata.contains(key)).then(|| self.0.lock(gfid))
    }
}
