//! Builds the block map of a system file, one block at a time.

use gfs2_format::{BlockKind, Geometry, HEADER_BYTES};
use zerocopy::IntoBytes;
use zerocopy::big_endian::U64;

use super::LayoutError;

/// A file's block map under construction. Indirect blocks are allocated before the blocks that they point to.
#[derive(Clone, Debug)]
pub struct BlockMap {
    dinode_pointers: u64,
    indirect_pointers: u64,
    /// The block addresses at each level, starting with the data blocks. The dinode points to the last level.
    /// 0 means not allocated.
    levels: Vec<Vec<u64>>,
}

impl BlockMap {
    /// Creates an empty map that is high enough for `blocks` data blocks.
    pub fn new(geometry: &Geometry, blocks: u64) -> Self {
        let mut tree = Self {
            dinode_pointers: geometry.dinode_pointers as u64,
            indirect_pointers: geometry.indirect_pointers as u64,
            levels: vec![Vec::new()],
        };
        while tree.max_blocks() < blocks {
            tree.levels.push(Vec::new());
        }
        tree
    }

    /// The number of pointer levels, as stored in `di_height`.
    pub fn height(&self) -> u16 {
        self.levels.len() as u16
    }

    /// The number of data blocks that the map can address at its current height.
    fn max_blocks(&self) -> u64 {
        (1..self.levels.len()).fold(self.dinode_pointers, |blocks, _| blocks * self.indirect_pointers)
    }

    /// Allocates data block number `index`, and any missing indirect blocks above it, by calling `take`.
    ///
    /// # Errors
    /// If `take` fails.
    pub fn reserve(
        &mut self,
        index: u64,
        mut take: impl FnMut() -> Result<u64, LayoutError>,
    ) -> Result<(), LayoutError> {
        while self.max_blocks() <= index {
            // The dinode's pointers move into a new indirect block.
            let has_pointers = self.levels.last().is_some_and(|level| !level.is_empty());
            self.levels.push(if has_pointers { vec![take()?] } else { Vec::new() });
        }
        for (height, level) in self.levels.iter_mut().enumerate().rev() {
            let at = (index / self.indirect_pointers.pow(height as u32)) as usize;
            if level.len() <= at {
                level.resize(at + 1, 0);
            }
            if level[at] == 0 {
                level[at] = take()?;
            }
        }
        Ok(())
    }

    /// The addresses of the data blocks, in file order.
    pub fn content(&self) -> &[u64] {
        &self.levels[0]
    }

    /// The serialized top-level pointers, which follow the dinode.
    pub fn pointers(&self) -> Vec<u8> {
        self.levels.last().map(|level| as_bytes(level)).unwrap_or_default()
    }

    /// Serializes all indirect blocks, each with its address.
    pub fn indirect_blocks(&self, block_bytes: usize) -> impl Iterator<Item = (u64, Vec<u8>)> {
        self.levels.windows(2).flat_map(move |levels| {
            let below = levels[0].chunks(self.indirect_pointers as usize);
            levels[1].iter().zip(below).map(move |(addr, pointers)| {
                let mut block = vec![0; block_bytes];
                block[..HEADER_BYTES].copy_from_slice(BlockKind::Indirect.header(0).as_bytes());
                block[HEADER_BYTES..][..pointers.len() * 8].copy_from_slice(&as_bytes(pointers));
                (*addr, block)
            })
        })
    }
}

fn as_bytes(pointers: &[u64]) -> Vec<u8> {
    pointers.iter().flat_map(|pointer| U64::new(*pointer).to_bytes()).collect()
}
