//! Invalidates the kernel's caches, through FUSE notifications.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fuse::{Device, Notifier};
use gfs2_fs::{CacheInvalidator, PAGES_THREAD};
use threads::ThreadPool;

use crate::attributes::node_id;
use crate::dentry_names::DentryNames;
use crate::options::MountRequest;

/// Sends the FUSE notifications that drop cached attributes, dentries and pages before a glock is released.
pub struct KernelCache {
    notifier: Notifier<Arc<Device>>,
    root: u64,
    names: Arc<DentryNames>,
    caches_dentries: bool,
}

impl KernelCache {
    pub fn new(
        notifier: Notifier<Arc<Device>>,
        root: u64,
        names: Arc<DentryNames>,
        request: &MountRequest,
    ) -> Self {
        Self { caches_dentries: may_cache_dentries(&notifier, request), notifier, root, names }
    }
}

/// Returns whether the kernel may cache the dentries of a shared mount. It must be able to expire them all (FUSE 7.44),
/// which this function tries. That also detaches whatever is mounted on any of them, even on one without a timeout.
pub fn may_cache_dentries(notifier: &Notifier<Arc<Device>>, request: &MountRequest) -> bool {
    request.has_submounts != Some(true) && notifier.expire_all().is_ok()
}

/// Runs a notification that may wait for the replies to other requests, or for other notifications.
pub fn spawn_notification(notify: impl FnOnce() + Send + 'static) {
    static THREADS: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::new(PAGES_THREAD, usize::MAX));
    THREADS.run(notify).expect("a thread can be started");
}

/// Like `spawn_notification`, but waits for the result. Returns `None` after `timeout`, and lets `notify` continue.
pub fn notify_within<T: Send + 'static>(
    timeout: Duration,
    notify: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = sync_channel(1);
    spawn_notification(move || drop(sender.send(notify())));
    receiver.recv_timeout(timeout).ok()
}

impl CacheInvalidator for KernelCache {
    fn invalidate_inode(&self, ino: u64, is_directory: bool) {
        // Neither notification takes a kernel lock that a pending request may hold. They fail only after
        // unmount.
        let _ = self.notifier.invalidate_inode(node_id(ino, self.root), -1, 0);
        if is_directory && self.caches_dentries {
            let _ = self.notifier.expire_all();
        }
    }

    fn invalidate_pages(&self, ino: u64) {
        let _ = self.notifier.invalidate_inode(node_id(ino, self.root), 0, 0);
    }

    fn evict_inode(&self, ino: u64) {
        let (notifier, node) = (self.notifier.clone(), node_id(ino, self.root));
        let names = self.names.of(node);
        // These wait for the directory's lock and for the writeback of mapped pages, so they get their own thread.
        spawn_notification(move || {
            for (dir, name) in names {
                let _ = notifier.invalidate_entry(dir, &name);
            }
            // A restarted worker does not know the names that its predecessor has reported.
            let _ = notifier.prune(&[node]);
        });
    }
}
