//! Finds what is in use although nothing marks it or points to it: inodes that the bitmap has lost, and leaves that a hash table has.

use std::collections::BTreeMap;

use gfs2_format::dinode::{Dinode, Flags};
use gfs2_format::resource_group::BlockState;

use crate::bitmaps::Bitmap;
use crate::block_map::pointers;
use crate::census::Census;
use crate::directory::{self, leaf_owner};
use crate::draft::Draft;
use crate::error::Result;
use crate::inode::Inode;
use crate::report::Report;
use crate::space::Space;

/// The allocated leaves of each damaged directory.
#[derive(Default)]
pub(crate) struct Strays(BTreeMap<u64, Vec<u64>>);

impl Strays {
    pub fn find(draft: &Draft<'_>, report: &Report<'_>, space: &Space, census: &Census) -> Result<Self> {
        let mut strays = Self::default();
        if census.damaged.is_empty() {
            return Ok(strays);
        }
        for addr in space.marked_as(BlockState::Used, 0).filter(|addr| !space.is_claimed(*addr)) {
            report.progress("Searching for lost names", addr, space.blocks().end)?;
            if let Some(owner) =
                leaf_owner(&draft.read(addr)?).filter(|owner| census.damaged.contains_key(owner))
            {
                strays.0.entry(owner).or_default().push(addr);
            }
        }
        Ok(strays)
    }

    pub fn of(&self, directory: u64) -> &[u64] {
        self.0.get(&directory).map_or(&[], Vec::as_slice)
    }
}

/// Marks an inode for the next census, unless it is outside the resource groups.
pub(crate) fn adopt(draft: &Draft<'_>, report: &Report<'_>, space: &mut Space, inode: &mut Inode) -> Result {
    space.mark(inode.addr(), BlockState::Dinode);
    inode.save(draft, report)
}

/// Adopts the inodes that have a name but no mark, and all below them. Returns whether there were any.
pub(crate) fn adopt_named(
    draft: &Draft<'_>,
    report: &Report<'_>,
    space: &mut Space,
    census: &Census,
    strays: &Strays,
) -> Result<bool> {
    let mut pending = Vec::from_iter(census.directories.iter().rev().map(|(addr, _)| *addr));
    let mut has_adopted = false;
    while let Some(addr) = pending.pop() {
        report.progress("Searching for lost inodes", addr, space.blocks().end)?;
        let Some(inode) = Inode::read(draft, addr)? else { continue };
        let mut named = Vec::new();
        directory::read(draft, &inode, strays.of(addr), |entry| named.push(entry.target.inum))?;
        for inum in named {
            let addr = inum.addr.get();
            if space.marked(addr).is_none_or(|state| state == BlockState::Dinode) {
                continue;
            }
            // A file can contain another file system's inodes, but not at their own addresses.
            let is_credible = !space.is_claimed(addr) || Inode::read(draft, addr)?.is_some();
            if let Some(mut inode) = Inode::named(draft, inum)?
                && is_credible
            {
                adopt(draft, report, space, &mut inode)?;
                pending.extend(inode.dinode().is_directory().then_some(addr));
                has_adopted = true;
            }
        }
    }
    Ok(has_adopted)
}

/// Adopts the inodes without a name in resource groups whose bitmaps are damaged. Returns whether there were any.
///
/// A deleted file, or one of an earlier file system, can pass for such an inode. It is left out if its blocks have an owner.
pub(crate) fn adopt_unmarked(draft: &Draft<'_>, report: &Report<'_>, space: &mut Space) -> Result<bool> {
    let mut has_adopted = false;
    for group in Vec::from_iter(space.claims().map(|(group, _)| *group)) {
        if !Bitmap::read(draft, &group)?.is_damaged() {
            continue;
        }
        for addr in group.data0.get()..group.end() {
            report.progress("Searching for lost inodes", addr, space.blocks().end)?;
            if space.is_claimed(addr) || space.marked(addr) == Some(BlockState::Dinode) {
                continue;
            }
            let block = draft.read(addr)?;
            let is_linked =
                Dinode::check(&block, addr, draft.geometry()).is_ok_and(|dinode| dinode.nlink != 0);
            let inode = is_linked.then(|| Inode::recognize(block, addr, draft.geometry())).flatten();
            if let Some(mut inode) =
                inode.filter(|inode| !inode.has_flag(Flags::SYSTEM) && !has_lost_blocks(space, inode))
            {
                adopt(draft, report, space, &mut inode)?;
                has_adopted = true;
            }
        }
    }
    Ok(has_adopted)
}

/// Whether another inode has a block to which this one's dinode points.
fn has_lost_blocks(space: &Space, inode: &Inode) -> bool {
    !inode.dinode().is_stuffed()
        && pointers(inode.body()).iter().any(|pointer| space.is_claimed(pointer.get()))
}

/// Adopts those of the `misplaced` inodes whose blocks no other inode has. Returns whether there were any.
pub(crate) fn adopt_misplaced(
    draft: &Draft<'_>,
    report: &Report<'_>,
    space: &mut Space,
    misplaced: Vec<u64>,
) -> Result<bool> {
    let mut has_adopted = false;
    for addr in misplaced {
        if let Some(mut inode) = Inode::misplaced(draft, addr)?
            && !space.is_claimed(addr)
        {
            adopt(draft, report, space, &mut inode)?;
            has_adopted = true;
        }
    }
    Ok(has_adopted)
}
