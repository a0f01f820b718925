//! One pass over all inodes, in the order of the disk. Each claims its blocks, and is repaired as far as that takes no new block.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use gfs2_format::dinode::{DINODE_BYTES, Flags};
use gfs2_format::resource_group::BlockState;
use gfs2_format::{BlockKind, HEADER_BYTES};
use zerocopy::IntoBytes;
use zerocopy::big_endian::U64;

use crate::block_map::{correct_height, pointers_mut};
use crate::directory::{self, DIRECTORY};
use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::inode::Inode;
use crate::ledger::{Ledger, Link};
use crate::report::Report;
use crate::space::{Claim, Space};
use crate::system::{Role, System};
use crate::xattrs::{Pointer, Xattrs};

/// The number of inodes that the device is asked for ahead of their use.
const BATCH_INODES: usize = 2048;
/// Reading this many blocks between two inodes costs less than another request.
const GAP_BLOCKS_MAX: u64 = 8;
const READ_BYTES_MAX: usize = 128 << 10;

pub(crate) struct Census {
    /// The address of each directory and of its `..`, in ascending order.
    pub directories: Vec<(u64, u64)>,
    /// The directories that must be rebuilt, each with the reason. They have claimed no blocks for their names.
    pub damaged: BTreeMap<u64, String>,
    /// The pointers to blocks that had been claimed before, each with its inode.
    pub shared: Vec<(u64, Pointer)>,
    /// The blocks that were marked as inodes and have a dinode's header, but another address.
    pub misplaced: Vec<u64>,
    /// The shared indirect blocks, each with the number of levels of indirect blocks below it.
    pub unwalked: Vec<(u64, u16)>,
    pub ledger: Ledger,
}

/// `separated` has the blocks of which the round before has made copies for other inodes.
pub(crate) fn take(
    draft: &Draft<'_>,
    report: &Report<'_>,
    space: &mut Space,
    system: &System,
    separated: &HashSet<u64>,
    allows_trusted: bool,
) -> Result<Census> {
    space.forget_claims();
    let mut ledger = Ledger::new(space.blocks().end);
    system.tops().for_each(|inum| ledger.add_entry(Link { inum, kind: DIRECTORY, parent: Some(inum) }));
    let census = Census {
        directories: Vec::new(),
        damaged: BTreeMap::new(),
        shared: Vec::new(),
        misplaced: Vec::new(),
        unwalked: Vec::new(),
        ledger,
    };
    let mut pass = Pass { draft, report, space, separated, allows_trusted, census };
    let mut buffer = vec![0; READ_BYTES_MAX];
    // A journal is cleaned before any copy is made. So of two owners of a block, it must be the one that gets the copy.
    let journals = BTreeSet::from_iter(
        system.journal_ids().filter_map(|jid| Some(system.get(Role::Journal(jid))?.addr.get())),
    );
    let mut batch = pass.request_batch(0);
    while let Some(last) = batch.last() {
        report.progress("Checking the inodes", batch[0], pass.space.blocks().end)?;
        let next = pass.request_batch(last + 1);
        let runs = batch.chunk_by(|one, next| one + 1 == *next);
        for run in runs.flat_map(|run| run.chunks(READ_BYTES_MAX / draft.block_bytes())) {
            let blocks = &mut buffer[..run.len() * draft.block_bytes()];
            draft.read_into(run[0], blocks)?;
            blocks
                .chunks_mut(draft.block_bytes())
                .zip(run)
                .filter(|(_, addr)| !journals.contains(addr))
                .try_for_each(|(block, addr)| pass.visit(block, *addr))?;
        }
        batch = next;
    }
    for addr in journals {
        if pass.space.marked(addr) == Some(BlockState::Dinode) {
            pass.visit(&mut draft.read(addr)?, addr)?;
        }
    }
    Ok(pass.census)
}

