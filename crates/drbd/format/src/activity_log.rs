//! The on-disk activity log: the 4 MiB extents that may differ between the disks if the Primary crashes.
//!
//! The log is a ring of 4 KiB transactions. A transaction is durable before the first write to an extent that
//! it activates. After a crash, all blocks of the active extents count as out of sync.
//!
//! Upstream: `struct al_transaction_on_disk` and `__al_write_transaction` (drbd_actlog.c), `drbdmeta
//! apply-al`.

mod replay;
mod transaction;

pub use replay::{Replay, replay};
pub use transaction::{Kind, Transaction};

/// The size of an extent, 4 MiB.
pub const EXTENT_SECTORS: u64 = 8192;

/// The extent number that marks an unused slot (`LC_FREE`).
pub const EXTENT_FREE: u32 = u32::MAX;

/// The on-disk size of one activity log transaction.
pub const BLOCK_BYTES: usize = 4096;

/// The maximum number of slot changes in one transaction (`AL_UPDATES_PER_TRANSACTION`).
pub const UPDATES_MAX: usize = 64;

/// The maximum number of context slots in one transaction (`AL_CONTEXT_PER_TRANSACTION`).
pub const CONTEXT_MAX: usize = 919;

/// Returns the index of the 4 KiB block that holds transaction `number`, counted from the start of the log.
/// Successive transactions go to successive stripes (`al_tr_number_to_on_disk_sector`).
pub fn ring_block(number: u32, al_stripes: u32, al_stripe_size_4k: u32) -> u64 {
    let stripes = u64::from(al_stripes.max(1));
    let stripe_blocks = u64::from(al_stripe_size_4k.max(1));
    let position = u64::from(number) % (stripes * stripe_blocks);
    position % stripes * stripe_blocks + position / stripes
}
