//! Invalidates the kernel's caches on a shared mount, through FUSE notifications.

use std::sync::Arc;

use fuse::{Device, Notifier};
use gfs2_fs::Listener;

use crate::attributes::node;

/// Sends the FUSE notifications that drop cached attributes, dentries and pages before a glock is released.
pub struct Memory {
    notifier: Notifier<Arc<Device>>,
    root: u64,
    has_names: bool,
}

impl Memory {
    /// Probes whether the kernel can expire dentries, by expiring them all. Call it before anything is
    /// cached.
    pub fn new(notifier: Notifier<Arc<Device>>, root: u64) -> Self {
        let has_names = notifier.expire_all().is_ok();
        Self { notifier, root, has_names }
    }

    /// Returns whether the kernel supports expiring all dentries (FUSE 7.44). Otherwise it must not cache
    /// them.
    pub fn has_names(&self) -> bool {
        self.has_names
    }
}

impl Listener for Memory {
    fn forget(&self, ino: u64, is_directory: bool) {
        // Neither notification takes a kernel lock that a pending request may hold. They fail only after
        // unmount.
        let _ = self.notifier.invalidate_inode(node(ino, self.root), -1, 0);
        if is_directory && self.has_names {
            let _ = self.notifier.expire_all();
        }
    }

    fn forget_pages(&self, ino: u64) {
        let _ = self.notifier.invalidate_inode(node(ino, self.root), 0, 0);
    }

    fn let_go(&self, ino: u64) {
        let (notifier, node) = (self.notifier.clone(), node(ino, self.root));
        // Pruning may wait for the writeback of mapped pages, so it gets its own thread.
        std::thread::spawn(move || notifier.prune(&[node]));
    }
}
