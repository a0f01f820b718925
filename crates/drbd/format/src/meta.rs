//! Metadata format v08: the superblock, and the positions of superblock, activity log and bitmap.
//!
//! Upstream: `struct meta_data_on_disk` and `check_offsets_and_sizes` (drbd_main.c),
//! `drbd_md_set_sector_offsets` (drbd_nl.c), and drbdmeta(8) for the content of fresh metadata.

mod convert;
mod extension;
mod last_known;
mod layout;
mod super_block;

pub use convert::ConvertedSuperBlock;
pub use extension::Extension;
pub use last_known::LastKnown;
pub use layout::{AlSize, DiskSizes, Layout, Placement, TooSmall};
pub use super_block::{Magic, MetaFlags, SUPER_BLOCK_BYTES, SuperBlock};

/// The amount of data that one bitmap bit covers (`BM_BLOCK_SIZE`).
pub const BYTES_PER_BIT: u32 = 4096;

/// The current UUID of new metadata that has never been synced or promoted.
pub const UUID_JUST_CREATED: u64 = 4;

/// The number of sectors in 4 KiB (`MD_4kB_SECT`).
const SECTORS_4K: u64 = 8;

/// The default activity log has one stripe of eight 4 KiB blocks.
const DEFAULT_AL_STRIPES: u32 = 1;
const DEFAULT_AL_STRIPE_SIZE_4K: u32 = 8;
