//! Shows resource group headers and bitmaps.

use gfs2_format::resource_group::{
    BLOCKS_PER_BYTE, BlockState, NO_ALLOCATION, RgrpHeader, RindexEntry, TRIMMED, count, state,
};
use gfs2_format::{BlockKind, Geometry};
use serde_json::json;
use zerocopy::FromBytes;

use super::disk_map::DiskMap;
use super::{flags, page::Page};

/// Shows a resource group's header block, and checks it against its `rindex` entry and its bitmap.
pub fn header(page: &mut Page, map: &DiskMap<'_>, block: &[u8], entry: Option<&RindexEntry>) {
    let Ok((group, _)) = RgrpHeader::ref_from_prefix(block) else { return };
    page.field("free", group.free.get());
    page.explained("inodes", group.dinodes.get(), "including unlinked ones");
    page.field("flags", flags(group.flags.get(), &[(NO_ALLOCATION, "no allocation"), (TRIMMED, "trimmed")]));
    page.explained("next group", group.skip.get(), "distance in blocks; 0 if none or unknown");
    page.field("generation", group.generation.get());
    let Some(entry) = entry else {
        page.fault("rindex has no resource group here");
        return;
    };
    page.field("first block", entry.data0.get());
    page.field("blocks", entry.data.get());
    page.check(RgrpHeader::check(block, entry));
    check_counts(page, map, group, entry);
    bitmap(page, block, entry, 0, &map.reader.geometry);
}

/// Reports a fault if the header's free and dinode counts differ from the bitmap.
fn check_counts(page: &mut Page, map: &DiskMap<'_>, group: &RgrpHeader, entry: &RindexEntry) {
    let mut free = 0;
    let mut dinodes = 0;
    for part in 0..entry.length.get() {
        let addr = entry.addr.get() + u64::from(part);
        let Ok(bytes) = map.reader.block(addr) else {
            page.fault(format!("block {addr} of the bitmap cannot be read"));
            return;
        };
        if part > 0 && BlockKind::ResourceBitmap.check(&bytes).is_err() {
            page.fault(format!("block {addr} of the bitmap is damaged"));
            return;
        }
        let bitmap = &bytes[entry.bitmap_part(part, &map.reader.geometry).1];
        free += count(bitmap, BlockState::Free);
        dinodes += count(bitmap, BlockState::Dinode) + count(bitmap, BlockState::Unlinked);
    }
    for (field, found, expected) in
        [("rg_free", group.free.get(), free), ("rg_dinodes", group.dinodes.get(), dinodes)]
    {
        if found != expected {
            page.fault(format!("rgrp: {field} is {found}, expected {expected}, which the bitmap has"));
        }
    }
}

/// Adds a table to `page` that shows one bitmap block of a resource group, with one row per run of blocks in
/// the same allocation state.
pub fn bitmap(page: &mut Page, block: &[u8], entry: &RindexEntry, part: u32, geometry: &Geometry) {
    let (first, bytes) = entry.bitmap_part(part, geometry);
    let bitmap = &block[bytes];
    let mut runs: Vec<(u64, u64, BlockState)> = Vec::new();
    for pair in 0..bitmap.len() as u32 * BLOCKS_PER_BYTE {
        let state = state(bitmap, pair);
        match runs.last_mut() {
            Some((_, blocks, last)) if *last == state => *blocks += 1,
            _ => runs.push((first + u64::from(pair), 1, state)),
        }
    }
    let word = |state| match state {
        BlockState::Free => "free",
        BlockState::Used => "in use",
        BlockState::Unlinked => "inodes without a name",
        BlockState::Dinode => "inodes",
    };
    let rows = runs.into_iter().map(|(at, blocks, state)| vec![json!(at), json!(blocks), json!(word(state))]);
    page.table("bitmap", &["block", "blocks", "state"], rows.collect());
}