struct Pass<'a> {
    draft: &'a Draft<'a>,
    report: &'a Report<'a>,
    space: &'a mut Space,
    separated: &'a HashSet<u64>,
    allows_trusted: bool,
    census: Census,
}

/// The walk over one inode's block map.
#[derive(Default)]
struct Walk {
    inode: u64,
    blocks: u64,
    bad_pointers: u64,
    indirect: HashSet<u64>,
    /// The blocks that the inode has shared with another.
    separated: Vec<u64>,
}

impl Pass<'_> {
    fn request_batch(&self, from: u64) -> Vec<u64> {
        let batch = Vec::from_iter(self.space.marked_as(BlockState::Dinode, from).take(BATCH_INODES));
        for span in batch.chunk_by(|one, next| next - one <= GAP_BLOCKS_MAX) {
            self.draft.will_read(span[0]..span[span.len() - 1] + 1);
        }
        batch
    }

    fn visit(&mut self, block: &mut [u8], addr: u64) -> Result {
        let has_header = BlockKind::of(block) == Some(BlockKind::Dinode);
        let recognized = Inode::recognize(block, addr, self.draft.geometry());
        self.census.misplaced.extend((has_header && recognized.is_none()).then_some(addr));
        let Some(mut inode) =
            recognized.filter(|_| self.space.claim(addr, BlockState::Dinode) == Claim::Granted)
        else {
            self.space.mark(addr, BlockState::Used);
            return Ok(());
        };
        let shared_before = self.census.shared.len();
        let mut walk = Walk { inode: addr, blocks: 1, ..Walk::default() };
        let xattrs = Xattrs { draft: self.draft, space: self.space, allows_trusted: self.allows_trusted };
        xattrs.check(&mut inode)?.into_iter().for_each(|pointer| _ = self.claim(&mut walk, pointer));
        if inode.dinode().is_directory() {
            self.visit_directory(&mut inode, &mut walk)?;
        } else {
            self.visit_file(&mut inode, &mut walk)?;
        }
        if let Some(first) = walk.separated.first() {
            let count = walk.separated.len();
            self.report.inode(
                addr,
                format_args!("it is the other owner of {count} blocks, such as {first}. One of the two has wrong content"),
            );
        }
        // What lies below a shared block is counted once that has been copied.
        if self.census.shared.len() == shared_before && !self.census.damaged.contains_key(&addr) {
            inode.correct("di_blocks", |dinode| &mut dinode.blocks, walk.blocks.into());
        }
        let goals = self.draft.blocks().start..self.space.blocks().end;
        if !inode.has_flag(Flags::SYSTEM) && !goals.contains(&inode.dinode().goal_meta.get()) {
            inode.correct("di_goal_meta", |dinode| &mut dinode.goal_meta, addr.into());
        }
        inode.save(self.draft, self.report)
    }

    /// Returns whether the block is this pointer's alone.
    fn claim(&mut self, walk: &mut Walk, pointer: Pointer) -> bool {
        walk.blocks += 1;
        let is_granted = self.space.claim(pointer.target, BlockState::Used) == Claim::Granted;
        if !is_granted {
            self.census.shared.push((walk.inode, pointer));
        } else if self.separated.contains(&pointer.target) {
            walk.separated.push(pointer.target);
        }
        is_granted
    }

    fn visit_file(&mut self, inode: &mut Inode<&mut [u8]>, walk: &mut Walk) -> Result {
        let link = Link { inum: inode.inum(), kind: inode.kind(), parent: None };
        self.census.ledger.add_inode(link, inode.dinode().nlink.get());
        correct_height(self.draft, inode)?;
        if let Some(below) = inode.dinode().height.get().checked_sub(1) {
            self.walk(walk, (walk.inode, DINODE_BYTES), inode.body_mut(), below)?;
        }
        if walk.bad_pointers > 0 {
            inode.note(format!("{} block pointers are bad; the file gets holes there", walk.bad_pointers));
        }
        Ok(())
    }

    /// Follows the pointers that start at a byte of a block, with `below` levels of indirect blocks below them. Returns
    /// whether it has cleared any.
    fn walk(
        &mut self,
        walk: &mut Walk,
        (holder, start): (u64, usize),
        area: &mut [u8],
        below: u16,
    ) -> Result<bool> {
        let mut is_changed = false;
        for (index, stored) in
            pointers_mut(area).iter_mut().enumerate().filter(|(_, stored)| **stored != U64::ZERO)
        {
            let pointer = Pointer { holder, offset: start + index * size_of::<U64>(), target: stored.get() };
            let is_good = match (self.space.marked(pointer.target), below) {
                (None, _) => false,
                (Some(BlockState::Dinode), 0) if Inode::read(self.draft, pointer.target)?.is_some() => false,
                (Some(_), 0) => {
                    self.claim(walk, pointer);
                    true
                }
                (Some(_), _) => self.walk_indirect(walk, pointer, below - 1)?,
            };
            if !is_good {
                *stored = U64::ZERO;
                is_changed = true;
                walk.bad_pointers += 1;
            }
        }
        Ok(is_changed)
    }

    /// Returns whether the pointer leads to an indirect block that the inode does not have yet.
    fn walk_indirect(&mut self, walk: &mut Walk, pointer: Pointer, below: u16) -> Result<bool> {
        let mut block = self.draft.read(pointer.target)?;
        if !BlockKind::Indirect.resembles(&block) || !walk.indirect.insert(pointer.target) {
            return Ok(false);
        }
        if BlockKind::of(&block) != Some(BlockKind::Indirect) {
            let addr = pointer.target;
            self.report.inode(
                walk.inode,
                format_args!("the header of indirect block {addr} is damaged; restoring it"),
            );
            block[..HEADER_BYTES].copy_from_slice(BlockKind::Indirect.header(0).as_bytes());
            self.draft.write(Stage::InPlace, addr, &block)?;
        }
        if !self.claim(walk, pointer) {
            self.census.unwalked.push((pointer.target, below));
        } else if self.walk(walk, (pointer.target, HEADER_BYTES), &mut block[HEADER_BYTES..], below)? {
            self.draft.write(Stage::InPlace, pointer.target, &block)?;
        }
        Ok(true)
    }

    fn visit_directory(&mut self, inode: &mut Inode<&mut [u8]>, walk: &mut Walk) -> Result {
        let own = inode.inum();
        let ledger = &mut self.census.ledger;
        let mut links = 2_u32;
        let layout = directory::read(self.draft, inode, &[], |entry| {
            let parent = (entry.target.kind == DIRECTORY).then_some(own);
            ledger.add_entry(Link { inum: entry.target.inum, kind: entry.target.kind, parent });
            links = links.saturating_add(parent.is_some().into());
        })?;
        ledger.add_inode(Link { inum: own, kind: DIRECTORY, parent: layout.parent }, 1);
        self.census.directories.push((inode.addr(), layout.parent.map_or(0, |parent| parent.addr.get())));
        match layout.fault.or_else(|| self.claim_all(&layout.blocks)) {
            Some(fault) => _ = self.census.damaged.insert(inode.addr(), fault),
            None => {
                walk.blocks += layout.blocks.len() as u64;
                inode.correct("di_nlink", |dinode| &mut dinode.nlink, links.into());
                return Ok(());
            }
        }
        inode.dinode_mut().blocks.set(walk.blocks);
        inode.write(self.draft, Stage::InPlace)
    }

    /// Claims all blocks, or none and says why.
    fn claim_all(&mut self, blocks: &[u64]) -> Option<String> {
        let refused =
            blocks.iter().position(|addr| self.space.claim(*addr, BlockState::Used) != Claim::Granted)?;
        blocks[..refused].iter().for_each(|addr| self.space.release(*addr));
        Some(format!("block {} is not its own", blocks[refused]))
    }
}
