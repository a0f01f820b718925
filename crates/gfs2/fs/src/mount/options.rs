//! The options of a mount.

use crate::quota::state::QuotaMode;

/// The mount options that affect the file system core.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Options {
    /// Rejects changes until `set_read_only(false)`. Dirty journals are still replayed.
    pub read_only: bool,
    /// Never writes to the device (`spectator`). All journals must be clean.
    pub spectator: bool,
    /// Mounts a cluster file system without locking (`lockproto=lock_nolock`). No other node may have it
    /// mounted.
    pub is_nolock: bool,
    /// The journal to use on a single-node mount. A shared mount gets its journal ID from the lock manager.
    pub jid: u32,
    /// Whether quotas are accounted and enforced (`quota=`).
    pub quota: QuotaMode,
    /// Discards blocks on the device as they are freed.
    pub discard: bool,
    /// Size limit of the metadata cache in bytes. Blocks that are not yet written may exceed it.
    pub memory_bytes: u64,
    /// Writes to the device wait for the disk, so small ones to new blocks are better kept in memory until the commit.
    /// A shared mount always assumes that.
    pub is_device_uncached: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            spectator: false,
            is_nolock: false,
            jid: 0,
            quota: QuotaMode::Off,
            discard: false,
            memory_bytes: 256 << 20,
            is_device_uncached: false,
        }
    }
}
