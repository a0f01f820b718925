//! The GFS2 on-disk format: one definition of each structure, with parsers that never panic on bad input and
//! do no I/O.
//!
//! All structures are big-endian and are accessed in place, inside a block's buffer. A block read from disk
//! must pass [`BlockKind::check`] and the structure's own `check` before it is trusted. The layouts follow
//! `include/uapi/linux/gfs2_ondisk.h` of Linux 6.1; the meaning of the fields follows `fs/gfs2` and
//! gfs2-utils 3.5.

#![forbid(unsafe_code)]

pub mod dinode;
pub mod directory;
mod geometry;
mod header;
pub mod log;
pub mod lvb;
mod malformed;
pub mod quota;
pub mod resource_group;
pub mod rgrp_plan;
mod superblock;
pub mod xattr;

pub use geometry::{BlockSize, Geometry};
pub use header::{BlockKind, HEADER_BYTES, Inum, MAGIC, MetaHeader};
pub use malformed::Malformed;
pub use superblock::{LOCK_NAME_BYTES, SUPERBLOCK_OFFSET, Superblock};

/// The IEEE 802.3 CRC-32 that GFS2 uses for file names, resource group headers and log headers
/// (`gfs2_disk_hash`).
pub fn disk_hash(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}
