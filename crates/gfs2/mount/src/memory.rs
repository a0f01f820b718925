//! What the kernel remembers of a file system that other nodes change, too.

use std::sync::Arc;

use fuse::{Device, Notifier};
use gfs2_fs::Listener;

use crate::attributes::node;

/// Has it forget.
pub struct Memory {
    notifier: Notifier<Arc<Device>>,
    root: u64,
    has_names: bool,
}

impl Memory {
    /// The kernel remembers nothing yet.
    pub fn new(notifier: Notifier<Arc<Device>>, root: u64) -> Self {
        let has_names = notifier.expire_all().is_ok();
        Self { notifier, root, has_names }
    }

    /// Whether it can be told to forget names (7.44).
    pub fn has_names(&self) -> bool {
        self.has_names
    }
}

impl Listener for Memory {
    fn forget(&self, ino: u64, is_directory: bool) {
        // Neither takes a lock that the caller of a request may hold. They fail when the mount has ended, and there is nothing to be forgotten.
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
        // It may wait for what a program had mapped to be written.
        std::thread::spawn(move || notifier.prune(&[node]));
    }
}
