//! Extends a mounted file system with new resource groups.
//!
//! Other nodes notice them because they must release the `rindex` glock for the change.

use gfs2_format::BlockKind;
use gfs2_format::resource_group::{RgrpHeader, RindexEntry};
use gfs2_format::rgrp_plan::{GROUP_MIB_MAX, GROUP_MIB_MIN, PlanError, RgrpRun, Stripe, plan_rgrps};
use rustix::io::Errno;
use zerocopy::IntoBytes;

use super::Growth;
use crate::error::{Attempt, Error};
use crate::inode::attributes::Inode;
use crate::inode::file::FileData;
use crate::statfs::sync::sync_statfs;
use crate::transaction::Transaction;

/// The resource groups that growing the file system to the end of its device adds.
#[derive(Clone, Copy, Debug)]
pub struct GrowthPlan {
    /// Block address of the first new resource group.
    pub begin: u64,
    /// The size of the device that holds the file system, in file system blocks.
    pub device: u64,
    /// The new resource groups, or `None` if there is too little space for one.
    runs: Option<[RgrpRun; 2]>,
}

impl GrowthPlan {
    /// The number of new resource groups.
    pub fn groups(&self) -> u64 {
        self.runs.iter().flatten().map(RgrpRun::groups).sum()
    }
}

/// Maximum number of entries appended to `rindex` in one transaction. The first entry is appended alone, into
/// preallocated space, because the others may need blocks from its resource group.
const ENTRIES_MAX: usize = 4096;

/// Commits wait while this many new resource groups are written.
const GROUPS_PER_FLUSH: usize = 32;

impl Growth<'_> {
    /// Measures the device and plans the new resource groups, without changing anything.
    ///
    /// # Errors
    /// If the device cannot be measured.
    pub fn plan_growth(&self, stripe: Stripe) -> Result<GrowthPlan, Error> {
        let block = self.state.geometry.block;
        let device = self.state.device.measure()? >> block.shift();
        // Upstream leaves a gap of one block.
        let begin = stripe.align(self.files.runner().run(|tx| Ok(tx.core.rgrps.end()))? + 1);
        let min_blocks = (u64::from(GROUP_MIB_MIN) << 20) >> block.shift();
        let runs = device
            .checked_sub(begin)
            .ok_or(PlanError::TooLittleSpace)
            .and_then(|space| plan_rgrps(block, stripe, GROUP_MIB_MAX, begin, space));
        let runs = runs.ok().filter(|runs| {
            u64::from(runs[0].distance()) >= min_blocks && runs.iter().any(|run| run.groups() > 0)
        });
        Ok(GrowthPlan { begin, device, runs })
    }

    /// Extends the file system to the end of its device.
    ///
    /// # Errors
    /// EROFS; ENOSPC if no new resource group fits.
    pub fn grow(&self, stripe: Stripe) -> Result<GrowthPlan, Error> {
        let file = self.state.core()?.system_inodes.rindex;
        let _guard = self.files.lock_inode_for_write(file)?;
        let growth = self.plan_growth(stripe)?;
        if !self.state.core()?.is_writable() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let runs = growth.runs.ok_or(Error::Refused(Errno::NOSPC))?;
        let entries: Vec<RindexEntry> =
            runs.iter().flat_map(|run| (0..run.groups()).map(|index| run.entry(index))).collect();
        self.write_groups(&growth, &entries)?;
        let (first, more) = entries.split_at(1);
        for chunk in std::iter::once(first).chain(more.chunks(ENTRIES_MAX)) {
            self.update_rindex(file, |tx| {
                let end = Inode::new(tx, file).attributes()?.size;
                FileData::new(tx, file).plan_write(end, chunk.as_bytes())
            })?;
        }
        // Preallocate space for the first entry of the next growth.
        self.update_rindex(file, |tx| {
            let end = Inode::new(tx, file).attributes()?.size;
            FileData::new(tx, file).preallocate(end..end + size_of::<RindexEntry>() as u64, true).map(drop)
        })?;
        sync_statfs(self.files.runner(), self.glocks)?;
        self.journal.sync()?;
        Ok(growth)
    }

    /// Applies `change` to the `rindex` file. fsck.gfs2 reads that file before it replays journals, so its
    /// dinode is written in place, in one write, after all the blocks that it points to. A power failure just
    /// before that write leaks those blocks.
    fn update_rindex(
        &self,
        file: u64,
        change: impl Fn(&mut Transaction<'_>) -> Attempt<()>,
    ) -> Result<(), Error> {
        let after = self.files.runner().run(|tx| {
            let before = tx.dinode(file)?;
            change(tx)?;
            let after = tx.dinode(file)?;
            tx.modify(file, BlockKind::Dinode)?.copy_from_slice(&before);
            Ok(after)
        })?;
        self.journal.write_in_place(file, &after)?;
        self.state.core()?.rgrps.invalidate();
        Ok(())
    }

    /// Writes the headers and bitmaps of empty resource groups that `rindex` does not list yet.
    fn write_groups(&self, growth: &GrowthPlan, entries: &[RindexEntry]) -> Result<(), Error> {
        let block = self.state.geometry.block;
        // The discard is only an optimization, so ignore a failure.
        let _ = self
            .state
            .device
            .discard(growth.begin << block.shift(), (growth.device - growth.begin) << block.shift());
        let write_group = |(at, entry): (usize, &RindexEntry)| {
            let addr = entry.addr.get();
            let skip = entries.get(at + 1).map_or(0, |next| (next.addr.get() - addr) as u32);
            let mut bytes = RgrpHeader::new(entry, skip, entry.data.get(), 0).as_bytes().to_vec();
            for _ in 1..entry.length.get() {
                bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
                bytes.extend_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
            self.state.device.write_at(&bytes, addr << block.shift())
        };
        let mut groups = entries.iter().enumerate().peekable();
        while groups.peek().is_some() {
            self.journal
                .write_unused_blocks(|| groups.by_ref().take(GROUPS_PER_FLUSH).try_for_each(write_group))?;
        }
        Ok(())
    }
}
