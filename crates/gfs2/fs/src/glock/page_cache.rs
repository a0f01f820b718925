//! Keeps the kernel's page cache coherent across nodes.
//!
//! The kernel may cache an inode's pages only while this node holds the inode's glock, and holds it
//! exclusively if the pages can be modified through a mapping. Invalidating pages is slow: dirty pages come
//! back as write requests, and reads in progress must finish. So pages are invalidated before the glock is
//! closed to new holders.

use std::ops::Range;
use std::time::Duration;

use threads::{Instant, MutexGuard};

use super::holder::GlockHolders;
use super::name::{LockMode, LockName};
use super::table::GlockTable;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::inode::io_lock::{IoGuard, WHOLE_FILE};
use crate::operations::data::ReadExtent;
use crate::transaction::state::Core;

/// How long a read waits to let a repeated invalidation finish. It must be bounded, because the invalidation
/// may be waiting for that read.
const READER_BACKOFF: Duration = Duration::from_millis(2);

/// How long mappings pause for a freeze. All nodes should be frozen by then, and reads must not wait for the thaw.
const MAPPING_PAUSE: Duration = Duration::from_secs(10);

const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl FileSystem {
    /// Reads file data at `offset` for the kernel's page cache, and records that it must be invalidated
    /// before the glock is released.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read_for_page_cache(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<ReadExtent, Error> {
        let name = LockName::inode(ino);
        let is_retrying = |core: &mut Core| {
            core.glocks.as_ref().is_some_and(|glocks| glocks.is_retrying_invalidation(name))
        };
        drop(self.cluster.wait_while(self.core()?, READER_BACKOFF, is_retrying));
        let mode = |glocks: &GlockTable| {
            let mode = if glocks.is_mapped(ino) { LockMode::Exclusive } else { LockMode::Shared };
            (!glocks.is_page_read_paused(ino, Instant::now())).then_some(mode)
        };
        let blocks = self.blocks_of(offset, into.len());
        let _guard = self.lock_for_pages(ino, &blocks, mode, |glocks| glocks.note_page_read(name))?;
        self.read_locked(ino, offset, into, &mut |_, _, _| false)
    }

    /// Locks an inode in the mode that `mode` returns, and applies `transition` while that answer still holds. Waits
    /// while it returns `None`.
    fn lock_for_pages(
        &self,
        ino: u64,
        blocks: &Range<u64>,
        mode: impl Fn(&GlockTable) -> Option<LockMode>,
        transition: impl FnMut(&mut GlockTable),
    ) -> Result<(IoGuard<'_>, GlockHolders<'_>), Error> {
        let wanted = |core: &Core| core.glocks.as_ref().map_or(Some(LockMode::Shared), &mode);
        loop {
            let mut core = self.core()?;
            let Some(held) = wanted(&core) else {
                drop(core);
                threads::sleep(PAUSE_POLL_INTERVAL);
                continue;
            };
            // A mapped file must stay so meanwhile. Otherwise it could keep pages under a shared glock, and a read
            // that still asks for an exclusive one would wait for its own invalidation.
            let is_mapped = core.glocks.as_mut().is_some_and(|glocks| glocks.keep_mapped(ino));
            drop(core);
            let locked = self.lock_inode(ino, blocks.clone(), held);
            if is_mapped {
                self.remove_mapping(ino);
            }
            let guard = locked?;
            let mut core = self.core()?;
            if wanted(&core).is_some_and(|needed| needed <= held) {
                core.glocks.iter_mut().for_each(transition);
                return Ok(guard);
            }
        }
    }

    /// Writes back the pages of mapped files before a freeze, and keeps new ones from being cached for a while. A
    /// frozen node cannot release the glock of a file with dirty pages, and a kernel node that waits for that glock
    /// in write(2) cannot freeze.
    pub(crate) fn pause_mappings<'a>(&self, mut core: MutexGuard<'a, Core>) -> MutexGuard<'a, Core> {
        core.glocks.iter_mut().for_each(|glocks| glocks.pause_mappings(Some(Instant::now() + MAPPING_PAUSE)));
        let has_pages = |glocks: &mut GlockTable| {
            glocks.are_mappings_paused(Instant::now()) && glocks.request_demote_of_mapped()
        };
        while core.glocks.as_mut().is_some_and(has_pages) {
            self.cluster.notify();
            core = self.cluster.wait(core, PAUSE_POLL_INTERVAL);
        }
        core
    }

    /// Ends `pause_mappings` early, on a thaw.
    pub(crate) fn resume_mappings(&self, core: &mut Core) {
        core.glocks.iter_mut().for_each(|glocks| glocks.pause_mappings(None));
    }

    /// Returns whether the kernel may have cached pages of the inode. Always false unless the mount is
    /// shared.
    pub fn has_cached_pages(&self, ino: u64) -> bool {
        let name = LockName::inode(ino);
        let mut core = self.core_unchecked();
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
            let mode = |glocks: &GlockTable| {
                let is_paused = glocks.are_mappings_paused(Instant::now())
                    && glocks.has_cached_pages(LockName::inode(ino));
                (!is_paused).then_some(LockMode::Exclusive)
            };
            self.lock_for_pages(ino, &WHOLE_FILE, mode, |glocks| glocks.add_mapping(ino))?;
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
