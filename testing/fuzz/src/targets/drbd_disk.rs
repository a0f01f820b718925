//! Fuzzes attaching a DRBD disk. The first byte selects size and meta-data placement; the superblock follows,
//! then the content of activity log and bitmap.

use std::io;

use drbd_api::admin::DiskOptions;
use drbd_engine::Instant;
use drbd_engine::Resource;
use drbd_engine::event::{AdminCommand, CommandId, Event};
use drbd_format::meta::{DiskSizes, Placement, SUPER_BLOCK_BYTES};
use drbd_node::attach;

/// The length of the superblock's fields. The rest of its block must be zero.
const SUPER_BLOCK_HEAD_BYTES: usize = 96;

/// Fuzz target: reads DRBD meta-data from a simulated disk built from the input, and attaches that disk to a
/// DRBD engine.
pub fn run(input: &[u8]) {
    let Some((choice, rest)) = input.split_first() else { return };
    let placement = match choice % 4 {
        0 | 1 => Placement::Internal,
        2 => Placement::FlexExternal,
        _ => Placement::Indexed(u32::from(choice >> 6)),
    };
    let bytes = (1_u64 << (20 + (choice >> 2) % 12)) + 512 * u64::from(choice >> 5);
    let (head, rest) = rest.split_at(rest.len().min(SUPER_BLOCK_HEAD_BYTES));
    let superblock_at = placement.super_block_offset_bytes(bytes).unwrap_or(0);
    let mut read = |offset: u64, space: &mut [u8]| {
        if offset.checked_add(space.len() as u64).is_none_or(|end| end > bytes) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if offset == superblock_at && space.len() == SUPER_BLOCK_BYTES {
            space[..head.len()].copy_from_slice(head);
            return Ok(());
        }
        for block in space.chunks_mut(4096).take(8) {
            let length = block.len().min(rest.len());
            block[..length].copy_from_slice(&rest[..length]);
        }
        Ok(())
    };
    let sizes = DiskSizes { data_bytes: bytes, meta_bytes: bytes };
    let Ok((superblock, layout)) = attach::read_superblock(&mut read, placement, bytes, bytes) else {
        return;
    };
    assert!(layout.usable_sectors * 512 <= bytes, "{layout:?} on {bytes} bytes");
    let found = attach::read_disk_state(&mut read, superblock, placement, sizes, &layout, 512, 4096);
    let Ok(disk) = found else { return };
    let mut engine = Resource::new("r0", Box::new(|bytes| bytes.fill(7)));
    engine.add_volume(0, 0);
    let command = AdminCommand::Attach { volume: 0, disk: Box::new(disk), options: DiskOptions::default() };
    engine.handle(Instant(1), Event::Admin { ticket: CommandId(1), command }, &mut Vec::new());
}
