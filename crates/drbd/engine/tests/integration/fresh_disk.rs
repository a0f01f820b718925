//! Test fixture: the metadata that `create-md` writes.

use drbd_engine::event::FoundDisk;
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::{DiskSizes, Layout, Placement, SuperBlock};

/// Returns a disk of `bytes` bytes with freshly created internal metadata.
pub fn fresh_disk(bytes: u64) -> Box<FoundDisk> {
    let layout = Layout::internal(bytes).expect("large enough");
    Box::new(FoundDisk {
        superblock: SuperBlock::fresh(&layout, 1),
        placement: Placement::Internal,
        sizes: DiskSizes::of_one(bytes),
        layout,
        bitmap: Bitmap::of_device(0),
        hot_extents: Vec::new(),
        next_transaction: 0,
        logical_block_bytes: 512,
        discard_granularity_bytes: 4096,
    })
}
