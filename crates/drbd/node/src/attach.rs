//! Reads the meta-data that an attach needs: superblock, bitmap and activity log.

use std::io;

use drbd_engine::event::FoundDisk;
use drbd_format::Malformed;
use drbd_format::activity_log::{EXTENT_SECTORS, replay};
use drbd_format::bitmap::{Bitmap, PAGE_BYTES};
use drbd_format::meta::{DiskSizes, Layout, Placement, SUPER_BLOCK_BYTES, SuperBlock};
use thiserror::Error;

/// Largest activity log that is read. A superblock can declare up to 16 GiB, but drbdmeta creates at most 4
/// MiB.
const LOG_BYTES_MAX: u64 = 64 << 20;

const PAGES_PER_READ: u64 = 256;

/// A function that fills a buffer from the meta-data disk, starting at a byte offset.
pub type ReadAt<'a> = &'a mut dyn FnMut(u64, &mut [u8]) -> io::Result<()>;

/// Why a disk cannot be attached.
#[derive(Debug, Error)]
pub enum AttachError {
    /// Reading the meta-data failed.
    #[error("cannot read the meta-data at byte {offset}: {source}")]
    Read { offset: u64, source: io::Error },
    /// The disk is too small to hold meta-data.
    #[error("the disk is too small: {found_bytes} bytes, at least {needed_bytes} are needed")]
    TooSmall { found_bytes: u64, needed_bytes: u64 },
    /// The superblock is malformed or does not fit the disk.
    #[error("no valid meta-data found (at byte {offset}): {source}; `drbdadm create-md` writes new ones")]
    Invalid { offset: u64, source: Malformed },
}

/// Reads the superblock and derives the positions of the bitmap and the activity log from it.
///
/// # Errors
/// If the disk is too small, unreadable or has no valid superblock.
pub fn read_superblock(
    read: ReadAt<'_>,
    placement: Placement,
    meta_disk_bytes: u64,
    data_disk_bytes: u64,
) -> Result<(SuperBlock, Layout), AttachError> {
    let offset = placement.super_block_offset_bytes(meta_disk_bytes).map_err(|small| {
        AttachError::TooSmall { found_bytes: small.found_bytes, needed_bytes: small.needed_bytes }
    })?;
    let mut bytes = [0; SUPER_BLOCK_BYTES];
    read(offset, &mut bytes).map_err(|source| AttachError::Read { offset, source })?;
    let invalid = |source| AttachError::Invalid { offset, source };
    let superblock = SuperBlock::decode(&bytes).map_err(invalid)?;
    let layout =
        Layout::recorded(&superblock, placement, meta_disk_bytes, data_disk_bytes).map_err(invalid)?;
    Ok((superblock, layout))
}

/// Reads the bitmap and replays the activity log, to describe the disk to the engine.
///
/// If the activity log is too large or cannot be replayed, every extent counts as hot. The resync then copies
/// more than necessary, but misses nothing.
///
/// # Errors
/// If the bitmap or the activity log cannot be read.
pub fn read_disk_state(
    read: ReadAt<'_>,
    superblock: SuperBlock,
    placement: Placement,
    sizes: DiskSizes,
    layout: &Layout,
    logical_block_bytes: u32,
    discard_granularity_bytes: u32,
) -> Result<FoundDisk, AttachError> {
    let mut at = |offset: u64, bytes: &mut [u8]| {
        read(offset, bytes).map_err(|source| AttachError::Read { offset, source })
    };
    let sectors = superblock.la_size_sectors.min(layout.usable_sectors);
    let mut bitmap = Bitmap::of_device(sectors);
    let mut bytes: Vec<u8> = Vec::new();
    for first in (0..bitmap.pages()).step_by(PAGES_PER_READ as usize) {
        bytes.resize((bitmap.pages() - first).min(PAGES_PER_READ) as usize * PAGE_BYTES, 0);
        at(layout.bm_offset_bytes + first * PAGE_BYTES as u64, &mut bytes)?;
        (first..).zip(bytes.chunks(PAGE_BYTES)).for_each(|(page, bytes)| bitmap.load_page(page, bytes));
    }
    let mut replayed = None;
    if layout.al_bytes <= LOG_BYTES_MAX {
        let mut log = vec![0; layout.al_bytes as usize];
        at(layout.al_offset_bytes, &mut log)?;
        replayed = replay(&log, layout.al_stripes, layout.al_stripe_size_4k).ok();
    }
    let (hot_extents, next_transaction) = match replayed {
        Some(replayed) => (replayed.slots.values().copied().collect(), replayed.next_number),
        None => ((0..layout.usable_sectors.div_ceil(EXTENT_SECTORS) as u32).collect(), 0),
    };
    Ok(FoundDisk {
        superblock,
        placement,
        sizes,
        layout: *layout,
        bitmap,
        hot_extents,
        next_transaction,
        logical_block_bytes,
        discard_granularity_bytes,
    })
}

#[cfg(test)]
mod tests {
    use drbd_format::meta::{AlSize, DiskSizes, Layout, Placement, SuperBlock};

    use super::{LOG_BYTES_MAX, read_disk_state};

    #[test]
    fn huge_activity_log_is_not_read_into_memory() {
        let sizes = DiskSizes::of_one(64 << 30);
        let al = AlSize { stripes: 1 << 10, stripe_size_4k: 1 << 12 };
        let layout = Layout::of(Placement::Internal, sizes, al).unwrap();
        assert_eq!(layout.al_bytes, 16 << 30);
        let mut read = |_: u64, bytes: &mut [u8]| {
            assert!(bytes.len() as u64 <= LOG_BYTES_MAX, "{} bytes at once", bytes.len());
            Ok(())
        };
        let block = SuperBlock::fresh(&layout, 1);
        let found =
            read_disk_state(&mut read, block, Placement::Internal, sizes, &layout, 512, 4096).unwrap();
        assert_eq!(found.hot_extents.len() as u64, layout.usable_sectors.div_ceil(8192), "all are hot");
    }
}
