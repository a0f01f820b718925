//! Keeps the kernel's attribute and dentry caches coherent across nodes.

use super::name::{LockKind, LockName};
use super::table::GlockTable;
use crate::glock::manager::GlockManager;

impl GlockManager {
    pub(crate) fn dec_lookup_count(&self, ino: u64, times: u64) {
        if self.state.is_shared()
            && self
                .state
                .core_unchecked()
                .glocks
                .as_mut()
                .is_some_and(|glocks| glocks.remove_lookups(ino, times))
        {
            self.notify();
        }
    }

    /// Drops all lookups on unmount, when the kernel sends no FORGET. Returns the inodes that other nodes may
    /// have left this one to delete.
    pub(crate) fn clear_lookup_counts(&self) -> Vec<u64> {
        let left: Option<Vec<u64>> =
            self.state.core_unchecked().glocks.as_mut().map(GlockTable::remove_all_lookups);
        self.notify();
        left.unwrap_or_default()
    }

    /// Drops everything cached under a glock, here and in the kernel, before the glock is released. It must
    /// have no holders and no dirty blocks.
    pub(super) fn invalidate_glock(&self, name: LockName) {
        let mut core = self.state.core_unchecked();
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
            self.with_invalidator(|kernel| kernel.invalidate_inode(name.number, is_directory));
        }
    }
}
