//! Reads the superblock, and answers the questions that come before a mount.

use block::Device;
use gfs2_format::{Malformed, SUPERBLOCK_OFFSET, Superblock};

use super::error::OpenError;
use crate::error::Error;

/// Reads the lock table name (`CLUSTER:NAME`) from the superblock. Returns `None` if the lock protocol is
/// `lock_nolock`.
///
/// # Errors
/// If the device has no valid GFS2 superblock.
pub fn lock_table(device: &dyn Device) -> Result<Option<String>, OpenError> {
    let superblock = read_superblock(device)?;
    Ok((superblock.lock_proto() != "lock_nolock").then(|| superblock.lock_table()))
}

/// Checks that a block is at least one logical sector, so that nodes can write blocks independently
/// (`init_sb`).
///
/// # Errors
/// If the block size is too small, or the device has no valid GFS2 superblock.
pub fn check_sector_size(device: &dyn Device, sector_bytes: u64) -> Result<(), OpenError> {
    let block_bytes = read_superblock(device)?.block_size().bytes() as u64;
    if block_bytes < sector_bytes { Err(OpenError::BlockSize { block_bytes, sector_bytes }) } else { Ok(()) }
}

pub(crate) fn read_superblock(device: &dyn Device) -> Result<Superblock, OpenError> {
    let mut bytes = vec![0; 4096];
    if device.size_bytes() < SUPERBLOCK_OFFSET + bytes.len() as u64 {
        return Err(OpenError::NotGfs2(Malformed::new("superblock", "place", "beyond the end", "64 KiB")));
    }
    device.read_at(&mut bytes, SUPERBLOCK_OFFSET).map_err(Error::from)?;
    let superblock = Superblock::read(&bytes).map_err(OpenError::NotGfs2)?;
    if superblock.lock_proto().starts_with("fsck_") { Err(OpenError::UnderRepair) } else { Ok(superblock) }
}
