//! Which blocks of a new file system are in use: always the first free one, so that of each resource group they are a
//! run from its beginning.

use gfs2_format::Geometry;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, IndexEntry, set_state};

use super::Refusal;
use super::layout::Layout;

/// What is in use of one resource group.
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// How many blocks, from the first on.
    pub blocks: u32,
    /// Those of them that are dinodes, counted from the first, in their order.
    pub dinodes: Vec<u32>,
}

impl Taken {
    /// Fills a part of the bitmap. `entry` is the resource group's, `part` the number of the bitmap's block.
    pub fn draw(&self, block: &mut [u8], entry: &IndexEntry, part: u32, geometry: &Geometry) {
        let (first, bytes) = entry.part(part, geometry);
        let bitmap = &mut block[bytes];
        let first = (first - entry.data0.get()) as u32;
        let told_of = bitmap.len() as u32 * BLOCKS_PER_BYTE;
        let used = self.blocks.saturating_sub(first).min(told_of);
        let whole_bytes = used / BLOCKS_PER_BYTE;
        bitmap[..whole_bytes as usize].fill(BlockState::Used as u8 * 0b0101_0101);
        (whole_bytes * BLOCKS_PER_BYTE..used).for_each(|pair| set_state(bitmap, pair, BlockState::Used));
        for dinode in self.dinodes.iter().filter(|dinode| (first..first + told_of).contains(dinode)) {
            set_state(bitmap, dinode - first, BlockState::Dinode);
        }
    }
}

/// Gives blocks away.
#[derive(Debug)]
pub struct Space<'a> {
    layout: &'a Layout,
    /// Of the first resource groups; all others are empty.
    taken: Vec<Taken>,
    /// No resource group before this one has a free block.
    at: usize,
}

impl<'a> Space<'a> {
    /// Of a file system whose journals are in their places, each from the beginning of its resource group on.
    pub fn new(layout: &'a Layout, journals: u32, journal_blocks: u32) -> Self {
        let journal = Taken { blocks: journal_blocks, dinodes: vec![0] };
        Self { layout, taken: vec![journal; journals as usize], at: 0 }
    }

    /// The first free block, which is free no longer.
    ///
    /// # Errors
    /// There is none.
    pub fn take(&mut self, state: BlockState) -> Result<u64, Refusal> {
        loop {
            let group = self.layout.group(self.at as u64).ok_or(Refusal::DoesNotFit)?;
            if self.taken.len() == self.at {
                self.taken.push(Taken::default());
            }
            let taken = &mut self.taken[self.at];
            if taken.blocks < group.entry.data.get() {
                if state == BlockState::Dinode {
                    taken.dinodes.push(taken.blocks);
                }
                taken.blocks += 1;
                return Ok(group.entry.data0.get() + u64::from(taken.blocks) - 1);
            }
            self.at += 1;
        }
    }

    /// Blocks in use, and how many of them are dinodes.
    pub fn used(&self) -> (u64, u64) {
        self.taken.iter().fold((0, 0), |(blocks, dinodes), taken| {
            (blocks + u64::from(taken.blocks), dinodes + taken.dinodes.len() as u64)
        })
    }

    /// What is in use of each of the first resource groups.
    pub fn into_taken(self) -> Vec<Taken> {
        self.taken
    }
}
