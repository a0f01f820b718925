//! The block allocator for a new file system. It always takes the first free block, so the used blocks of
//! each resource group form a prefix.

use gfs2_format::Geometry;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, BlockState, RindexEntry, set_state};

use super::LayoutError;
use super::layout::Layout;

/// The blocks allocated in one resource group.
#[derive(Clone, Debug, Default)]
pub struct RgrpUsage {
    /// Number of allocated blocks, counted from the group's first allocatable block.
    pub blocks: u32,
    /// The offsets of the allocated blocks that are dinodes, in ascending order.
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
    /// The first resource group that may have a free block.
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

    /// Returns the allocations of each resource group up to the last one in use.
    pub fn into_usage(self) -> Vec<RgrpUsage> {
        self.usage
    }
}
