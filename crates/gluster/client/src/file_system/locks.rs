//! Applications' locks. A brick can lock only a file that it has, but does not need its data.

use futures_channel::oneshot;
use gluster_format::fop::{LockCommand, LockKind, LockRange};
use gluster_format::rpc::Caller;

use super::FileSystem;
use crate::{Handle, Result};

impl FileSystem {
    /// Takes, tests or releases a POSIX lock. A test returns the conflicting lock, if any. Fails with EAGAIN on a conflict.
    pub async fn lock(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        command: LockCommand,
        range: &LockRange<'static>,
    ) -> Result<LockRange<'static>> {
        self.volume.posix_lock(caller, handle, command, range).await
    }

    /// Blocks until a lock is granted. Fails with EINTR if `interrupt` completes first.
    pub async fn wait_for_lock(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        range: &LockRange<'static>,
        interrupt: oneshot::Receiver<()>,
    ) -> Result<()> {
        self.volume.wait_for_lock(caller, handle, range, interrupt).await
    }

    /// Releases the locks held through a handle. Closing it is not enough: a brick keeps a descriptor while a call refers to it.
    pub async fn unlock_all(&self, handle: &Handle) {
        for lock in handle.locks() {
            let caller = Caller { lock_owner: lock.owner.clone(), ..Caller::default() };
            let unlock = LockRange { kind: LockKind::Unlock as u32, ..lock };
            // A brick that cannot be reached drops them with the connection.
            let _ = self.lock(&caller, handle, LockCommand::Set, &unlock).await;
        }
    }
}
