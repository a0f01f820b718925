//! The block allocator for a new file system. It always takes the first free block, so the used blocks of
//! each resource group form a prefix.

use gfs2_format::Geometry;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, RindexEntry, set_state};

use super::LayoutError;
use super::layout::Layout;

/// The blocks allocated in one resource group.
#[derive(Clone, Debug, Default)]
pub struct RgrpUsage {
    /// The number of blocks in use in this resource group. They are consecutive, starting at its first
    /// allocatable block.
    pub blocks: u32,
    /// The offsets of the resource group's allocated blocks that hold dinodes, in ascending order.
    pub dinodes: Vec<u32>,
}

impl RgrpUsage {
    /// Writes the allocation states into `block`, which is bitmap block number `part` of the resource group
    /// `entry`.
    pub fn fill_bitmap(&self, block: &mut [u8], entry: &RindexEntry, part: u32, geometry: &Geometry) {
        let (first, bytes) = entry.bitmap_part(part, geometry);
        let bitmap = &mut block[bytes];
        let first = (first - entry.data0.get()) as u32;
        let capacity = bitmap.len() as u32 * BLOCKS_PER_BYTE;
        let used = self.blocks.saturating_sub(first).min(capacity);
        let whole_bytes = used / BLOCKS_PER_BYTE;
        bitmap[..whole_bytes as usize].fill(BlockState::Used as u8 * 0b0101_0101);
        (whole_bytes * BLOCKS_PER_BYTE..used).for_each(|pair| set_state(bitmap, pair, BlockState::Used));
        for dinode in self.dinodes.iter().filter(|dinode| (first..first + capacity).contains(dinode)) {
            set_state(bitmap, dinode - first, BlockState::Dinode);
        }
    }
}

/// Allocates blocks in ascending order across the resource groups.
#[derive(Debug)]
pub struct Allocator<'a> {
    layout: &'a Layout,
    /// The allocations in the first resource groups. All later ones are empty.
    usage: Vec<RgrpUsage>,
    /// The index of the first resource group that may still have a free block. All earlier ones are full.
    at: usize,
}

impl<'a> Allocator<'a> {
    /// Creates an allocator in which each journal already occupies the start of its resource group.
    pub fn new(layout: &'a Layout, journals: u32, journal_blocks: u32) -> Self {
        let journal = RgrpUsage { blocks: journal_blocks, dinodes: vec![0] };
        Self { layout, usage: vec![journal; journals as usize], at: 0 }
    }

    /// Allocates the first free block, in the given bitmap state, and returns its address.
    ///
    /// # Errors
    /// If no block is free.
    pub fn allocate(&mut self, state: BlockState) -> Result<u64, LayoutError> {
        loop {
            let group = self.layout.group(self.at as u64).ok_or(LayoutError::DoesNotFit)?;
            if self.usage.len() == self.at {
                self.usage.push(RgrpUsage::default());
            }
            let usage = &mut self.usage[self.at];
            if usage.blocks < group.entry.data.get() {
                if state == BlockState::Dinode {
                    usage.dinodes.push(usage.blocks);
                }
                usage.blocks += 1;
                return Ok(group.entry.data0.get() + u64::from(usage.blocks) - 1);
            }
            self.at += 1;
        }
    }

    /// Returns the number of allocated blocks, and how many of them are dinodes.
    pub fn used(&self) -> (u64, u64) {
        self.usage.iter().fold((0, 0), |(blocks, dinodes), usage| {
            (blocks + u64::from(usage.blocks), dinodes + usage.dinodes.len() as u64)
        })
    }

    /// Returns which blocks were allocated in each resource group, up to the last group that has any.
    pub fn into_usage(self) -> Vec<RgrpUsage> {
        self.usage
    }
}
