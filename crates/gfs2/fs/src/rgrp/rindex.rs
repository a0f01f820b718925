//! Loads the resource group index from the `rindex` file.

use gfs2_format::Malformed;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::resource_group::RindexEntry;
use zerocopy::FromBytes;

use crate::error::{Abort, AtBlock, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::inode::bmap::BlockMap;
use crate::transaction::Transaction;

/// Sanity limit for the size of the `rindex` file, above what the largest device needs.
const INDEX_BYTES_MAX: u64 = 256 << 20;

/// Loads the resource group index if it is stale. Does nothing early in a mount, before the `rindex` file
/// is located.
pub(crate) fn ensure_rindex(tx: &mut Transaction<'_>) -> Attempt<()> {
    let file = tx.core.system_inodes.rindex;
    if file == 0 {
        return Ok(());
    }
    if !tx.has_glock(LockName::inode(file), LockMode::Shared) {
        return Err(Abort::NeedsRindex);
    }
    if tx.core.rgrps.is_loaded() {
        return Ok(());
    }
    // Use an empty index while reading the file, which disables the range check of block pointers.
    let mut groups = std::mem::take(&mut tx.core.rgrps);
    let read = read_rindex(tx, file).map(|index| groups.load(index));
    tx.core.rgrps = groups;
    read
}

fn read_rindex(tx: &mut Transaction<'_>, file: u64) -> Attempt<Vec<RindexEntry>> {
    let block = tx.dinode(file)?;
    let dinode = Dinode::from_block(&block).at(file)?;
    let size = dinode.size.get();
    let wrong =
        |field, found: u64, expected| Abort::corrupt(file, Malformed::new("rindex", field, found, expected));
    if size > INDEX_BYTES_MAX {
        return Err(wrong("di_size", size, "at most 256 MiB"));
    }
    let mut bytes = Vec::new();
    if dinode.is_stuffed() {
        bytes.extend_from_slice(&block[DINODE_BYTES..]);
    }
    while (bytes.len() as u64) < size {
        let at = tx.core.geometry.blocks(bytes.len() as u64);
        let rest = tx.core.geometry.blocks(size) - at;
        let extent = BlockMap::new(tx, file).map(at, rest)?;
        let first = extent.physical.ok_or_else(|| wrong("block", at, "no hole"))?;
        let blocks: Vec<u64> = (first..first + extent.blocks).collect();
        tx.require_blocks(&blocks)?;
        for addr in blocks {
            bytes.extend_from_slice(&tx.data_block(addr)?);
        }
    }
    let entries = bytes[..size as usize].as_chunks::<{ size_of::<RindexEntry>() }>().0.iter();
    let entries =
        entries.map(|entry| RindexEntry::read_from_bytes(entry).expect("the slice has the size of an entry"));
    let checked = entries.map(|entry| entry.check(&tx.core.geometry, u64::MAX).map(|()| entry));
    checked.collect::<Result<_, _>>().at(file)
}
