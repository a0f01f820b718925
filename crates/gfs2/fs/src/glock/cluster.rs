//! The connections of a shared mount: to the lock manager, and to the kernel's caches.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rustix::io::Errno;

use super::name::{LockMode, LockName};

/// The file system's interface to the cluster lock manager, like the kernel's `lm_lockops`.
pub trait LockModule: Send + Sync {
    /// The journal ID assigned to this node, which is unique among the mounted nodes.
    fn journal_id(&self) -> u32;

    /// Acquires or converts the lock `name` to `mode`, or releases it if `mode` is `None`. The previous mode
    /// is given up first only if the new one cannot be granted immediately.
    ///
    /// Returns false, with the previous mode unchanged, if a node failed in the meantime, or if `waits` is
    /// false and another node holds a conflicting mode.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster, which invalidates all its locks.
    fn set_mode(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno>;

    /// Returns whether the journals of all failed nodes are recovered. Until then, only the recovery thread
    /// is granted locks.
    fn is_recovered(&self) -> bool;

    /// Blocks until the journals of all failed nodes have been recovered.
    fn wait_for_recovery(&self);

    /// Requests a lock that this node does not hold in exclusive mode, without waiting.
    /// [`crate::FileSystem::lock_granted`] is called once the other nodes have released it, which may take
    /// arbitrarily long.
    ///
    /// # Errors
    /// ESHUTDOWN if this node was evicted from the cluster.
    fn lock_async(&self, name: LockName) -> Result<(), Errno>;
}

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
/// Invariant: the lock module is fixed before the mount serves requests, and the invalidator is set only once.
#[derive(Default)]
pub(crate) struct Cluster {
    lock_module: Option<Arc<dyn LockModule>>,
    invalidator: OnceLock<Box<dyn CacheInvalidator>>,
    /// Signalled when the state of a glock changes. Used with the mutex of the in-core state.
    glocks_changed: Condvar,
    recovery: Mutex<()>,
}

impl Cluster {
    pub fn new(lock_module: Arc<dyn LockModule>) -> Self {
        Self { lock_module: Some(lock_module), ..Self::default() }
    }

    /// The cluster lock manager, or `None` on a single-node mount.
    pub fn lock_module(&self) -> Option<&dyn LockModule> {
        self.lock_module.as_deref()
    }

    /// Serializes journal recovery. Cluster locks cannot do that, because they belong to the node and not to a
    /// thread.
    pub fn lock_recovery(&self) -> MutexGuard<'_, ()> {
        self.recovery.lock().unwrap_or_else(PoisonError::into_inner)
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
    pub(super) fn notify(&self) {
        self.glocks_changed.notify_all();
    }

    /// Blocks until a glock may have changed, or for `timeout`. The timeout is needed because a withdraw wakes
    /// no waiters.
    pub(super) fn wait<'a, T>(&self, core: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        self.glocks_changed.wait_timeout(core, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Blocks while `condition` holds, for at most `timeout`.
    pub(super) fn wait_while<'a, T>(
        &self,
        core: MutexGuard<'a, T>,
        timeout: Duration,
        condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        self.glocks_changed
            .wait_timeout_while(core, timeout, condition)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}
