//! Lays out and writes a journal as one contiguous run: dinode, indirect blocks, then content.

use std::io;

use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::log::{LogHeader, UNMOUNT, USERSPACE};
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{U16, U64};

use super::output::BlockWriter;

/// The number of blocks at each level of a journal's block map, from the dinode down to the content.
#[derive(Clone, Debug)]
pub struct Shape {
    levels: Vec<u64>,
}

impl Shape {
    /// Computes the number of blocks at each level of the block map of a journal with `blocks` content
    /// blocks.
    pub fn new(geometry: &Geometry, blocks: u64) -> Self {
        let mut levels = vec![blocks];
        while levels[0] > geometry.dinode_pointers as u64 {
            levels.insert(0, levels[0].div_ceil(geometry.indirect_pointers as u64));
        }
        levels.insert(0, 1);
        Self { levels }
    }

    /// The total number of blocks that the journal occupies: its dinode, indirect blocks and content.
    pub fn total(&self) -> u64 {
        self.levels.iter().sum()
    }

    /// The number of blocks in the journal's content, excluding its dinode and indirect blocks.
    pub fn content(&self) -> u64 {
        self.levels[self.levels.len() - 1]
    }

    /// Sets the size, block count, height and allocation goals in the journal's dinode.
    pub fn fill_dinode(&self, dinode: &mut Dinode, geometry: &Geometry) {
        let last = dinode.num.addr.get() + self.total() - 1;
        dinode.size = U64::new(self.content() << geometry.block.shift());
        dinode.blocks = U64::new(self.total());
        dinode.goal_data = U64::new(last);
        dinode.goal_meta = U64::new(last - self.content());
        dinode.height = U16::new(self.levels.len() as u16 - 1);
    }

    /// Writes a clean journal in which every block is an unmount header. Their sequence numbers start at
    /// `sequence` and wrap at the journal's length.
    ///
    /// # Errors
    /// If a write fails.
    pub fn write(
        &self,
        dinode: &Dinode,
        geometry: &Geometry,
        sequence: u64,
        to: &mut BlockWriter<'_>,
    ) -> io::Result<()> {
        let journal = dinode.num.addr.get();
        let indirect = BlockKind::Indirect.header(0);
        let mut addr = journal;
        for levels in self.levels.windows(2) {
            let (head, capacity) = if addr == journal {
                (dinode.as_bytes(), geometry.dinode_pointers)
            } else {
                (indirect.as_bytes(), geometry.indirect_pointers)
            };
            let below = addr + levels[0];
            let mut pointers = below..below + levels[1];
            for _ in 0..levels[0] {
                let block = to.block(addr)?;
                block[..head.len()].copy_from_slice(head);
                for (slot, pointer) in block[head.len()..]
                    .as_chunks_mut::<8>()
                    .0
                    .iter_mut()
                    .zip(pointers.by_ref().take(capacity))
                {
                    slot.copy_from_slice(&pointer.to_be_bytes());
                }
                addr += 1;
            }
        }
        let blocks = self.content();
        for at in 0..blocks {
            let number = (sequence + at) % blocks;
            let header = LogHeader::new(0, number, UNMOUNT | USERSPACE, 0, at as u32, addr + at, journal);
            header.write_to(to.block(addr + at)?);
        }
        Ok(())
    }
}

const _: () = assert!(DINODE_BYTES.is_multiple_of(8) && HEADER_BYTES.is_multiple_of(8));
