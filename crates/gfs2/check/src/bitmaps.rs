//! Reads the resource groups' bitmaps, and writes those that differ from the claims.

use gfs2_format::quota::StatfsChange;
use gfs2_format::resource_group::{
    BLOCKS_PER_BYTE, BlockState, RgrpHeader, RindexEntry, TRIMMED, count, state,
};
use gfs2_format::{BlockKind, HEADER_BYTES};
use zerocopy::IntoBytes;

use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::groups::{described_by, header_in, is_same};
use crate::report::{FindingKind, Report};
use crate::space::Space;

/// The header and bitmap blocks of one resource group.
pub(crate) struct Bitmap<'a> {
    draft: &'a Draft<'a>,
    entry: RindexEntry,
    blocks: Vec<u8>,
}

impl<'a> Bitmap<'a> {
    pub fn read(draft: &'a Draft<'a>, entry: &RindexEntry) -> Result<Self> {
        let mut blocks = vec![0; draft.offset(entry.length.get().into()) as usize];
        draft.read_into(entry.addr.get(), &mut blocks).map(|()| Self { draft, entry: *entry, blocks })
    }

    fn parts(&self) -> impl Iterator<Item = (u32, &[u8])> {
        (0..).zip(self.blocks.chunks(self.draft.block_bytes()))
    }

    /// The states of all blocks. Those in a damaged block may be anything.
    pub fn states(&self) -> Vec<u8> {
        let mut states = Vec::with_capacity(self.entry.bitmap_bytes.get() as usize);
        for (index, block) in self.parts() {
            states.extend_from_slice(&block[self.entry.bitmap_part(index, self.draft.geometry()).1]);
        }
        states
    }

    fn header(&self) -> Option<RgrpHeader> {
        let described =
            |header: &RgrpHeader| described_by(header, self.entry.addr.get(), self.draft.geometry());
        header_in(&self.blocks)
            .filter(|it| it.data0 == 0 || described(it).is_some_and(|it| is_same(&it, &self.entry)))
    }

    pub fn is_damaged(&self) -> bool {
        let is_bitmap = |(_, block): (u32, &[u8])| BlockKind::of(block) == Some(BlockKind::ResourceBitmap);
        self.header().is_none() || !self.parts().skip(1).all(is_bitmap)
    }

    /// Reports how the group differs from `claimed`, and returns whether it does.
    fn compare(&self, report: &Report<'_>, claimed: &[u8]) -> bool {
        let addr = self.entry.addr.get();
        let states = self.states();
        let before = report.count();
        let Some(header) = self.header().filter(|_| !self.is_damaged()) else {
            report.damage(format_args!("resource group {addr}: a header is damaged; rebuilding the bitmap"));
            return true;
        };
        let recorded = (header.free.get(), header.dinodes.get());
        let counted = counts(&states);
        if recorded != counted {
            report.damage(format_args!(
                "resource group {addr}: the free blocks and the inodes are {recorded:?}, but {counted:?} in the bitmap; correcting them"
            ));
        }
        let mut leaked = 0;
        let mut unlinked = 0;
        let mut wrong = 0;
        for (marked, claimed) in
            states.chunks(1).zip(claimed.chunks(1)).filter(|(marked, claimed)| marked != claimed)
        {
            for pair in 0..BLOCKS_PER_BYTE {
                match (state(marked, pair), state(claimed, pair)) {
                    (BlockState::Used, BlockState::Free) => leaked += 1,
                    (BlockState::Unlinked, BlockState::Free) => unlinked += 1,
                    (marked, claimed) => wrong += u64::from(marked != claimed),
                }
            }
        }
        for (count, kind, what) in [
            (unlinked, FindingKind::Damage, "inodes were deleted while they were open; freeing them"),
            (leaked, FindingKind::Leak(leaked), "blocks belong to no inode; freeing them"),
            (wrong, FindingKind::Damage, "blocks have a wrong state in the bitmap; correcting it"),
        ] {
            if count > 0 {
                report.found(kind, format_args!("resource group {addr}: {count} {what}"));
            }
        }
        report.count() > before
    }

    /// `generation` is for a header that is lost, and must exceed those that the group has given its inodes.
    fn write(&self, mut claimed: &[u8], skip: u32, generation: u64) -> Result {
        let (free, dinodes) = counts(claimed);
        let mut header = RgrpHeader::new(&self.entry, skip, free, dinodes);
        (header.flags, header.generation) =
            self.header().map_or((0.into(), generation.into()), |old| (old.flags & !TRIMMED, old.generation));
        header.crc.set(header.checksum());
        for (index, old) in self.parts() {
            let mut block = old.to_vec();
            let bytes = self.entry.bitmap_part(index, self.draft.geometry()).1;
            if index == 0 {
                block[..size_of::<RgrpHeader>()].copy_from_slice(header.as_bytes());
            } else if BlockKind::of(old) != Some(BlockKind::ResourceBitmap) {
                block[..HEADER_BYTES].copy_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            let part = claimed.split_off(..bytes.len()).expect("the parts add up to the bitmap");
            block[bytes].copy_from_slice(part);
            if block != old {
                self.draft.write(Stage::Bitmaps, self.entry.addr.get() + u64::from(index), &block)?;
            }
        }
        Ok(())
    }
}

/// The numbers of free blocks and of inodes.
fn counts(states: &[u8]) -> (u32, u32) {
    (count(states, BlockState::Free), count(states, BlockState::Dinode) + count(states, BlockState::Unlinked))
}

pub(crate) fn read(draft: &Draft<'_>, groups: &[RindexEntry]) -> Result<Space> {
    groups.iter().for_each(|entry| draft.will_read(entry.addr.get()..entry.data0.get()));
    let group = |entry: &RindexEntry| Ok((*entry, Bitmap::read(draft, entry)?.states()));
    groups.iter().map(group).collect::<Result<Vec<_>>>().map(Space::new)
}

/// Makes the bitmaps equal to the claims. Returns the file system's counts before and after that.
pub(crate) fn reconcile(
    draft: &Draft<'_>,
    report: &Report<'_>,
    space: &Space,
    generation: u64,
) -> Result<[StatfsChange; 2]> {
    let mut sums = [StatfsChange::default(); 2];
    let mut groups = space.claims().peekable();
    while let Some((entry, claimed)) = groups.next() {
        report.progress("Checking the bitmaps", entry.addr.get(), space.blocks().end)?;
        let bitmap = Bitmap::read(draft, entry)?;
        if bitmap.compare(report, claimed) {
            let skip = groups.peek().map_or(0, |(next, _)| next.addr.get() - entry.addr.get());
            bitmap.write(claimed, skip.try_into().unwrap_or(0), generation)?;
        }
        for (sum, (free, dinodes)) in sums.iter_mut().zip([counts(&bitmap.states()), counts(claimed)]) {
            sum.total += i64::from(entry.data.get());
            sum.free += i64::from(free);
            sum.dinodes += i64::from(dinodes);
        }
    }
    Ok(sums)
}
