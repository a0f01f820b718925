//! Keeps the kernel's page cache coherent across nodes.
//!
//! The kernel may cache an inode's pages only while this node holds the inode's glock, and holds it
//! exclusively if the pages can be modified through a mapping. Invalidating pages is slow: dirty pages come
//! back as write requests, and reads in progress must finish. So pages are invalidated before the glock is
//! closed to new holders.

use std::sync::PoisonError;
use std::time::Duration;

use super::{Glock, GlockTable, LockMode, LockName};
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::io_lock::IoMode;
use crate::transaction::Core;

/// The state of an inode's pages in the kernel's page cache.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum PageCacheState {
    /// The kernel has no pages of the inode.
    #[default]
    Empty,
    /// The kernel may have pages of the inode.
    Cached,
    /// An invalidation is in progress.
    Invalidating {
        /// Pages were read after the invalidation began, so it must be repeated.
        has_new_pages: bool,
        /// The invalidation has been repeated at least once.
        is_retry: bool,
    },
}

/// How long a read waits to let a repeated invalidation finish. It must be bounded, because the invalidation
/// may be waiting for that read.
const READER_BACKOFF: Duration = Duration::from_millis(2);

impl Glock {
    /// Returns whether cached pages must be invalidated before the glock is demoted to `target`.
    pub(super) fn must_invalidate_pages(&self, target: Option<LockMode>, is_mapped: bool) -> bool {
        self.page_cache != PageCacheState::Empty && (target.is_none() || is_mapped)
    }
}

impl GlockTable {
    pub(super) fn is_mapped(&self, name: LockName) -> bool {
        self.mapped.contains_key(&name.number)
    }
}

impl FileSystem {
    /// Reads file data at `offset` for the kernel's page cache, and records that it must be invalidated
    /// before the glock is released. Returns the number of bytes read.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read_for_page_cache(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let name = LockName::inode(ino);
        let is_being_invalidated = |core: &mut Core| {
            let glock = core.glocks.as_ref().and_then(|glocks| glocks.glocks.get(&name));
            glock.is_some_and(|glock| {
                matches!(glock.page_cache, PageCacheState::Invalidating { is_retry: true, .. })
            })
        };
        let waited =
            self.glocks_changed.wait_timeout_while(self.core()?, READER_BACKOFF, is_being_invalidated);
        let core = waited.unwrap_or_else(PoisonError::into_inner).0;
        let is_mapped = core.glocks.as_ref().is_some_and(|glocks| glocks.is_mapped(name));
        drop(core);
        let _guard = self.lock_inode(ino, if is_mapped { IoMode::Exclusive } else { IoMode::Shared })?;
        if let Some(glock) = self.core()?.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&name)) {
            match &mut glock.page_cache {
                PageCacheState::Invalidating { has_new_pages, .. } => *has_new_pages = true,
                state => *state = PageCacheState::Cached,
            }
        }
        self.read_locked(ino, offset, into)
    }

    /// Returns whether the kernel may have cached pages of the inode. Always false unless the mount is
    /// shared.
    pub fn has_cached_pages(&self, ino: u64) -> bool {
        let core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let glock = core.glocks.as_ref().and_then(|glocks| glocks.glocks.get(&LockName::inode(ino)));
        glock.is_some_and(|glock| glock.page_cache != PageCacheState::Empty)
    }

    /// Registers an open file through which the inode's pages may be modified by a mapping. Pair each call
    /// with `remove_mapping`.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn add_mapping(&self, ino: u64) -> Result<(), Error> {
        if self.lock_module.is_some() {
            let _guard = self.lock_inode(ino, IoMode::Exclusive)?;
            let mut core = self.core()?;
            let glocks = core.glocks.as_mut();
            glocks.into_iter().for_each(|glocks| *glocks.mapped.entry(ino).or_default() += 1);
        }
        Ok(())
    }

    /// Undoes one call of `add_mapping`, when that file is closed.
    pub fn remove_mapping(&self, ino: u64) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(glocks) = core.glocks.as_mut() else { return };
        if let Some(count) = glocks.mapped.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                glocks.mapped.remove(&ino);
            }
        }
    }

    /// Invalidates an inode's pages until none are left, then closes its glock to new holders so that it can
    /// be demoted.
    pub(super) fn invalidate_page_cache(&self, name: LockName) {
        loop {
            self.invalidator
                .get()
                .into_iter()
                .for_each(|invalidator| invalidator.invalidate_pages(name.number));
            let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(glock) = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&name)) else {
                return;
            };
            let is_done =
                !matches!(glock.page_cache, PageCacheState::Invalidating { has_new_pages: true, .. });
            if is_done {
                (glock.page_cache, glock.is_demote_pending) = (PageCacheState::Empty, true);
            } else {
                glock.page_cache = PageCacheState::Invalidating { has_new_pages: false, is_retry: true };
            }
            drop(core);
            self.glocks_changed.notify_all();
            if is_done {
                return;
            }
        }
    }
}
