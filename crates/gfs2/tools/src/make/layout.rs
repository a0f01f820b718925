//! Places the resource groups of a new file system: one for each journal, then the rest of the device in
//! equal parts.

use gfs2_format::SUPERBLOCK_OFFSET;
use gfs2_format::resource_group::RindexEntry;
use gfs2_format::rgrp_plan::{RgrpRun, length_for, plan_rgrps};
use zerocopy::IntoBytes;

use super::{LayoutError, NewFileSystem};

/// The position and size of one planned resource group.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// The resource group's entry in the `rindex` file.
    pub entry: RindexEntry,
    /// Distance in blocks to the next resource group, or 0 for the last one.
    pub skip: u32,
}

/// The positions of all resource groups of a new file system.
#[derive(Clone, Debug)]
pub struct Layout {
    runs: [RgrpRun; 3],
}

impl Layout {
    /// Plans the resource groups of a new file system. Each journal gets a resource group of its own with at
    /// least `journal_blocks` allocatable blocks.
    ///
    /// # Errors
    /// If the resource groups do not fit on the device.
    pub fn new(wanted: &NewFileSystem, journal_blocks: u64) -> Result<Self, LayoutError> {
        let block = wanted.block;
        let stripe = wanted.stripe;
        let superblock = SUPERBLOCK_OFFSET >> block.shift();
        let first = stripe.align(superblock + 1);
        let distance = u32::try_from(stripe.distance(length_for(block, journal_blocks)));
        let distance = distance.map_err(|_| LayoutError::StripeTooWide)?;
        let journals = RgrpRun::new(block, first, u64::from(wanted.journals), distance);
        let rest = wanted.blocks.checked_sub(journals.end()).ok_or(LayoutError::DoesNotFit)?;
        if u64::from(journals.data()) < journal_blocks {
            return Err(LayoutError::DoesNotFit);
        }
        let [longer, shorter] = plan_rgrps(block, stripe, wanted.group_mib, journals.end(), rest)?;
        Ok(Self { runs: [journals, longer, shorter] })
    }

    /// The number of resource groups.
    pub fn len(&self) -> u64 {
        self.runs.iter().map(RgrpRun::groups).sum()
    }

    /// Returns resource group number `index`, or `None` if there are fewer.
    pub fn group(&self, index: u64) -> Option<Group> {
        let mut at = index;
        for run in &self.runs {
            if at < run.groups() {
                let skip = if index + 1 == self.len() { 0 } else { run.distance() };
                return Some(Group { entry: run.entry(at), skip });
            }
            at -= run.groups();
        }
        None
    }

    /// Fills `into` with the content of the `rindex` file starting at byte `from`.
    pub fn write_index(&self, from: u64, into: &mut [u8]) {
        const ENTRY_BYTES: u64 = size_of::<RindexEntry>() as u64;
        let mut index = from / ENTRY_BYTES;
        let mut skipped = (from % ENTRY_BYTES) as usize;
        let mut rest = into;
        while !rest.is_empty() {
            let Some(group) = self.group(index) else { return };
            let entry = &group.entry.as_bytes()[skipped..];
            let fits = entry.len().min(rest.len());
            let (now, later) = rest.split_at_mut(fits);
            now.copy_from_slice(&entry[..fits]);
            index += 1;
            skipped = 0;
            rest = later;
        }
    }

    /// The address of the first block after the last resource group.
    pub fn end(&self) -> u64 {
        self.len().checked_sub(1).and_then(|last| self.group(last)).map_or(0, |group| group.entry.end())
    }

    /// The total number of allocatable blocks.
    pub fn data_blocks(&self) -> u64 {
        self.runs.iter().map(|run| run.groups() * u64::from(run.data())).sum()
    }
}
