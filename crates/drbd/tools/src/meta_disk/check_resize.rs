//! `check-resize`: moves internal meta-data to the new end of a disk that grew while it was detached.

use drbd_format::meta::{DiskSizes, Layout, Magic, MetaFlags, Placement, SUPER_BLOCK_BYTES, SuperBlock};

use super::locate::{Found, Search, displaced};
use super::{Failed, MetaDisk};

/// The bitmap is copied in chunks of this size.
const PIECE_BYTES: u64 = 1 << 20;

/// Ensures that the meta-data is at its expected position, moving it from its former position if necessary.
///
/// # Errors
/// If it is not found, or on an I/O error.
pub fn check_resize(disk: &MetaDisk, force: bool) -> Result<(), Failed> {
    if let Some(found) = displaced(disk, Search::Always, force)? {
        return move_to_the_end(disk, found);
    }
    if let Some((block, _)) = disk.existing() {
        disk.record_last_known(&block);
        return Ok(());
    }
    if disk.placement == Placement::Internal {
        eprintln!("no suitable meta data found :(");
    } else {
        eprintln!("Operation only supported for >= v8 internal meta data");
    }
    Err(Failed { status: 1 })
}

/// Moves internal meta-data to the end of the grown disk, and erases the old superblock.
///
/// A crash leaves valid meta-data at one of the two positions. If they overlap, it may ask for a full resync.
pub(super) fn move_to_the_end(
    disk: &MetaDisk,
    Found { mut block, layout: old }: Found,
) -> Result<(), Failed> {
    let new =
        Layout::of(Placement::Internal, DiskSizes::of_one(disk.bytes), old.al_size()).map_err(|small| {
            eprintln!("{}: {small}", disk.path.display());
            Failed { status: 10 }
        })?;
    eprintln!("Moving the internal meta data to its proper location");
    block.md_size_sectors = new.md_size_sectors;
    block.al_offset_sectors = new.al_offset_sectors();
    block.bm_offset_sectors = new.bm_offset_sectors();
    let overlaps = new.bm_offset_bytes < old.md_offset_bytes + SUPER_BLOCK_BYTES as u64;
    if overlaps {
        // The copy destroys the old bitmap and log as it goes, so meanwhile the superblock depends on neither.
        let flags = block.flags.with(MetaFlags::FULL_SYNC).with(MetaFlags::AL_CLEAN);
        let interim = SuperBlock { flags, magic: Magic::V08, ..block.clone() };
        disk.write_durably(&interim.encode(), new.md_offset_bytes)?;
        disk.erase_super_block(&old)?;
    }
    copy_log_and_bitmap(disk, &old, &new)?;
    disk.write_durably(&block.encode(), new.md_offset_bytes)?;
    if !overlaps {
        disk.erase_super_block(&old)?;
    }
    disk.record_last_known(&block);
    println!("Internal drbd meta data successfully moved.");
    Ok(())
}

fn copy_log_and_bitmap(disk: &MetaDisk, old: &Layout, new: &Layout) -> Result<(), Failed> {
    let mut log = vec![0; old.al_bytes as usize];
    disk.read_at(&mut log, old.al_offset_bytes)?;
    disk.write_at(&log, new.al_offset_bytes)?;
    // Copy backwards, because the new position is higher and may overlap the old one.
    let mut left = old.bm_bytes;
    while left > 0 {
        let piece = left.min(PIECE_BYTES);
        left -= piece;
        let mut bytes = vec![0; piece as usize];
        disk.read_at(&mut bytes, old.bm_offset_bytes + left)?;
        disk.write_at(&bytes, new.bm_offset_bytes + left)?;
    }
    disk.sync()
}
