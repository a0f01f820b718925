//! Finds the resource groups. The `rindex` file and the groups' own headers each make up for damage to the other.

use std::collections::BTreeMap;

use gfs2_format::log::LogDescriptor;
use gfs2_format::resource_group::{BLOCKS_PER_BYTE, RgrpHeader, RindexEntry};
use gfs2_format::rgrp_plan::{GROUP_MIB_MAX, RgrpRun, length_for};
use gfs2_format::{BlockKind, Geometry};
use zerocopy::FromBytes;

use crate::block_map::BlockMap;
use crate::draft::Draft;
use crate::error::{Error, Result};
use crate::inode::Inode;
use crate::report::Report;

/// No resource group is shorter, so a smaller gap between two is padding.
const GROUP_BYTES_MIN: u64 = 1 << 20;

/// How many resource groups in a row may be lost, entry and header, before the search ends.
const LOST_GROUPS_MAX: u64 = 2;

/// Reads the entries of the `rindex` file, however damaged.
pub(crate) fn read_index(draft: &Draft<'_>, rindex: &Inode) -> Result<Vec<RindexEntry>> {
    const ENTRY_BYTES: u64 = size_of::<RindexEntry>() as u64;
    let entries_max = draft.device().size_bytes().div_ceil(GROUP_BYTES_MIN);
    let size = rindex.dinode().size.get().min(entries_max * ENTRY_BYTES);
    let mut bytes = match rindex.dinode().is_stuffed() {
        true => rindex.body().to_vec(),
        false => {
            let map = BlockMap::read(draft, rindex, draft.geometry().blocks(size))?;
            // One hole shows that the size is wrong, however large that is.
            let blocks = map.content.iter().rposition(|addr| *addr != 0).map_or(1, |last| last + 2);
            map.content
                .iter()
                .take(blocks)
                .map(|addr| draft.read(*addr))
                .collect::<Result<Vec<_>>>()?
                .concat()
        }
    };
    bytes.truncate(size as usize);
    bytes.resize(bytes.len().next_multiple_of(ENTRY_BYTES as usize), 0);
    Ok(<[RindexEntry]>::ref_from_bytes(&bytes).expect("the length is that of whole entries").to_vec())
}

/// Whether two entries describe the same blocks.
pub(crate) fn is_same(one: &RindexEntry, other: &RindexEntry) -> bool {
    RindexEntry { pad: other.pad, reserved: other.reserved, ..*one } == *other
}

/// The header in a block, if its checksum holds.
pub(crate) fn header_in(block: &[u8]) -> Option<RgrpHeader> {
    BlockKind::of(block).filter(|kind| *kind == BlockKind::ResourceGroup)?;
    RgrpHeader::read_from_prefix(block)
        .ok()
        .map(|(header, _)| header)
        .filter(|it| it.crc == 0 || it.crc == it.checksum())
}

/// The entry that a header at `addr` implies. Headers from before Linux 4.15 imply none.
pub(crate) fn described_by(header: &RgrpHeader, addr: u64, geometry: &Geometry) -> Option<RindexEntry> {
    let length = u32::try_from(header.data0.get().checked_sub(addr)?).ok()?.into();
    let RgrpHeader { data0, data, bitmap_bytes, .. } = *header;
    let entry = RindexEntry {
        addr: addr.into(),
        length,
        pad: 0.into(),
        data0,
        data,
        bitmap_bytes,
        reserved: [0; 64],
    };
    is_valid(&entry, geometry).then_some(entry)
}

fn is_valid(entry: &RindexEntry, geometry: &Geometry) -> bool {
    entry.data != 0 && entry.check(geometry, i64::MAX as u64).is_ok()
}

/// Returns the resource groups in ascending order. They do not overlap, and lie on the device. `total_blocks` is what the
/// `statfs` file says they have, which is all that tells the end of a last group that has lost both entry and header.
pub(crate) fn locate(
    draft: &Draft<'_>,
    report: &Report<'_>,
    index: &[RindexEntry],
    total_blocks: Option<u64>,
) -> Result<Vec<RindexEntry>> {
    let valid = index.iter().filter(|entry| is_valid(entry, draft.geometry()));
    let listed = BTreeMap::from_iter(valid.map(|entry| (entry.addr.get(), *entry)));
    let search =
        Search { draft, report, is_complete: !index.is_empty() && listed.len() == index.len(), listed };
    let starts = search.starts()?;
    let mut groups: Vec<RindexEntry> = Vec::new();
    for (number, (addr, known)) in starts.iter().enumerate() {
        let previous_length = groups.last().map(|previous| addr - previous.addr.get());
        let last_end = draft.blocks().end.min(addr + previous_length.unwrap_or(search.group_blocks_max()));
        let counted_end = || search.counted_end(&groups, *addr, total_blocks).unwrap_or(0);
        let end = starts.get(number + 1).map_or_else(|| last_end.max(counted_end()), |(next, _)| *next);
        groups.extend(known.map_or_else(|| search.fill(*addr, end), |entry| vec![entry]));
    }
    // A header need not point to a group that was added later.
    if let Some(start) = groups.last().map(RindexEntry::end)
        && !search.is_complete
        && let Some(end) = search.counted_end(&groups, start, total_blocks)
    {
        groups.extend(search.fill(start, draft.blocks().end.min(end + search.group_blocks_min())));
    }
    match groups.last().map(RindexEntry::end) {
        None => Err(Error::NoGroups),
        Some(needed) if needed > draft.blocks().end => {
            Err(Error::ShortDevice { needed, has: draft.blocks().end })
        }
        Some(_) => Ok(groups),
    }
}

