//! Separates inodes that share blocks. Nothing says which of two pointers is the wrong one, so both keep the content.

use std::collections::HashSet;

use gfs2_format::resource_group::BlockState;
use gfs2_format::{BlockKind, HEADER_BYTES};

use crate::block_map::pointers;
use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::report::Report;
use crate::space::Space;
use crate::xattrs::Pointer;

/// How much one check copies. A single wrong pointer to an indirect block can share terabytes.
const COPIED_BYTES_MAX: u64 = 1 << 30;

/// Claims all that lies below shared indirect blocks, so that it is not allocated before the next census reaches it. The
/// other owner may have taken such a block for data.
pub(crate) fn reserve_below(draft: &Draft<'_>, space: &mut Space, unwalked: &[(u64, u16)]) -> Result {
    let mut waiting = unwalked.to_vec();
    let mut seen = HashSet::new();
    while let Some((addr, levels)) = waiting.pop() {
        let block = draft.read(addr)?;
        if BlockKind::of(&block) != Some(BlockKind::Indirect) || !seen.insert(addr) {
            continue;
        }
        for target in pointers(&block[HEADER_BYTES..]).iter().map(|it| it.get()).filter(|it| *it != 0) {
            space.claim(target, BlockState::Used);
            waiting.extend(levels.checked_sub(1).map(|levels| (target, levels)));
        }
    }
    Ok(())
}

pub(crate) struct Copier {
    bytes_left: u64,
}

impl Copier {
    pub fn new() -> Self {
        Self { bytes_left: COPIED_BYTES_MAX }
    }

    /// Gives each pointer a copy of its block, or clears it. `shared` has each with its inode.
    pub fn separate(
        &mut self,
        draft: &Draft<'_>,
        report: &Report<'_>,
        space: &mut Space,
        shared: &[(u64, Pointer)],
    ) -> Result {
        // The blocks below a copied indirect block are the next round's to copy.
        let mut promised_bytes = 0;
        for of_inode in shared.chunk_by(|(one, _), (next, _)| one == next) {
            let mut lost = 0;
            for (_, pointer) in of_inode {
                let block = draft.read(pointer.target)?;
                let is_indirect = BlockKind::of(&block) == Some(BlockKind::Indirect);
                let below =
                    pointers(&block[HEADER_BYTES..]).iter().filter(|pointer| is_indirect && **pointer != 0);
                let below_bytes = draft.offset(below.count() as u64);
                let is_affordable = promised_bytes + below_bytes + block.len() as u64 <= self.bytes_left;
                let copy = is_affordable.then(|| space.allocate_block().ok()).flatten();
                match copy {
                    Some(addr) => {
                        draft.write(Stage::New, addr, &block)?;
                        self.bytes_left -= block.len() as u64;
                        promised_bytes += below_bytes;
                    }
                    None => lost += 1,
                }
                let mut holder = draft.read(pointer.holder)?;
                holder[pointer.offset..][..size_of::<u64>()]
                    .copy_from_slice(&copy.unwrap_or(0).to_be_bytes());
                draft.write(Stage::InPlace, pointer.holder, &holder)?;
            }
            let (inode, first) = of_inode[0];
            let count = of_inode.len();
            let holes =
                if lost == 0 { String::new() } else { format!(", but the file gets holes for {lost}") };
            report.inode(
                inode,
                format_args!(
                    "{count} of its blocks, such as {}, have another owner too; copying them{holes}. One of the two has wrong content",
                    first.target
                ),
            );
        }
        Ok(())
    }
}
