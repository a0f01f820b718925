//! The in-memory index of all resource groups.

use std::ops::Range;

use gfs2_format::Geometry;
use gfs2_format::resource_group::RindexEntry;

use super::dinode_window::CreateCounts;
use super::reservation::Reservations;

/// The in-memory resource group index, sorted by address, with allocation hints.
///
/// Invariant: everything here can be rebuilt from the `rindex` file and the bitmaps, so an aborted attempt
/// does not roll it back.
#[derive(Debug, Default)]
pub(crate) struct ResourceGroups {
    all: Vec<ResourceGroup>,
    /// The in-memory resource group index matches the current contents of the `rindex` file.
    is_loaded: bool,
    pub reservations: Reservations,
    pub creates: CreateCounts,
    /// The resource group in which the last subdirectory of the root or of a `chattr +T` directory was
    /// placed.
    next_spread: usize,
    /// On a shared mount, this node's journal ID and the number of journals. They select the resource groups
    /// that it prefers.
    node_share: Option<(usize, usize)>,
}

#[derive(Debug)]
struct ResourceGroup {
    index: RindexEntry,
    /// An upper bound on the length of the longest free run, or `u32::MAX` if unknown.
    longest_free_run: u32,
    /// The bitmap has been scanned for unlinked inodes.
    is_scanned: bool,
}

impl ResourceGroups {
    /// Replaces the in-memory list of resource groups with the entries of the `rindex` file, and resets all
    /// allocation hints.
    pub(super) fn load(&mut self, mut index: Vec<RindexEntry>) {
        index.sort_unstable_by_key(|entry| entry.addr.get());
        let group = |index| ResourceGroup { index, longest_free_run: u32::MAX, is_scanned: false };
        self.all = index.into_iter().map(group).collect();
        self.is_loaded = true;
    }

    /// Makes the allocator prefer every `journals`th resource group, starting at `jid`, so that nodes rarely
    /// contend.
    pub fn set_node_share(&mut self, jid: u32, journals: usize) {
        self.node_share = Some((jid as usize, journals));
    }

    /// Returns whether nodes prefer different resource groups, as they do on a shared mount.
    pub(super) fn has_node_share(&self) -> bool {
        self.node_share.is_some()
    }

    /// Returns whether this node prefers the resource group with this number.
    pub(super) fn is_preferred(&self, number: usize) -> bool {
        self.node_share.is_some_and(|(jid, journals)| number % journals == jid)
    }

    /// Returns whether the in-memory list of resource groups matches the current contents of the `rindex`
    /// file.
    pub(super) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// An upper bound on the length of a free run in the resource group with this number.
    pub(super) fn longest_free_run(&self, number: usize) -> u32 {
        self.all[number].longest_free_run
    }

    /// Records the longest free run that a complete search of the resource group found.
    pub(super) fn note_searched(&mut self, number: usize, longest: u32) {
        self.all[number].longest_free_run = longest;
    }

    /// Records that blocks of the resource group were freed, so that its free runs may be longer now.
    pub(super) fn note_freed(&mut self, number: usize) {
        self.all[number].longest_free_run = u32::MAX;
    }

    /// Marks the in-memory resource group index as stale, so that the next attempt at an operation rereads
    /// the `rindex` file.
    pub fn invalidate(&mut self) {
        self.is_loaded = false;
    }

    /// The total number of allocatable blocks, or 0 before the index is loaded.
    pub fn blocks(&self) -> i64 {
        self.all.iter().map(|group| i64::from(group.index.data.get())).sum()
    }

    /// The address of the first block after the last resource group.
    pub fn end(&self) -> u64 {
        self.all.last().map_or(0, |group| group.index.end())
    }

    /// The number of data blocks in the largest group.
    pub fn largest(&self) -> u64 {
        (0..self.len()).map(|number| u64::from(self.index(number).data.get())).max().unwrap_or(0)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn index(&self, number: usize) -> &RindexEntry {
        &self.all[number].index
    }

    /// The entry of the resource group whose header is at `addr`.
    pub fn at(&self, addr: u64) -> Option<RindexEntry> {
        let number = self.all.binary_search_by_key(&addr, |group| group.index.addr.get()).ok()?;
        Some(self.all[number].index)
    }

    /// The number of the resource group that has `block` among its allocatable blocks.
    pub fn containing(&self, block: u64) -> Option<usize> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= block);
        after.checked_sub(1).filter(|number| self.all[*number].index.contains(block))
    }

    /// For the bitmap block at `addr`, returns the first block that it covers and the byte range of its
    /// bitmap.
    pub fn bitmap(&self, addr: u64, geometry: &Geometry) -> Option<(u64, Range<usize>)> {
        let after = self.all.partition_point(|group| group.index.addr.get() <= addr);
        let index = self.all[after.checked_sub(1)?].index;
        let part = u32::try_from(addr - index.addr.get()).ok().filter(|part| *part < index.length.get())?;
        Some(index.bitmap_part(part, geometry))
    }

    /// The header address of the resource group that contains the bitmap block at address `bitmap`.
    pub fn group_of_bitmap(&self, bitmap: u64) -> u64 {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        after.checked_sub(1).map_or(bitmap, |number| self.all[number].index.addr.get())
    }

    /// Forgets the longest free run of the resource group at address `bitmap`, because more blocks may have
    /// become free.
    pub fn reset_free_run_hint(&mut self, bitmap: u64) {
        let after = self.all.partition_point(|group| group.index.addr.get() <= bitmap);
        if let Some(group) = after.checked_sub(1).and_then(|number| self.all.get_mut(number)) {
            group.longest_free_run = u32::MAX;
        }
    }

    /// Returns an allocation goal in the next resource group, round-robin, to spread top-level directories
    /// over the disk.
    pub fn next_spread_goal(&mut self) -> u64 {
        self.next_spread = (self.next_spread + 1) % self.all.len().max(1);
        self.all.get(self.next_spread).map_or(0, |group| group.index.data0.get())
    }

    /// Marks all resource groups as not scanned, because a failed node may have left unlinked inodes.
    pub fn restart_unlinked_scan(&mut self) {
        self.all.iter_mut().for_each(|group| group.is_scanned = false);
    }

    /// Returns the next resource group to scan for unlinked inodes, and marks it as scanned.
    pub fn next_unscanned(&mut self) -> Option<usize> {
        let number = self.all.iter().position(|group| !group.is_scanned)?;
        self.all[number].is_scanned = true;
        Some(number)
    }
}
