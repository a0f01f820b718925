//! Keeps the kernel's page cache coherent across nodes.
//!
//! The kernel may cache an inode's pages only while this node holds the inode's glock, and holds it
//! exclusively if the pages can be modified through a mapping. Invalidating pages is slow: dirty pages come
//! back as write requests, and reads in progress must finish. So pages are invalidated before the glock is
//! closed to new holders.

use std::time::Duration;

use threads::{Instant, MutexGuard};

use super::name::{LockMode, LockName};
use super::table::GlockTable;
use crate::glock::manager::GlockManager;
use crate::transaction::state::Core;

/// How long mappings pause for a freeze. All nodes should be frozen by then, and reads must not wait for the thaw.
const MAPPING_PAUSE: Duration = Duration::from_secs(10);

pub(crate) const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl GlockManager {
    /// Writes back the pages of mapped files before a freeze, and keeps new ones from being cached for a while. A
    /// frozen node cannot release the glock of a file with dirty pages, and a kernel node that waits for that glock
    /// in write(2) cannot freeze.
    pub(crate) fn pause_mappings<'a>(&self, mut core: MutexGuard<'a, Core>) -> MutexGuard<'a, Core> {
        core.glocks.iter_mut().for_each(|glocks| glocks.pause_mappings(Some(Instant::now() + MAPPING_PAUSE)));
        let has_pages = |glocks: &mut GlockTable| {
            glocks.are_mappings_paused(Instant::now()) && glocks.request_demote_of_mapped()
        };
        while core.glocks.as_mut().is_some_and(has_pages) {
            self.notify();
            core = self.wait(core, PAUSE_POLL_INTERVAL);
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
        let mut core = self.state.core_unchecked();
        let Some(glocks) = core.glocks.as_mut() else { return false };
        if glocks.take_inherited_pages(name) && glocks.request_demote_if_paged(name, LockMode::Exclusive) {
            // One demotion spares all later writes the invalidation of pages that may not exist.
            self.notify();
        }
        glocks.has_cached_pages(name)
    }

    /// Undoes one call of `FileRequest::add_mapping`, when that file is closed.
    pub fn remove_mapping(&self, ino: u64) {
        if let Some(glocks) = self.state.core_unchecked().glocks.as_mut() {
            glocks.remove_mapping(ino);
        }
    }

    /// Invalidates an inode's pages until none are left, then closes its glock to new holders so that it can
    /// be demoted.
    pub(super) fn invalidate_page_cache(&self, name: LockName) {
        loop {
            self.with_invalidator(|kernel| kernel.invalidate_pages(name.number));
            let round: Option<bool> = self
                .state
                .core_unchecked()
                .glocks
                .as_mut()
                .and_then(|glocks| glocks.finish_page_invalidation(name));
            let Some(is_done) = round else { return };
            self.notify();
            if is_done {
                return;
            }
        }
    }
}
