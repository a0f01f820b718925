//! Copies a migrating file's data while clients write to it.
//!
//! In phase 1 a client writes to the source, then to the destination. The copy can overwrite the second write
//! with data read before the first. It therefore rereads both sides after each of its own writes: a page that
//! is equal then stays equal.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::iatt::Iatt;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::ensure;

use super::CopyControl;
use super::open_file::OpenFile;
use crate::{Errno, Result};

const BLOCK_BYTES: u64 = 1 << 20;
const PAGE_BYTES: usize = 4096;
/// How often a block that clients keep changing is copied before the file counts as too busy.
const ROUNDS_MAX: usize = 32;

/// Copies the first `attributes.size` bytes into a destination that is one hole of that size. Clients mirror
/// any writes beyond it.
pub(super) async fn copy(
    from: &OpenFile<'_>,
    to: &OpenFile<'_>,
    attributes: &Iatt,
    control: CopyControl<'_>,
) -> Result<()> {
    let is_sparse = attributes.blocks.saturating_mul(512) < attributes.size;
    let member = from.file.good_brick().await?;
    let mut offset = 0;
    loop {
        ensure(!control.stop.load(Relaxed), Errno::INTR)?;
        if is_sparse {
            offset = from.seek_data(member, offset).await;
        }
        if offset >= attributes.size {
            return Ok(());
        }
        let block = offset..attributes.size.min(offset + BLOCK_BYTES);
        to.file
            .with_inode_lock(to.file.subvolume().name(), copy_block((from, member), to, &block, is_sparse))
            .await?;
        // Abort if our source brick has become stale: a client that cannot reach it writes only to the
        // others.
        ensure(from.file.good_brick().await? == member, Errno::BUSY)?;
        control.copied_bytes.fetch_add(block.end - block.start, Relaxed);
        offset = block.end;
    }
}

async fn copy_block(
    (from, member): (&OpenFile<'_>, BrickSet),
    to: &OpenFile<'_>,
    block: &Range<u64>,
    is_sparse: bool,
) -> Result<()> {
    let mut wanted = from.read(member, block).await?.swap_remove(0);
    let length = wanted.len();
    let mut pages: Vec<_> =
        (0..length).step_by(PAGE_BYTES).map(|at| at..length.min(at + PAGE_BYTES)).collect();
    if is_sparse {
        pages.retain(|page| wanted[page.clone()] != [0; PAGE_BYTES][..page.len()]);
    }
    for _ in 0..ROUNDS_MAX {
        for run in pages.chunk_by(|a, b| a.end == b.start) {
            let bytes = run[0].start..run[run.len() - 1].end;
            to.write(block.start + bytes.start as u64, &wanted[bytes]).await?;
        }
        let copies = to.read(to.file.subvolume().data_members(), block);
        let (source, copies) = futures_util::future::join(from.read(member, block), copies).await;
        let copies = copies?;
        wanted = source?.swap_remove(0);
        pages.retain(|page| copies.iter().any(|copy| copy[page.clone()] != wanted[page.clone()]));
        if pages.is_empty() {
            return Ok(());
        }
    }
    Err(Errno::BUSY)
}

pub(super) async fn is_equal(one: &OpenFile<'_>, other: &OpenFile<'_>) -> Result<bool> {
    let size = one.file.lookup().await?.attributes.size;
    if size != other.file.lookup().await?.attributes.size {
        return Ok(false);
    }
    let members = (one.file.good_brick().await?, other.file.good_brick().await?);
    for offset in (0..size).step_by(BLOCK_BYTES as usize) {
        let block = offset..size.min(offset + BLOCK_BYTES);
        if one.read(members.0, &block).await? != other.read(members.1, &block).await? {
            return Ok(false);
        }
    }
    Ok(true)
}
