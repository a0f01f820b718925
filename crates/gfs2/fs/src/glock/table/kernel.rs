//! The transitions that track what the kernel has cached under each glock: replies, lookups and pages.

use threads::Instant;

use super::{EXPIRY_BATCH, GlockTable, IDLE_INODES_MAX, PageCacheState};
use crate::glock::name::{LockKind, LockMode, LockName};

impl GlockTable {
    /// Holds the inode and iopen glocks that the file system operation has just used, because its FUSE reply
    /// may reveal what they protect, and appends their names to `names`. Returns whether the kernel may cache
    /// the reply, which it may if no other node is waiting for these glocks.
    pub(in crate::glock) fn hold_for_reply(&mut self, names: &mut Vec<LockName>) -> bool {
        let mut is_cacheable = true;
        self.used.sort_unstable();
        self.used.dedup();
        // Replies never reveal resource group or quota state.
        for name in self.used.drain(..).filter(|name| matches!(name.kind, LockKind::Inode | LockKind::Iopen))
        {
            let is_requested = self.demote_requests.contains_key(&name);
            let glock = self.glocks.get_mut(&name).expect("the operation held the glock");
            glock.holders += 1;
            glock.is_cached_by_kernel = true;
            is_cacheable &= !glock.is_demote_pending && !is_requested;
            names.push(name);
        }
        names.iter().for_each(|name| self.check_invariants(*name));
        is_cacheable
    }

    /// Returns whether the kernel may have cached attributes or names under the glock, and resets that.
    pub(in crate::glock) fn take_cached_by_kernel(&mut self, name: LockName) -> bool {
        self.glocks.get_mut(&name).is_some_and(|glock| std::mem::take(&mut glock.is_cached_by_kernel))
    }

    /// Counts one kernel lookup of an inode whose iopen glock the caller holds.
    pub fn add_lookup(&mut self, ino: u64) {
        self.glocks.get_mut(&LockName::iopen(ino)).expect("the operation holds the iopen glock").lookups += 1;
        self.check_invariants(LockName::iopen(ino));
    }

    /// Drops `times` kernel lookups. Returns whether waiting threads must be woken.
    pub(in crate::glock) fn remove_lookups(&mut self, ino: u64, times: u64) -> bool {
        let Some(glock) = self.glocks.get_mut(&LockName::iopen(ino)) else { return false };
        glock.lookups = glock.lookups.saturating_sub(times);
        if glock.lookups == 0 {
            self.idle_inodes.push_back(ino);
        }
        self.has_waiters() || self.idle_inodes.len() > IDLE_INODES_MAX + EXPIRY_BATCH
    }

    /// Drops all kernel lookups, and returns the inodes whose iopen glock this node has. Another node may have left
    /// any of them to this one to delete, with a blocking callback that has yet to arrive.
    pub(in crate::glock) fn remove_all_lookups(&mut self) -> Vec<u64> {
        self.glocks.values_mut().for_each(|glock| (glock.lookups, glock.has_unknown_lookups) = (0, false));
        self.glocks.keys().filter(|name| name.kind == LockKind::Iopen).map(|name| name.number).collect()
    }

    /// Returns whether the kernel may reference the inode.
    pub fn has_lookups(&self, ino: u64) -> bool {
        self.glocks
            .get(&LockName::iopen(ino))
            .is_some_and(|glock| glock.lookups > 0 || glock.has_unknown_lookups)
    }

    /// Counts an open file through which the inode's pages may be modified by a mapping.
    pub fn add_mapping(&mut self, ino: u64) {
        *self.mapped.entry(ino).or_default() += 1;
        self.check_invariants(LockName::inode(ino));
    }

    /// Counts another mapping if the inode has one, and returns whether it has.
    pub fn keep_mapped(&mut self, ino: u64) -> bool {
        self.mapped.get_mut(&ino).map(|count| *count += 1).is_some()
    }

    /// Records the closing of an open file through which the inode's pages could be modified by a memory
    /// mapping.
    pub(in crate::glock) fn remove_mapping(&mut self, ino: u64) {
        if let Some(count) = self.mapped.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                self.mapped.remove(&ino);
            }
        }
    }

    /// Returns whether the inode's pages may be modified through a mapping.
    pub fn is_mapped(&self, ino: u64) -> bool {
        self.mapped.contains_key(&ino)
    }

    pub(in crate::glock) fn pause_mappings(&mut self, until: Option<Instant>) {
        self.mappings_paused_until = until;
    }

    pub fn are_mappings_paused(&self, now: Instant) -> bool {
        self.mappings_paused_until.is_some_and(|until| now < until)
    }

    /// Returns whether a read for the page cache must wait. One of a file with cached pages must not, because their
    /// invalidation may be waiting for it.
    pub fn is_page_read_paused(&self, ino: u64, now: Instant) -> bool {
        self.are_mappings_paused(now) && self.is_mapped(ino) && !self.has_cached_pages(LockName::inode(ino))
    }

    /// Queues the glocks of all mapped files with cached pages for release. Returns whether there are any.
    pub(in crate::glock) fn request_demote_of_mapped(&mut self) -> bool {
        let names: Vec<LockName> = self.mapped.keys().map(|ino| LockName::inode(*ino)).collect();
        names
            .into_iter()
            .fold(false, |any, name| self.request_demote_if_paged(name, LockMode::Exclusive) | any)
    }

    /// Returns whether the kernel may have pages under the glock.
    pub fn has_cached_pages(&self, name: LockName) -> bool {
        self.glocks.get(&name).is_some_and(|glock| glock.page_cache != PageCacheState::Empty)
    }

    /// Returns whether reads have already forced a running page invalidation to start over.
    pub fn is_retrying_invalidation(&self, name: LockName) -> bool {
        let glock = self.glocks.get(&name);
        glock.is_some_and(|glock| {
            matches!(glock.page_cache, PageCacheState::Invalidating { is_retry: true, .. })
        })
    }

    /// Records that the kernel is about to cache pages under the glock.
    pub fn note_page_read(&mut self, name: LockName) {
        if let Some(glock) = self.glocks.get_mut(&name) {
            match &mut glock.page_cache {
                PageCacheState::Invalidating { has_new_pages, .. } => *has_new_pages = true,
                state => *state = PageCacheState::Cached,
            }
        }
        self.check_invariants(name);
    }

    /// Ends one round of page invalidation. If no pages were read meanwhile, closes the glock to new holders and
    /// returns true. Returns false if another round is needed, and `None` if the glock is gone.
    pub(in crate::glock) fn finish_page_invalidation(&mut self, name: LockName) -> Option<bool> {
        // The request is gone if the last mapping was closed meanwhile, and the glock demoted to shared.
        let is_requested = self.demote_requests.contains_key(&name);
        let glock = self.glocks.get_mut(&name)?;
        let is_done = !matches!(glock.page_cache, PageCacheState::Invalidating { has_new_pages: true, .. });
        if is_done {
            glock.page_cache = PageCacheState::Empty;
            glock.is_demote_pending = is_requested;
        } else {
            glock.page_cache = PageCacheState::Invalidating { has_new_pages: false, is_retry: true };
        }
        Some(is_done)
    }
}
