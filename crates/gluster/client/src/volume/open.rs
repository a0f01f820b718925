//! Opens and closes files on the bricks.

use std::sync::Arc;

use gluster_format::open_flags::{O_ACCMODE, O_TRUNC, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_sets::inode::{Fds, Handle, Inode};

use super::Volume;
use crate::{Errno, Result};

impl Volume {
    /// Opens a file on its bricks, which then keep it if any client removes it. Under a lease the session defers
    /// the OPEN. Fails with EIO in split-brain.
    pub(crate) async fn open(
        &self,
        caller: &Caller<'_>,
        inode: Arc<Inode>,
        flags: OpenFlags,
    ) -> Result<Arc<Handle>> {
        let is_read_only = !flags.intersects(O_ACCMODE | O_TRUNC);
        // The caller of a read-only open may have only execute permission.
        let opener = if is_read_only { &Caller::default() } else { caller };
        let open = async |at: usize| {
            if let Some(set) = self.subvolumes[at].replicas()
                && (flags.intersects(O_TRUNC) || set.split_brain_choice(&inode.gfid).is_none())
            {
                set.refuse_split_brain(&inode).await?;
            }
            let connected = self.subvolumes[at].snapshot_connections();
            let fds = match self.subvolumes[at].open(opener, &inode, flags).await {
                // The volume squashes root.
                Err(Errno::ACCES) if opener.uid != caller.uid => {
                    Box::pin(self.subvolumes[at].open(caller, &inode, flags)).await?
                }
                fds => fds?,
            };
            Ok(((Fds::new(at, fds), connected), None))
        };
        let (fds, connected) = match self.at_current_location(&inode, open).await {
            Err(errno @ (Errno::NOENT | Errno::STALE)) if is_read_only => {
                let fds = Box::pin(self.fds_of_unlinked(&inode)).await.ok_or(errno)?;
                let connected = self.subvolumes[fds.subvolume].snapshot_connections();
                (fds, connected)
            }
            opened => opened?,
        };
        Ok(Handle::new(inode, (caller, flags), fds, connected))
    }

    /// Descriptors for reading a file that is unlinked but open. Upstream's bricks do not open such a file again.
    async fn fds_of_unlinked(&self, inode: &Inode) -> Option<Fds> {
        if !inode.is_unlinked() && !self.detect_unlink(inode).await {
            return None;
        }
        let mut handles = inode.handles();
        handles.retain(|handle| handle.has_descriptors());
        match handles.iter().find(|handle| handle.is_readable() && !handle.is_direct()) {
            Some(reader) => Some(reader.fds().shared()),
            // These last only as long as the file is open for others.
            None => Some(self.anonymous_fds(handles.first()?.fds().subvolume)),
        }
    }

    /// Asks an open file's descriptors whether another client has removed its last name, and records that.
    async fn detect_unlink(&self, inode: &Inode) -> bool {
        let Some(fds) = inode.open_fds() else { return false };
        let found = self.subvolumes[fds.subvolume].lookup_open(inode.gfid, &fds).await;
        // A link file is the emptied source of a migration.
        if found.is_ok_and(|found| found.attributes.nlink == 0 && !found.is_link_file()) {
            inode.note_unlink(0);
        }
        inode.is_unlinked()
    }

    /// Runs `act`, and again if it has not found a file that turns out to be unlinked but open. Upstream's bricks reach
    /// such a file only through [`Inode::unlinked_fds`].
    pub(super) async fn reach_if_unlinked<T>(
        &self,
        inode: &Inode,
        act: impl AsyncFn() -> Result<T>,
    ) -> Result<T> {
        loop {
            let was_unlinked = inode.is_unlinked();
            let outcome = act().await;
            let is_missing = matches!(outcome, Err(Errno::NOENT | Errno::STALE));
            if !is_missing || was_unlinked || !Box::pin(self.detect_unlink(inode)).await {
                return outcome;
            }
        }
    }

    /// Opens real descriptors for this client's handles that use anonymous ones, so that they survive the
    /// file's unlink.
    pub(super) async fn keep_open(&self, caller: &Caller<'_>, inode: &Inode) -> Result<()> {
        for handle in inode.handles() {
            // Follow the file if it has migrated. A lost lock is reported at the handle's next use.
            let _ = self.current_fds(&handle).await;
            let _guard = handle.reopen_lock.lock().await;
            let known = handle.fds();
            if !known.is_open() && !handle.is_closed() {
                let connected = self.subvolumes[known.subvolume].snapshot_connections();
                let fds = self.subvolumes[known.subvolume].open(caller, inode, handle.flags).await?;
                handle.set_fds(known.subvolume, fds, connected);
            }
        }
        Ok(())
    }

    /// Releases the eager lock taken through an open file, and closes its descriptors on the bricks.
    pub(crate) async fn release(&self, handle: &Handle) {
        let _recalled = handle.recall_fds().await;
        // Keep a concurrent reconnect from reopening the file.
        let _guard = handle.reopen_lock.lock().await;
        handle.close();
        self.close_file(&handle.inode, &handle.fds()).await;
    }

    /// Closes those of `fds` that no open file shares.
    pub(super) async fn close_file(&self, inode: &Inode, fds: &Fds) {
        self.subvolumes[fds.subvolume].close(inode, fds).await;
    }

    /// Handles close(2): releases this client's eager lock on the file and the caller's POSIX locks.
    pub(crate) async fn flush(&self, caller: &Caller<'_>, handle: &Handle) -> Result<()> {
        let gfid = handle.inode.gfid;
        let fds = handle.fds();
        let subvolume = &self.subvolumes[fds.subvolume];
        subvolume.finish_writes(&handle.inode).await;
        // POSIX: closing any descriptor releases all of the owner's locks on the file.
        let forget = |handle: Arc<Handle>| handle.forget_locks(&caller.lock_owner);
        if handle.inode.handles().into_iter().map(forget).filter(|had_locks| *had_locks).count() == 0 {
            return Ok(());
        }
        subvolume.release_posix_locks(caller, gfid, &fds).await
    }
}
