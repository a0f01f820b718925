//! The pointers of a file that grows block by block.

use gfs2_format::{BlockKind, Geometry, HEADER_BYTES};
use zerocopy::IntoBytes;
use zerocopy::big_endian::U64;

use super::Refusal;

/// Which blocks a file has. Where one is needed, it is asked for; pointers before what they lead to.
#[derive(Clone, Debug)]
pub struct Tree {
    dinode_pointers: u64,
    indirect_pointers: u64,
    /// Addresses by level: of the content's blocks, of the blocks that point to these, and so on; the dinode points to
    /// the last level. 0: none.
    levels: Vec<Vec<u64>>,
}

impl Tree {
    /// Without blocks, and as high as `blocks` need.
    pub fn new(geometry: &Geometry, blocks: u64) -> Self {
        let mut tree = Self {
            dinode_pointers: geometry.dinode_pointers as u64,
            indirect_pointers: geometry.indirect_pointers as u64,
            levels: vec![Vec::new()],
        };
        while tree.reach() < blocks {
            tree.levels.push(Vec::new());
        }
        tree
    }

    /// `di_height`.
    pub fn height(&self) -> u16 {
        self.levels.len() as u16
    }

    /// Blocks of content that it can have at its height.
    fn reach(&self) -> u64 {
        (1..self.levels.len()).fold(self.dinode_pointers, |blocks, _| blocks * self.indirect_pointers)
    }

    /// Makes sure that the block number `index` of the content is there.
    ///
    /// # Errors
    /// Those of `take`.
    pub fn reserve(
        &mut self,
        index: u64,
        mut take: impl FnMut() -> Result<u64, Refusal>,
    ) -> Result<(), Refusal> {
        while self.reach() <= index {
            // What the dinode pointed to is behind one block now.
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

    /// Addresses of the content's blocks.
    pub fn content(&self) -> &[u64] {
        &self.levels[0]
    }

    /// The dinode's pointers.
    pub fn pointers(&self) -> Vec<u8> {
        self.levels.last().map(|level| as_bytes(level)).unwrap_or_default()
    }

    /// All blocks of pointers, with their addresses.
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
