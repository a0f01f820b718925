//! Keeps the kernel's attribute and dentry caches coherent across nodes.

use std::cell::RefCell;
use std::sync::PoisonError;

use gfs2_format::dinode::Dinode;

use super::{GlockTable, LockKind, LockName};
use crate::file_system::FileSystem;
use crate::transaction::Core;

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

/// Maximum number of inodes whose glocks stay cached after the kernel has forgotten them.
pub(super) const IDLE_INODES_MAX: usize = 10_000;

thread_local! {
    /// The glocks held for this thread's reply, or `None` outside the scope of a `ReplyGuard`.
    static REPLY_GLOCKS: RefCell<Option<ReplyGlocks>> = const { RefCell::new(None) };
}

/// The glocks that protect the result of a thread's last operation until its reply is sent.
#[derive(Default)]
struct ReplyGlocks {
    names: Vec<LockName>,
    /// No other node is waiting for any of the glocks, so the kernel may cache the reply.
    is_cacheable: bool,
}

/// Holds the glocks of this thread's last operation until dropped, so that no other node changes the result
/// before the FUSE reply is sent.
pub struct ReplyGuard<'a>(&'a FileSystem);

impl GlockTable {
    /// Releases the previous operation's glocks in `reply` and holds those in `used` instead. Returns whether
    /// waiting threads must be woken.
    fn replace_reply_glocks(&mut self, reply: &mut ReplyGlocks, used: &mut Vec<LockName>) -> bool {
        let mut has_waiters = false;
        for name in reply.names.drain(..) {
            has_waiters |= self.release_holders(name, 1);
        }
        reply.is_cacheable = true;
        used.sort_unstable();
        used.dedup();
        // Replies never reveal resource group or quota state.
        for name in used.drain(..).filter(|name| matches!(name.kind, LockKind::Inode | LockKind::Iopen)) {
            let is_wanted = self.demote_requests.contains_key(&name);
            let glock = self.glocks.get_mut(&name).expect("the operation held the glock");
            glock.holders += 1;
            glock.is_cached_by_kernel = true;
            reply.is_cacheable &= !glock.is_demote_pending && !is_wanted;
            reply.names.push(name);
        }
        has_waiters
    }
}

impl Drop for ReplyGuard<'_> {
    fn drop(&mut self) {
        if self.0.lock_module.is_some() {
            self.0.release_reply_glocks();
            REPLY_GLOCKS.take();
        }
    }
}

impl FileSystem {
    /// Installs the cache invalidation callbacks. Must be called at most once, before the first reply to the
    /// kernel.
    pub fn set_invalidator(&self, invalidator: impl CacheInvalidator + 'static) {
        assert!(self.invalidator.set(Box::new(invalidator)).is_ok(), "the invalidator is set only once");
    }

    /// Starts holding the glocks of this thread's operations for a reply. Drop the guard only after the
    /// kernel has received the reply.
    pub fn begin_reply(&self) -> ReplyGuard<'_> {
        if self.lock_module.is_some() {
            REPLY_GLOCKS.set(Some(ReplyGlocks::default()));
        }
        ReplyGuard(self)
    }

    /// Returns whether the kernel may cache the result of this thread's last operation until it is
    /// invalidated.
    pub fn is_reply_cacheable(&self) -> bool {
        REPLY_GLOCKS.with_borrow(|reply| reply.as_ref().is_none_or(|reply_glocks| reply_glocks.is_cacheable))
    }

    /// Adds holders to the glocks that the finished attempt used, if this thread has a `ReplyGuard`.
    pub(crate) fn hold_reply_glocks(&self, core: &mut Core) {
        let Some(glocks) = core.glocks.as_mut() else { return };
        let has_waiters = REPLY_GLOCKS.with_borrow_mut(|reply| {
            reply
                .as_mut()
                .is_some_and(|reply_glocks| glocks.replace_reply_glocks(reply_glocks, &mut core.used_glocks))
        });
        if has_waiters {
            self.glocks_changed.notify_all();
        }
    }

    /// Releases the glocks held for this thread's reply. Must precede any wait for other glocks, to preserve
    /// the lock order.
    pub(crate) fn release_reply_glocks(&self) {
        let names = REPLY_GLOCKS
            .with_borrow_mut(|reply| reply.as_mut().map(std::mem::take))
            .unwrap_or_default()
            .names;
        if names.is_empty() {
            return;
        }
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let glocks = core.glocks.as_mut();
        let has_waiters = glocks.is_some_and(|glocks| {
            names.into_iter().fold(false, |any, name| glocks.release_holders(name, 1) | any)
        });
        drop(core);
        if has_waiters {
            self.glocks_changed.notify_all();
        }
    }

    /// Counts a kernel lookup of an inode that this thread's last operation returned. No node deletes the
    /// inode until `dec_lookup_count` has balanced all lookups.
    pub fn inc_lookup_count(&self, ino: u64) {
        if self.lock_module.is_none() {
            return;
        }
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(glocks) = core.glocks.as_mut() {
            glocks
                .glocks
                .get_mut(&LockName::iopen(ino))
                .expect("the operation holds the iopen glock")
                .holders += 1;
        }
    }

    /// Handles a FUSE FORGET of `times` lookups. Returns true if none remain and another node was waiting to
    /// delete the inode. That node may have failed since, so the caller should try to delete the inode.
    pub fn dec_lookup_count(&self, ino: u64, times: u64) -> bool {
        if self.lock_module.is_none() {
            return false;
        }
        let name = LockName::iopen(ino);
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(glocks) = core.glocks.as_mut() else { return false };
        let mut has_waiters = glocks.release_holders(name, times);
        let is_unreferenced = glocks.glocks.get(&name).is_some_and(|glock| glock.holders == 0);
        if is_unreferenced {
            glocks.idle_inodes.push_back(ino);
            has_waiters |= glocks.idle_inodes.len() > IDLE_INODES_MAX;
        }
        let is_wanted = is_unreferenced && glocks.demote_requests.contains_key(&name);
        drop(core);
        if has_waiters {
            self.glocks_changed.notify_all();
        }
        is_wanted
    }

    /// Drops everything cached under a glock, here and in the kernel, before the glock is released. It must
    /// have no holders and no dirty blocks.
    pub(super) fn invalidate_glock(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let glock = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&name));
        let was_cached = glock.is_some_and(|glock| std::mem::take(&mut glock.is_cached_by_kernel));
        let dinode =
            core.cache.peek(name.number).and_then(|slot| Dinode::from_block(&slot.data).ok().copied());
        core.invalidate_glock(name);
        drop(core);
        if name.kind == LockKind::Inode && was_cached {
            // If the dinode is no longer cached, assume that it was a directory.
            let is_directory = dinode.is_none_or(|dinode| dinode.is_directory());
            self.invalidator
                .get()
                .into_iter()
                .for_each(|invalidator| invalidator.invalidate_inode(name.number, is_directory));
        }
    }
}

impl Core {
    fn invalidate_glock(&mut self, name: LockName) {
        match name.kind {
            LockKind::ResourceGroup => self.rgrps.reset_free_run_hint(name.number),
            LockKind::Inode if name.number == self.system_inodes.rindex => self.rgrps.invalidate(),
            LockKind::Inode => self.rgrps.reservations.remove(name.number),
            LockKind::Quota => {
                self.quotas.invalidate(name.number);
                return;
            }
            _ => return,
        }
        self.cache.invalidate_glock(name);
    }
}
