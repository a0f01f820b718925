//! Reads and builds the block maps of directories and system files, which are small enough to be held in memory.

use gfs2_format::{BlockKind, HEADER_BYTES};
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::inode::Inode;
use crate::space::Space;

pub(crate) fn pointers(area: &[u8]) -> &[U64] {
    <[U64]>::ref_from_bytes(area).expect("every area of pointers is a multiple of 8 bytes")
}

pub(crate) fn pointers_mut(area: &mut [u8]) -> &mut [U64] {
    <[U64]>::mut_from_bytes(area).expect("every area of pointers is a multiple of 8 bytes")
}

/// The first blocks of an inode's content.
pub(crate) struct BlockMap {
    /// The address of each, or 0 for a hole or a bad pointer.
    pub content: Vec<u64>,
    pub indirect: Vec<u64>,
    /// Whether there are pointers to further blocks.
    pub has_more: bool,
}

impl BlockMap {
    pub fn read(
        draft: &Draft<'_>,
        inode: &Inode<impl AsRef<[u8]> + AsMut<[u8]>>,
        blocks: u64,
    ) -> Result<Self> {
        let geometry = draft.geometry();
        let height = usize::from(inode.dinode().height.get());
        let mut map = Self { content: Vec::new(), indirect: Vec::new(), has_more: false };
        if (1..geometry.height_bytes.len()).contains(&height) {
            let mut level = pointers(inode.body()).to_vec();
            for below in (0..height as u32).rev() {
                let needed =
                    blocks.div_ceil((geometry.indirect_pointers as u64).saturating_pow(below)) as usize;
                map.has_more |= level.iter().skip(needed).any(|pointer| *pointer != 0);
                level.truncate(needed);
                if below > 0 {
                    level = map.read_level(draft, &level)?;
                }
            }
            let on_device = |pointer: &U64| Some(pointer.get()).filter(|addr| draft.blocks().contains(addr));
            map.content.extend(level.iter().map(|pointer| on_device(pointer).unwrap_or(0)));
        }
        map.content.resize(blocks as usize, 0);
        Ok(map)
    }

    fn read_level(&mut self, draft: &Draft<'_>, level: &[U64]) -> Result<Vec<U64>> {
        let mut below = Vec::new();
        for addr in level.iter().map(|pointer| pointer.get()) {
            let mut block = draft.read(addr)?;
            match BlockKind::of(&block) {
                Some(BlockKind::Indirect) => self.indirect.push(addr),
                _ => block.fill(0),
            }
            below.extend(pointers(&block[HEADER_BYTES..]));
        }
        Ok(below)
    }

    pub fn has_holes(&self) -> bool {
        self.content.contains(&0)
    }
}

/// Corrects a file's `di_height` if its pointers add up to `di_blocks` only at the height that its size needs. At a wrong
/// height, intact blocks would be freed.
pub(crate) fn correct_height(draft: &Draft<'_>, inode: &mut Inode<&mut [u8]>) -> Result {
    let dinode = *inode.dinode();
    let geometry = draft.geometry();
    let size = dinode.size.get();
    let needed = if size <= geometry.stuffed_bytes_max as u64 { 0 } else { geometry.height_for(size) };
    if dinode.height == needed {
        return Ok(());
    }
    let recorded = dinode.blocks.get().saturating_sub(1 + u64::from(dinode.eattr != 0));
    let adds_up = |height: u16| -> Result<bool> {
        let mut left = recorded.min(draft.blocks().end);
        Ok(count_down(draft, inode.body(), height, &mut left)? && left == 0)
    };
    if adds_up(needed)? && !adds_up(dinode.height.get())? {
        inode.correct("di_height", |dinode| &mut dinode.height, needed.into());
    }
    Ok(())
}

/// Subtracts from `left` the blocks of a tree of `height` whose top is `area`. Returns false if it has more, or a bad pointer.
fn count_down(draft: &Draft<'_>, area: &[u8], height: u16, left: &mut u64) -> Result<bool> {
    let Some(below) = height.checked_sub(1) else { return Ok(true) };
    for addr in pointers(area).iter().map(|pointer| pointer.get()).filter(|addr| *addr != 0) {
        if *left == 0 || !draft.blocks().contains(&addr) {
            return Ok(false);
        }
        *left -= 1;
        if below > 0 {
            let block = draft.read(addr)?;
            let is_indirect = BlockKind::of(&block) == Some(BlockKind::Indirect);
            if !is_indirect || !count_down(draft, &block[HEADER_BYTES..], below, left)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Gives an inode without content the new blocks `addresses`. `content` gets the index and the address of each.
pub(crate) fn build(
    draft: &Draft<'_>,
    space: &mut Space,
    inode: &mut Inode,
    addresses: &[u64],
    mut content: impl FnMut(u64, u64) -> Vec<u8>,
) -> Result {
    (0..)
        .zip(addresses)
        .try_for_each(|(index, addr)| draft.write(Stage::New, *addr, &content(index, *addr)))?;
    let mut level = Vec::from_iter(addresses.iter().copied().map(U64::new));
    inode.dinode_mut().height.set(0);
    loop {
        inode.dinode_mut().height += 1;
        inode.dinode_mut().blocks += level.len() as u64;
        if let Some(inside) = pointers_mut(inode.body_mut()).get_mut(..level.len()) {
            inside.copy_from_slice(&level);
            return Ok(());
        }
        let indirect = |chunk: &[U64]| {
            let addr = space.allocate_block()?;
            let header = BlockKind::Indirect.header(0);
            draft
                .write(Stage::New, addr, &[header.as_bytes(), chunk.as_bytes()].concat())
                .map(|()| U64::new(addr))
        };
        level = level.chunks(draft.geometry().indirect_pointers).map(indirect).collect::<Result<_>>()?;
    }
}
