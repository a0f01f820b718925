//! Invalidates the kernel's caches on a shared mount, through FUSE notifications.

use std::sync::Arc;

use fuse::{Device, Notifier};
use gfs2_fs::CacheInvalidator;

use crate::attributes::node_id;

/// Sends the FUSE notifications that drop cached attributes, dentries and pages before a glock is released.
pub struct KernelCache {
    notifier: Notifier<Arc<Device>>,
    root: u64,
    can_expire_dentries: bool,
}

impl KernelCache {
    /// Creates the invalidator of the kernel's caches. It finds out whether the kernel can expire dentries by
    /// asking it to expire them all, so call it before anything is cached.
    pub fn new(notifier: Notifier<Arc<Device>>, root: u64) -> Self {
        let can_expire_dentries = notifier.expire_all().is_ok();
        Self { notifier, root, can_expire_dentries }
    }

    /// Returns whether the kernel supports expiring all dentries (FUSE 7.44). Otherwise it must not cache
    /// them.
    pub fn can_expire_dentries(&self) -> bool {
        self.can_expire_dentries
    }
}

impl CacheInvalidator for KernelCache {
    fn invalidate_inode(&self, ino: u64, is_directory: bool) {
        // Neither notification takes a kernel lock that a pending request may hold. They fail only after
        // unmount.
        let _ = self.notifier.invalidate_inode(node_id(ino, self.root), -1, 0);
        if is_directory && self.can_expire_dentries {
            let _ = self.notifier.expire_all();
        }
    }

    fn invalidate_pages(&self, ino: u64) {
        let _ = self.notifier.invalidate_inode(node_id(ino, self.root), 0, 0);
    }

    fn evict_inode(&self, ino: u64) {
        let (notifier, node) = (self.notifier.clone(), node_id(ino, self.root));
        // Pruning may wait for the writeback of mapped pages, so it gets its own thread.
        std::thread::spawn(move || notifier.prune(&[node]));
    }
}
