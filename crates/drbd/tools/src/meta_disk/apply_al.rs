//! `apply-al`: marks the activity log's hot extents as out of sync in the bitmap.

use drbd_format::activity_log::{EXTENT_SECTORS, replay};
use drbd_format::meta::{Layout, Magic, MetaFlags, SuperBlock};

use super::check_resize::move_to_the_end;
use super::create::write_activity_log;
use super::locate::{Search, displaced};
use super::{Failed, MetaDisk, size_text};

/// Number of bitmap bytes that cover one activity log extent.
const EXTENT_BITMAP_BYTES: u64 = EXTENT_SECTORS / 8 / 8;

/// Marks a crashed Primary's hot extents in the bitmap, clears the activity log and flags the superblock as
/// clean. Clean meta-data is left unchanged. If the disk has grown, the meta-data is first moved to its end.
///
/// # Errors
/// If there is no valid meta-data, or the log is more damaged than a crash can explain.
pub fn apply_al(disk: &MetaDisk) -> Result<(), Failed> {
    if let Some(found) = displaced(disk, Search::IfGrown, false)? {
        move_to_the_end(disk, found)?;
    }
    let (mut block, layout) = disk.require_valid()?;
    disk.record_last_known(&block);
    if !block.needs_apply_al() {
        return Ok(());
    }
    // A node that was not Primary has acknowledged no write to an application that the peer might lack. A full resync
    // needs no log, and a move that was interrupted has written none.
    if block.flags.has(MetaFlags::PRIMARY_IND) && !block.flags.has(MetaFlags::FULL_SYNC) {
        apply(disk, &layout, &block)?;
    }
    // Write the bitmap, then the log, then the clean flag. After a crash in between, the work is simply
    // repeated.
    disk.sync()?;
    write_activity_log(disk, &layout)?;
    disk.sync()?;
    block.flags = block.flags.with(MetaFlags::AL_CLEAN);
    block.magic = Magic::V08;
    disk.write_super_block(&block, &layout)
}

fn apply(disk: &MetaDisk, layout: &Layout, block: &SuperBlock) -> Result<(), Failed> {
    let mut log = vec![0; layout.al_bytes as usize];
    disk.read_at(&mut log, layout.al_offset_bytes)?;
    let replayed = replay(&log, layout.al_stripes, layout.al_stripe_size_4k).map_err(|damage| {
        eprintln!("{}: {damage}", disk.path.display());
        eprintln!("Cannot tell which blocks differ: invalidate this node's data to sync all of it.");
        Failed { status: 2 }
    })?;
    let mut added_bits = 0;
    for &extent in replayed.slots.values() {
        added_bits += mark(disk, layout, block, extent)?;
    }
    if replayed.slots.is_empty() {
        eprintln!("Nothing to do.");
    } else {
        eprintln!("Marked additional {} as out-of-sync based on AL.", size_text(added_bits * 4));
    }
    Ok(())
}

/// Sets the bitmap bits of one extent, and returns how many were clear before.
fn mark(disk: &MetaDisk, layout: &Layout, block: &SuperBlock, extent: u32) -> Result<u64, Failed> {
    let bits = block.la_size_sectors.div_ceil(8);
    let bitmap_bytes = bits.div_ceil(64).saturating_mul(8).min(layout.bm_bytes);
    let offset = u64::from(extent) * EXTENT_BITMAP_BYTES;
    let length = EXTENT_BITMAP_BYTES.min(bitmap_bytes.saturating_sub(offset)) as usize;
    if length == 0 {
        return Ok(0);
    }
    let mut bytes = vec![0; length];
    disk.read_at(&mut bytes, layout.bm_offset_bytes + offset)?;
    let before: u64 = bytes.iter().map(|byte| u64::from(byte.count_ones())).sum();
    disk.write_at(&vec![0xff; length], layout.bm_offset_bytes + offset)?;
    Ok(length as u64 * 8 - before)
}