struct Search<'a> {
    draft: &'a Draft<'a>,
    report: &'a Report<'a>,
    listed: BTreeMap<u64, RindexEntry>,
    /// Whether the index shows no damage. Only a header's pointer to the next group can then add one.
    is_complete: bool,
}

impl Search<'_> {
    fn group_blocks_max(&self) -> u64 {
        u64::from(GROUP_MIB_MAX) << 20 >> self.draft.geometry().block.shift()
    }

    fn group_blocks_min(&self) -> u64 {
        GROUP_BYTES_MIN >> self.draft.geometry().block.shift()
    }

    /// The end of a group at `start` that has the blocks which `groups` lack of the total, if it fits on the device.
    fn counted_end(&self, groups: &[RindexEntry], start: u64, total_blocks: Option<u64>) -> Option<u64> {
        let found: u64 = groups.iter().map(|group| u64::from(group.data.get())).sum();
        let device_end = self.draft.blocks().end;
        let lacking = total_blocks?.checked_sub(found)?;
        let is_credible = (self.group_blocks_min()..device_end).contains(&lacking);
        let end = is_credible.then(|| start + length_for(self.draft.geometry().block, lacking))?;
        (end <= device_end).then_some(end)
    }

    /// The address of each group, and its entry if that is known.
    fn starts(&self) -> Result<Vec<(u64, Option<RindexEntry>)>> {
        let mut starts: Vec<(u64, Option<RindexEntry>)> = Vec::new();
        let mut end = self.draft.blocks().start;
        let mut announced = None;
        while let Some(addr) = self.next(end, announced)? {
            self.report.progress("Finding the resource groups", addr, self.draft.blocks().end)?;
            let follows_known = starts.last().is_none_or(|(_, entry)| entry.is_some());
            if !self.is_complete
                && follows_known
                && announced != Some(addr)
                && addr - end >= self.group_blocks_min()
            {
                starts.push((end, None));
            }
            let header = header_in(&self.draft.read(addr)?);
            let described = header.and_then(|header| described_by(&header, addr, self.draft.geometry()));
            let entry = described.or_else(|| self.listed.get(&addr).copied());
            starts.push((addr, entry));
            end = entry.map_or(addr + 1, |entry| entry.end());
            let skip = header
                .filter(|header| described.is_some() && header.skip != 0)
                .map(|header| header.skip.get());
            announced = skip
                .map(|skip| addr + u64::from(skip))
                .filter(|next| (end..self.draft.blocks().end).contains(next));
        }
        // One group can cover a small device without a new header among the data.
        if starts.is_empty() && self.draft.blocks().end <= self.group_blocks_max() {
            starts.push((end, None));
        }
        Ok(starts)
    }

    /// The first group at or after `from`.
    fn next(&self, from: u64, announced: Option<u64>) -> Result<Option<u64>> {
        let listed = self.listed.range(from..).next().map(|(addr, _)| *addr);
        if announced.is_some() || self.is_complete {
            return Ok(announced.into_iter().chain(listed).min());
        }
        let end = self.draft.blocks().end.min(from + (LOST_GROUPS_MAX + 1) * self.group_blocks_max());
        let mut addr = from;
        while addr < listed.map_or(end, |listed| listed.min(end)) {
            self.report.progress("Finding the resource groups", addr, self.draft.blocks().end)?;
            let block = self.draft.read(addr)?;
            let is_own =
                |it: RgrpHeader| it.data0 == 0 || described_by(&it, addr, self.draft.geometry()).is_some();
            if header_in(&block).is_some_and(is_own) {
                return Ok(Some(addr));
            }
            // A journal has copies of headers, each after its descriptor.
            let descriptor =
                BlockKind::of(&block).and_then(|_| LogDescriptor::read(&block, block.len() as u32).ok());
            addr += descriptor.map_or(1, |(descriptor, _)| descriptor.length.get().into());
        }
        Ok(listed)
    }

    /// Divides a range into as few groups as `mkfs.gfs2` could have.
    fn fill(&self, start: u64, end: u64) -> Vec<RindexEntry> {
        let block = self.draft.geometry().block;
        let blocks = end.saturating_sub(start);
        if blocks <= length_for(block, BLOCKS_PER_BYTE.into()) {
            return Vec::new();
        }
        let count = blocks.div_ceil(self.group_blocks_max());
        let run = RgrpRun::new(block, start, count, (blocks / count) as u32);
        (0..count).map(|number| run.entry(number)).collect()
    }
}
