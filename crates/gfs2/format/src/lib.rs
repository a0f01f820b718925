//! GFS2 on disk: pure, total, no IO; one place per layout.
//!
//! All structures are big-endian and are looked at where they lie in a block. A block that was read is not believed before
//! [`BlockKind::check`] and the structure's own `check` have passed. Upstream: `include/uapi/linux/gfs2_ondisk.h` of Linux
//! 6.1; `fs/gfs2` and gfs2-utils 3.5 for what the fields mean.

pub mod attribute;
pub mod dinode;
pub mod directory;
mod geometry;
pub mod group_plan;
mod header;
pub mod log;
mod malformed;
pub mod quota;
pub mod resource_group;
mod superblock;

pub use geometry::{BlockSize, Geometry};
pub use header::{BlockKind, HEADER_BYTES, Inum, MAGIC, MetaHeader};
pub use malformed::Malformed;
pub use superblock::{LOCK_NAME_BYTES, SUPERBLOCK_OFFSET, Superblock};

/// CRC-32 of IEEE 802.3, as `gfs2_disk_hash` computes it for names, resource groups and log headers.
pub fn disk_hash(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}
