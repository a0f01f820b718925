//! The steps of a rebalance or `remove-brick` on one directory or file: a new layout, a migration, and the recovery of an
//! abandoned one. `gluster-repair` walks the volume. docs/dev/gluster-rebalance.md describes the protocol.
//!
//! *Invariant:* a source loses its data only after every brick of the destination has an identical copy,
//! which is durable unless `ensure-durability` is off.
//!
//! *Invariant:* all state is on the bricks, so repeating the steps resumes an interrupted rebalance.

mod copy;
mod directories;
mod file;
mod fix_layout;
mod migrate;
mod open_file;
mod record;
mod recover;
mod single;
mod special;
mod switch;

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

pub use super::subvolume_inode::dht_caller;
pub use file::{Candidate, allocated_bytes};

/// The wait between changing layouts and the first migration. Clients cache a layout for one second by default.
pub const LAYOUT_GRACE: Duration = Duration::from_secs(2);

/// How the caller stops and observes the copy of a file's data.
#[derive(Clone, Copy)]
pub struct CopyControl<'a> {
    /// Once this is set, the migration fails with EINTR, and the file stays on its source.
    pub stop: &'a AtomicBool,
    /// The migration adds the bytes that it has copied.
    pub copied_bytes: &'a AtomicU64,
}

/// What a rebalance has done with a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    Moved {
        bytes: u64,
    },
    /// The file needs no migration, or no longer exists.
    Settled,
    Skipped(SkipReason),
}

/// Why a rebalance leaves a file on a subvolume that its name does not hash to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    #[error("a program holds a lock on it")]
    Locked,
    #[error("it keeps changing")]
    KeepsChanging,
    #[error("it has hard links that its gfid2path attributes do not name")]
    UnknownHardLinks,
    #[error("it has hard links")]
    HardLinks,
    #[error("the destination would fall below min-free-disk or min-free-inodes")]
    DestinationFull,
    #[error("the destination has less free space than the source")]
    DestinationFuller,
}
