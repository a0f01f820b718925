//! The operations that let the kernel cache a file's pages. `glock::page_cache` states what they must ensure.

use std::ops::Range;
use std::time::Duration;

use threads::Instant;

use super::FileRequest;
use super::data::ReadExtent;
use crate::error::Error;
use crate::glock::holder::GlockHolders;
use crate::glock::name::{LockMode, LockName};
use crate::glock::page_cache::PAUSE_POLL_INTERVAL;
use crate::glock::table::GlockTable;
use crate::inode::io_lock::{IoGuard, WHOLE_FILE};
use crate::transaction::state::Core;

/// How long a read waits to let a repeated invalidation finish. It must be bounded, because the invalidation
/// may be waiting for that read.
const READER_BACKOFF: Duration = Duration::from_millis(2);

impl FileRequest<'_> {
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
        drop(self.glocks.wait_while(self.state.core()?, READER_BACKOFF, is_retrying));
        let mode = |glocks: &GlockTable| {
            let mode = if glocks.is_mapped(ino) { LockMode::Exclusive } else { LockMode::Shared };
            (!glocks.is_page_read_paused(ino, Instant::now())).then_some(mode)
        };
        let blocks = self.blocks_of(offset, into.len());
        let _guard = self.lock_for_pages(ino, &blocks, mode, |glocks| glocks.note_page_read(name))?;
        self.read_locked(ino, offset, into)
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
            let mut core = self.state.core()?;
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
                self.glocks.remove_mapping(ino);
            }
            let guard = locked?;
            let mut core = self.state.core()?;
            if wanted(&core).is_some_and(|needed| needed <= held) {
                core.glocks.iter_mut().for_each(transition);
                return Ok(guard);
            }
        }
    }

    /// Registers an open file through which the inode's pages may be modified by a mapping. Pair each call
    /// with `GlockManager::remove_mapping`.
    pub fn add_mapping(&self, ino: u64) -> Result<(), Error> {
        if self.state.is_shared() {
            let mode = |glocks: &GlockTable| {
                let is_paused = glocks.are_mappings_paused(Instant::now())
                    && glocks.has_cached_pages(LockName::inode(ino));
                (!is_paused).then_some(LockMode::Exclusive)
            };
            self.lock_for_pages(ino, &WHOLE_FILE, mode, |glocks| glocks.add_mapping(ino))?;
        }
        Ok(())
    }
}
