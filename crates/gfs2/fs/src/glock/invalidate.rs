//! Keeps the kernel's attribute and dentry caches coherent across nodes.

use std::cell::RefCell;

use gfs2_format::quota::QuotaId;
use threads::thread_local;

use super::cluster::CacheInvalidator;
use super::name::{LockKind, LockName};
use super::table::GlockTable;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::transaction::state::Core;

thread_local! {
    /// The glocks held for this thread's reply, or `None` outside the scope of a `ReplyGuard`.
    static REPLY_GLOCKS: RefCell<Option<ReplyGlocks>> = const { RefCell::new(None) };
}

/// The glocks that protect the result of a thread's last operation until its reply is sent.
#[derive(Default)]
struct ReplyGlocks {
    names: Vec<LockName>,
    /// No other node is waiting for any glock that the operation used, so the kernel may cache the FUSE
    /// reply.
    is_cacheable: bool,
    /// The quotas to sync after the reply. A sync may wait for other glocks, which would release `names`.
    quotas_to_sync: Vec<QuotaId>,
}

/// Holds the glocks of this thread's last operation until dropped, so that no other node changes the result
/// before the FUSE reply is sent.
pub struct ReplyGuard<'a>(&'a FileSystem);

impl Drop for ReplyGuard<'_> {
    fn drop(&mut self) {
        if self.0.is_shared() {
            self.0.release_reply_glocks();
            let quotas_to_sync = REPLY_GLOCKS.take().unwrap_or_default().quotas_to_sync;
            if !std::thread::panicking() {
                // The periodic sync repeats one that fails.
                let _ = self.0.sync_quotas_of(&quotas_to_sync);
            }
        }
    }
}

impl FileSystem {
    /// Installs the cache invalidation callbacks. Must be called at most once, before the first reply to the
    /// kernel.
    pub fn set_invalidator(&self, invalidator: impl CacheInvalidator + 'static) {
        self.cluster.set_invalidator(Box::new(invalidator));
    }

    /// Starts holding the glocks of this thread's operations for a reply. Drop the guard only after the
    /// kernel has received the reply.
    pub fn begin_reply(&self) -> ReplyGuard<'_> {
        if self.is_shared() {
            REPLY_GLOCKS.set(Some(ReplyGlocks::default()));
        }
        ReplyGuard(self)
    }

    /// Returns whether the kernel may cache the result of this thread's last operation until it is
    /// invalidated.
    pub fn is_reply_cacheable(&self) -> bool {
        REPLY_GLOCKS.with_borrow(|reply| reply.as_ref().is_none_or(|reply_glocks| reply_glocks.is_cacheable))
    }

    /// Keeps the glocks that this thread's operation has just used until its FUSE reply is sent, and releases
    /// those kept for the previous operation. Does nothing unless the thread has a `ReplyGuard`.
    pub(crate) fn hold_reply_glocks(&self, core: &mut Core) {
        let Some(glocks) = core.glocks.as_mut() else { return };
        let has_waiters = REPLY_GLOCKS.with_borrow_mut(|reply| {
            let Some(reply) = reply else { return false };
            let has_waiters =
                reply.names.drain(..).fold(false, |any, name| glocks.release_holders(name, 1) | any);
            reply.is_cacheable = glocks.hold_for_reply(&mut reply.names);
            has_waiters
        });
        if has_waiters {
            self.cluster.notify();
        }
    }

    /// Syncs the usage of `ids` to the `quota` file: after this thread's reply if one is due, or else at once.
    pub(crate) fn sync_quotas_after_reply(&self, mut ids: Vec<QuotaId>) -> Result<(), Error> {
        REPLY_GLOCKS.with_borrow_mut(|reply| {
            reply.iter_mut().for_each(|reply| reply.quotas_to_sync.append(&mut ids))
        });
        self.sync_quotas_of(&ids)
    }

    /// Releases the glocks held for this thread's reply. Must precede any wait for other glocks, to preserve
    /// the lock order.
    pub(crate) fn release_reply_glocks(&self) {
        let names = REPLY_GLOCKS.with_borrow_mut(|reply| {
            let Some(reply) = reply else { return Vec::new() };
            reply.is_cacheable = false;
            std::mem::take(&mut reply.names)
        });
        if names.is_empty() {
            return;
        }
        let mut core = self.core_unchecked();
        let glocks = core.glocks.as_mut();
        let has_waiters = glocks.is_some_and(|glocks| {
            names.into_iter().fold(false, |any, name| glocks.release_holders(name, 1) | any)
        });
        drop(core);
        if has_waiters {
            self.cluster.notify();
        }
    }

    /// Counts a kernel lookup of an inode that this thread's last operation returned. No node deletes the
    /// inode until `forget` has balanced all lookups.
    pub fn inc_lookup_count(&self, ino: u64) {
        if !self.is_shared() {
            return;
        }
        if let Some(glocks) = self.core_unchecked().glocks.as_mut() {
            glocks.add_lookup(ino);
        }
    }

    pub(crate) fn dec_lookup_count(&self, ino: u64, times: u64) {
        if self.is_shared()
            && self.core_unchecked().glocks.as_mut().is_some_and(|glocks| glocks.remove_lookups(ino, times))
        {
            self.cluster.notify();
        }
    }

    /// Drops all lookups on unmount, when the kernel sends no FORGET. Returns the inodes that other nodes may
    /// have left this one to delete.
    pub(crate) fn clear_lookup_counts(&self) -> Vec<u64> {
        let left: Option<Vec<u64>> =
            self.core_unchecked().glocks.as_mut().map(GlockTable::remove_all_lookups);
        self.cluster.notify();
        left.unwrap_or_default()
    }

    /// Drops everything cached under a glock, here and in the kernel, before the glock is released. It must
    /// have no holders and no dirty blocks.
    pub(super) fn invalidate_glock(&self, name: LockName) {
        let mut core = self.core_unchecked();
        let is_root = name.number == core.root;
        let was_cached = core.glocks.as_mut().is_some_and(|glocks| {
            glocks.take_cached_by_kernel(name) && (is_root || glocks.has_lookups(name.number))
        });
        let dinode = core.cached_dinode(name.number);
        core.invalidate_glock(name);
        drop(core);
        if name.kind == LockKind::Inode && was_cached {
            // If the dinode is no longer cached, assume that it was a directory.
            let is_directory = dinode.is_none_or(|dinode| dinode.is_directory());
            self.cluster.with_invalidator(|kernel| kernel.invalidate_inode(name.number, is_directory));
        }
    }
}
