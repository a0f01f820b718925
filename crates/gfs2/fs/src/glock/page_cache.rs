//! Keeps the kernel's page cache coherent across nodes.
//!
//! The kernel may cache an inode's pages only while this node holds the inode's glock, and holds it
//! exclusively if the pages can be modified through a mapping. Invalidating pages is slow: dirty pages come
//! back as write requests, and reads in progress must finish. So pages are invalidated before the glock is
//! closed to new holders.

use std::time::Duration;

use threads::MutexGuard;

use super::name::{LockMode, LockName};
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::state::Core;

/// How long a read waits to let a repeated invalidation finish. It must be bounded, because the invalidation
/// may be waiting for that read.
const READER_BACKOFF: Duration = Duration::from_millis(2);

impl FileSystem {
    /// Reads file data at `offset` for the kernel's page cache, and records that it must be invalidated
    /// before the glock is released. Returns the number of bytes read.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read_for_page_cache(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let name: LockName = LockName::inode(ino);
        let is_retrying = |core: &mut Core| {
            core.glocks.as_ref().is_some_and(|glocks| glocks.is_retrying_invalidation(name))
        };
        let core: MutexGuard<'_, Core> = self.cluster.wait_while(self.core()?, READER_BACKOFF, is_retrying);
        let is_mapped: bool = core.glocks.as_ref().is_some_and(|glocks| glocks.is_mapped(ino));
        drop(core);
        let _guard = self.lock_inode(ino, if is_mapped { LockMode::Exclusive } else { LockMode::Shared })?;
        if let Some(glocks) = self.core()?.glocks.as_mut() {
            glocks.note_page_read(name);
        }
        self.read_locked(ino, offset, into)
    }

    /// Returns whether the kernel may have cached pages of the inode. Always false unless the mount is
    /// shared.
    pub fn has_cached_pages(&self, ino: u64) -> bool {
        let name: LockName = LockName::inode(ino);
        let mut core: MutexGuard<'_, Core> = self.core_unchecked();
        let Some(glocks) = core.glocks.as_mut() else { return false };
        if glocks.take_inherited_pages(name) && glocks.request_demote_if_paged(name, LockMode::Exclusive) {
            // One demotion spares all later writes the invalidation of pages that may not exist.
            self.cluster.notify();
        }
        glocks.has_cached_pages(name)
    }

    /// Registers an open file through which the inode's pages may be modified by a mapping. Pair each call
    /// with `remove_mapping`.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn add_mapping(&self, ino: u64) -> Result<(), Error> {
        if self.is_shared() {
            let _guard = self.lock_inode(ino, LockMode::Exclusive)?;
            if let Some(glocks) = self.core()?.glocks.as_mut() {
                glocks.add_mapping(ino);
            }
        }
        Ok(())
    }

    /// Undoes one call of `add_mapping`, when that file is closed.
    pub fn remove_mapping(&self, ino: u64) {
        if let Some(glocks) = self.core_unchecked().glocks.as_mut() {
            glocks.remove_mapping(ino);
        }
    }

    /// Invalidates an inode's pages until none are left, then closes its glock to new holders so that it can
    /// be demoted.
    pub(super) fn invalidate_page_cache(&self, name: LockName) {
        loop {
            self.cluster.with_invalidator(|kernel| kernel.invalidate_pages(name.number));
            let round: Option<bool> = self
                .core_unchecked()
                .glocks
                .as_mut()
                .and_then(|glocks| glocks.finish_page_invalidation(name));
            let Some(is_done) = round else { return };
            self.cluster.notify();
            if is_done {
                return;
            }
        }
    }
}
