//! Replacing the daemon under a live mount.

use std::sync::Arc;
use std::time::Duration;

use fuse::{Answer, Call, Errno};
use gluster_client::{Buffer, Handle, WriteFailure};
use gluster_format::open_flags::OpenFlags;

use super::{Handler, Open, to_fuse_errno};
use crate::groups::is_confined;

/// How long running requests get to finish before an upgrade. The kernel resends the rest.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Handler {
    /// The open file for the FUSE handle `fh`. If the previous daemon process opened it, it is reopened
    /// first. The caller must not hold the read lock from `volume()`.
    pub(super) async fn file(&self, fh: u64) -> Result<Arc<Open<Arc<Handle>>>, Errno> {
        match self.files.get(fh) {
            Err(_) => Box::pin(self.reclaim(fh)).await,
            file => file,
        }
    }

    async fn reclaim(&self, fh: u64) -> Result<Arc<Open<Arc<Handle>>>, Errno> {
        let mut failures = self.reclaiming.lock().await;
        if let Some((node, flags)) = self.files.inherited(fh) {
            let volume = &*self.volume().await;
            let inode = self.inode(volume, node).await?;
            let locks = self.locks.lock().of(node, fh);
            let handle =
                volume.reclaim(inode, OpenFlags::from_host(flags), &locks).await.map_err(to_fuse_errno)?;
            failures.iter().for_each(|failure| failure.report_to(&handle));
            self.files.replace(fh, Open { volume: Arc::clone(volume), handle });
            self.release_inherited_failures(&mut failures);
        }
        self.files.get(fh)
    }

    /// After a daemon restart, completes the buffered changes of the previous process, invalidates the kernel's caches
    /// and reopens the files. Runs before any request is served.
    pub async fn take_over(&self, inherited: Vec<Box<dyn Buffer>>) {
        self.kernel.invalidate_all_inodes();
        let failures = self.volume().await.replay(inherited).await;
        *self.reclaiming.lock().await = failures;
        self.connections.end_reclaim();
        for fh in self.files.handles() {
            if let Err(why) = self.file(fh).await {
                tracing::warn!(%why, "cannot reopen a file of the previous daemon; its next use retries");
            }
        }
        self.release_inherited_failures(&mut *self.reclaiming.lock().await);
    }

    fn release_inherited_failures(&self, failures: &mut Vec<Arc<WriteFailure>>) {
        if !failures.is_empty()
            && self.files.handles().into_iter().all(|fh| self.files.inherited(fh).is_none())
        {
            failures.drain(..).for_each(WriteFailure::release);
        }
    }

    /// Unlocks and closes all files. An unmount discards queued RELEASEs, and bricks would keep those files'
    /// locks for a grace period.
    pub async fn close_all(&self) {
        self.volume().await.stop_buffering().await;
        for (_, file) in self.files.entries() {
            file.volume.unlock_all(&file.handle).await;
            file.volume.release(&file.handle).await;
        }
        self.volume().await.release_eager_locks().await;
    }

    /// Handles the ioctl that asks for this FUSE daemon to be replaced by a new process. It lets running
    /// requests finish and exits without replying. The kernel resends the ioctl to the new daemon, which
    /// replies.
    pub(super) async fn upgrade(&self, call: Call) {
        let request = call.request();
        // Root in a container that has one directory of the mount must not hold up the users of the others.
        if super::credentials::process(&request).uid != 0
            || request.node != fuse::abi::ROOT_ID && is_confined(request.pid)
        {
            return call.answer(Err(Errno::PERM));
        }
        if request.unique.is_resent() {
            return call.answer(Ok(Answer::Ioctl(0, Vec::new())));
        }
        tracing::info!("upgrade requested; exiting so that a new daemon takes over");
        std::thread::spawn(|| {
            std::thread::sleep(DRAIN_TIMEOUT);
            supervisor::restart()
        });
        let _drained = self.drain(std::future::pending::<()>()).await;
        self.volume().await.stop_buffering().await;
        for (_, file) in self.files.entries() {
            // A delayed post-op would leave the file marked for healing.
            file.volume.release_eager_lock(&file.handle).await;
        }
        self.volume().await.release_eager_locks().await;
        self.connections.flush_deferred().await;
        supervisor::restart()
    }
}
