//! The owner of this node's glocks, and its connection to the kernel's caches.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use threads::{Condvar, Instant, MutexGuard};

use super::table::GlockTable;
use crate::error::Error;
use crate::glock::name::{LockMode, LockName};
use crate::state::MountState;
use crate::transaction::state::Core;

/// The name of the threads that call `CacheInvalidator::invalidate_pages`. They do no disk I/O.
pub const PAGES_THREAD: &str = "gfs2-pages";

/// Callbacks through which the file system invalidates the kernel's caches before it releases a glock.
pub trait CacheInvalidator: Send + Sync {
    /// Invalidates an inode's cached attributes and, for a directory, its cached entries. Another node may
    /// change the inode once this returns.
    fn invalidate_inode(&self, ino: u64, is_directory: bool);

    /// Writes back and invalidates an inode's cached pages. Other threads continue to read and write the file
    /// meanwhile.
    fn invalidate_pages(&self, ino: u64);

    /// Asks the kernel to drop the inode as soon as it is unused, because another node is waiting to delete
    /// it.
    fn evict_inode(&self, ino: u64);
}

/// Drives the glock table: makes the requests to the lock manager, waits for other threads, and invalidates what is
/// cached under a glock. On a single-node mount it does nothing.
///
/// Invariant: the invalidator is set only once.
pub struct GlockManager {
    pub(super) state: Arc<MountState>,
    invalidator: OnceLock<Box<dyn CacheInvalidator>>,
    /// Signalled when the state of a glock changes. Used with the mutex of the in-core state.
    glocks_changed: Condvar,
}

impl GlockManager {
    pub(crate) fn new(state: Arc<MountState>) -> Self {
        Self { state, invalidator: OnceLock::new(), glocks_changed: Condvar::new() }
    }

    /// Must be called at most once, before the first reply to the kernel.
    pub fn set_invalidator(&self, invalidator: impl CacheInvalidator + 'static) {
        assert!(self.invalidator.set(Box::new(invalidator)).is_ok(), "the invalidator is set only once");
    }

    /// Applies a transition to the glock table of a shared mount.
    pub(super) fn with_table<T>(&self, transition: impl FnOnce(&mut GlockTable) -> T) -> Result<T, Error> {
        Ok(transition(glock_table(&mut *self.state.core()?)))
    }

    /// Records that another node needs this glock in `mode`, and wakes the demote worker. Does not wait for the
    /// demotion. Returns true for the iopen glock of an inode that this node still references.
    pub(super) fn request_demote(&self, name: LockName, mode: LockMode) -> bool {
        let is_referenced =
            glock_table(&mut self.state.core_unchecked()).request_demote(name, mode, Instant::now());
        self.notify();
        is_referenced
    }

    /// A kernel node changes the `statfs` file without its glock when it recovers a journal, so beside kernel
    /// nodes the file is not kept cached (`GL_NOCACHE`).
    pub(crate) fn release_statfs_glock(&self) {
        if self.state.has_kernel_peers() {
            let statfs = self.state.core_unchecked().system_inodes.statfs;
            self.request_demote(LockName::inode(statfs), LockMode::Exclusive);
        }
    }

    /// Calls `invalidate` with the kernel's cache invalidator, if one is installed.
    pub(super) fn with_invalidator(&self, invalidate: impl FnOnce(&dyn CacheInvalidator)) {
        if let Some(invalidator) = self.invalidator.get() {
            invalidate(&**invalidator);
        }
    }

    /// Wakes all threads that wait for a glock to change.
    pub(crate) fn notify(&self) {
        self.glocks_changed.notify_all();
    }

    /// Blocks until a glock may have changed, or for `timeout`. The timeout is needed because a withdraw wakes
    /// no waiters.
    pub(super) fn wait<'a, T>(&self, core: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        self.glocks_changed.wait_timeout(core, timeout).0
    }

    /// Blocks while `condition` holds, for at most `timeout`.
    pub(crate) fn wait_while<'a, T>(
        &self,
        core: MutexGuard<'a, T>,
        timeout: Duration,
        condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        self.glocks_changed.wait_timeout_while(core, timeout, condition).0
    }
}

pub(super) fn glock_table(core: &mut Core) -> &mut GlockTable {
    core.glocks.as_mut().expect("the mount is shared")
}
