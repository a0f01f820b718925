//! Invalidates the kernel's caches, through FUSE notifications.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fuse::{Device, Errno, Notifier};
use gfs2_fs::{CacheInvalidator, PAGES_THREAD};
use logging::LogLimit;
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
///
/// # Errors
/// EIO if no thread can be started. That is logged, and `notify` is dropped.
pub fn spawn_notification(notify: impl FnOnce() + Send + 'static) -> Result<(), Errno> {
    static THREADS: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::new(PAGES_THREAD, usize::MAX));
    static LIMIT: LogLimit = LogLimit::new();
    THREADS.run(notify).map_err(|why| {
        if LIMIT.admits(None, &why) {
            tracing::error!(%why, "cannot start a thread to invalidate the kernel's cache; requests that need one fail");
        }
        Errno::IO
    })
}

/// Like `spawn_notification`, but waits for the result. Returns `None` after `timeout`, and lets `notify` continue.
pub fn notify_within<T: Send + 'static>(
    timeout: Duration,
    notify: impl FnOnce() -> T + Send + 'static,
) -> Result<Option<T>, Errno> {
    let (sender, receiver) = sync_channel(1);
    spawn_notification(move || drop(sender.send(notify())))?;
    Ok(receiver.recv_timeout(timeout).ok())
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
        let notifier = self.notifier.clone();
        let node = node_id(ino, self.root);
        let names = self.names.of(node);
        // These wait for the directory's lock and for the writeback of mapped pages, so they get their own thread.
        // Without one, the inode is deleted once the kernel evicts it by itself.
        let _ = spawn_notification(move || {
            for (dir, name) in names {
                let _ = notifier.invalidate_entry(dir, &name);
            }
            // A restarted worker does not know the names that its predecessor has reported.
            let _ = notifier.prune(&[node]);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes clone(2) and clone3(2) fail with EAGAIN in the calling thread.
    fn forbid_new_threads() {
        let step = |code: u32, jt, k| libc::sock_filter { code: code as u16, jt, jf: 0, k };
        let is_equal = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
        let mut filter = [
            step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            step(is_equal, 2, libc::SYS_clone as u32),
            step(is_equal, 1, libc::SYS_clone3 as u32),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EAGAIN as u32),
        ];
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        rustix::thread::set_no_new_privs(true).unwrap();
        // SAFETY: the kernel copies the program, which outlives the call.
        let result =
            unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) };
        assert_eq!(result, 0);
    }

    #[test]
    fn a_notification_fails_if_no_thread_can_start() {
        let notify = || notify_within(Duration::from_secs(60), || 7);
        let without_threads = std::thread::spawn(move || {
            forbid_new_threads();
            notify()
        });
        assert_eq!(without_threads.join().unwrap(), Err(Errno::IO));
        assert_eq!(notify(), Ok(Some(7)));
    }
}
