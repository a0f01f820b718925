//! The connections of a shared mount: to the lock manager, and to the kernel's caches.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use threads::{Condvar, MutexGuard};

use crate::file_system::FileSystem;
use crate::lock_dlm::LockDlm;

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

/// The state of a cluster mount that lives outside the mutex of the in-core state. The default value is that
/// of a single-node mount.
///
/// Invariant: the invalidator is set only once.
#[derive(Default)]
pub(crate) struct Cluster {
    dlm: Option<Arc<LockDlm>>,
    file_system: Weak<FileSystem>,
    is_spectator: bool,
    invalidator: OnceLock<Box<dyn CacheInvalidator>>,
    /// Signalled when the state of a glock changes. Used with the mutex of the in-core state.
    glocks_changed: Condvar,
}

impl Cluster {
    pub fn new(dlm: Arc<LockDlm>, file_system: Weak<FileSystem>, is_spectator: bool) -> Self {
        Self { dlm: Some(dlm), file_system, is_spectator, ..Self::default() }
    }

    /// The mount, for passing to another thread, or `None` on a single-node mount.
    pub fn file_system(&self) -> Option<Arc<FileSystem>> {
        self.file_system.upgrade()
    }

    /// Whether nodes with the kernel's GFS2 may share the file system.
    pub fn has_kernel_peers(&self) -> bool {
        self.dlm().is_some_and(LockDlm::has_kernel_peers)
    }

    /// Whether this node must not write, not even to replay a journal.
    pub fn is_spectator(&self) -> bool {
        self.is_spectator
    }

    /// The lockspace, or `None` on a single-node mount.
    pub fn dlm(&self) -> Option<&LockDlm> {
        self.dlm.as_deref()
    }

    pub(super) fn set_invalidator(&self, invalidator: Box<dyn CacheInvalidator>) {
        assert!(self.invalidator.set(invalidator).is_ok(), "the invalidator is set only once");
    }

    /// Calls `invalidate` with the kernel's cache invalidator, if one is installed.
    pub(super) fn with_invalidator(&self, invalidate: impl FnOnce(&dyn CacheInvalidator)) {
        if let Some(invalidator) = self.invalidator.get() {
            invalidate(&**invalidator);
        }
    }

    /// Wakes all threads that wait for a glock to change.
    pub fn notify(&self) {
        self.glocks_changed.notify_all();
    }

    /// Blocks until a glock may have changed, or for `timeout`. The timeout is needed because a withdraw wakes
    /// no waiters.
    pub(super) fn wait<'a, T>(&self, core: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        self.glocks_changed.wait_timeout(core, timeout).0
    }

    /// Blocks while `condition` holds, for at most `timeout`.
    pub(super) fn wait_while<'a, T>(
        &self,
        core: MutexGuard<'a, T>,
        timeout: Duration,
        condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        self.glocks_changed.wait_timeout_while(core, timeout, condition).0
    }
}
