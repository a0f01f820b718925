//! Replacing the daemon under a live mount.

use std::sync::Arc;
use std::time::Duration;

use fuse::{Answer, Call, Errno};
use gluster_client::Handle;

use super::{Handler, Open, refusal};
use crate::nodes::held;

/// The ioctl(2) on a mount's directory that replaces its daemon. It returns when the successor serves requests.
pub const UPGRADE: u32 = rustix::ioctl::opcode::none(b'L', 0xe0);

/// Running requests get this long to finish before an upgrade; the rest is resent.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Handler {
    /// An open file, which is reopened first if it is a predecessor's. The caller must not hold `volume()`.
    pub(super) async fn file(&self, fh: u64) -> Result<Arc<Open<Arc<Handle>>>, Errno> {
        match self.files.get(fh) {
            Err(_) => Box::pin(self.reclaim(fh)).await,
            file => file,
        }
    }

    async fn reclaim(&self, fh: u64) -> Result<Arc<Open<Arc<Handle>>>, Errno> {
        let _one_at_a_time = self.reclaiming.lock().await;
        if let Some((node, flags)) = self.files.inherited(fh) {
            let volume = &*self.volume().await;
            let (inode, locks) = (self.inode(volume, node).await?, held(&self.locks).of(node, fh));
            let what = volume.reclaim(inode, flags, &locks).await.map_err(refusal)?;
            self.files.replace(fh, Open { volume: Arc::clone(volume), what });
        }
        self.files.get(fh)
    }

    /// Takes over from a predecessor, before any request is served.
    pub async fn take_over(&self) {
        self.kernel.forget_inodes();
        for fh in self.files.handles() {
            if let Err(why) = self.file(fh).await {
                tracing::warn!(%why, "a file cannot be reopened; its next use tries again");
            }
        }
    }

    /// An unmount discards RELEASEs that are still queued, and bricks would keep those files' locks for a grace period.
    pub async fn close_all(&self) {
        for (_, file) in self.files.each() {
            file.volume.unlock_all(&file.what).await;
            file.volume.release(&file.what).await;
        }
    }

    /// Exits without answering: the successor gets the request again, and answers it.
    pub(super) async fn upgrade(&self, call: Call) {
        let request = call.request();
        if request.uid != 0 {
            return call.answer(Err(Errno::PERM));
        }
        if request.unique.is_resent() {
            return call.answer(Ok(Answer::Ioctl(0, Vec::new())));
        }
        if !self.can_restart {
            return call.answer(Err(Errno::OPNOTSUPP));
        }
        tracing::info!("making way for a new daemon");
        std::thread::spawn(|| {
            std::thread::sleep(DRAIN_TIMEOUT);
            front::holder::restart()
        });
        let _drained = self.serving.write().await;
        for (_, file) in self.files.each() {
            // A delayed post-op would leave the file marked for healing.
            file.volume.end_writing(&file.what).await;
        }
        self.links.settle().await;
        front::holder::restart()
    }
}
