//! Loads the resource group index from the `rindex` file.

use gfs2_format::Malformed;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::resource_group::RindexEntry;
use zerocopy::FromBytes;

use crate::error::{Abort, AtBlock, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::transaction::Transaction;

/// Sanity limit for the size of the `rindex` file, above what the largest device needs.
const INDEX_BYTES_MAX: u64 = 256 << 20;

impl Transaction<'_> {
    /// Loads the resource group index if it is stale. Does nothing early in a mount, before the `rindex` file
    /// is located.
    pub fn ensure_rindex(&mut self) -> Attempt<()> {
        let file = self.core.system_inodes.rindex;
        if file == 0 {
            return Ok(());
        }
        let glocks = self.core.glocks.as_ref();
        if glocks.is_some_and(|glocks| !glocks.is_usable(LockName::inode(file), LockMode::Shared)) {
            return Err(Abort::NeedsRindex);
        }
        if self.core.rgrps.is_loaded() {
            return Ok(());
        }
        // Use an empty index while reading the file, which disables the range check of block pointers.
        let mut groups = std::mem::take(&mut self.core.rgrps);
        let read = self.read_rindex(file).map(|index| groups.load(index));
        self.core.rgrps = groups;
        read
    }

    fn read_rindex(&mut self, file: u64) -> Attempt<Vec<RindexEntry>> {
        let block = self.dinode(file)?;
        let dinode = Dinode::from_block(&block).at(file)?;
        let size = dinode.size.get();
        let wrong = |field, found: u64, expected| {
            Abort::corrupt(file, Malformed::new("rindex", field, found, expected))
        };
        if size > INDEX_BYTES_MAX {
            return Err(wrong("di_size", size, "at most 256 MiB"));
        }
        let mut bytes = Vec::new();
        if dinode.is_stuffed() {
            bytes.extend_from_slice(&block[DINODE_BYTES..]);
        }
        while (bytes.len() as u64) < size {
            let at = self.core.geometry.blocks(bytes.len() as u64);
            let extent = self.map(file, at, self.core.geometry.blocks(size) - at)?;
            let first = extent.physical.ok_or_else(|| wrong("block", at, "no hole"))?;
            let blocks: Vec<u64> = (first..first + extent.blocks).collect();
            self.require_blocks(&blocks)?;
            for addr in blocks {
                bytes.extend_from_slice(&self.data_block(addr)?);
            }
        }
        let entries = bytes[..size as usize].chunks_exact(size_of::<RindexEntry>());
        let entries = entries
            .map(|entry| RindexEntry::read_from_bytes(entry).expect("the slice has the size of an entry"));
        let checked = entries.map(|entry| entry.check(&self.core.geometry, u64::MAX).map(|()| entry));
        checked.collect::<Result<_, _>>().at(file)
    }
}
