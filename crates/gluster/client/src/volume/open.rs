//! Opens and closes files on the bricks.

use std::sync::Arc;

use gluster_format::fop::{ANONYMOUS_FD, Flush, Open, OpenedFd, Release, Request};
use gluster_format::open_flags::{O_ACCMODE, O_TRUNC, OpenFlags};
use gluster_format::rpc::Caller;

use super::Descriptors;
use crate::brick_set::BrickSet;
use crate::inode::{Fds, Handle, Inode};
use crate::replicate::{Absence, Replicate};
use crate::{Errno, Result};

impl Descriptors<'_> {
    /// Opens a file. With `performance.open-behind`, a read-only open calls no brick: it uses anonymous
    /// descriptors, or a deferred OPEN if there are leases.
    /// Fails with EIO in split-brain.
    pub(crate) async fn open(
        self,
        caller: &Caller<'_>,
        inode: Arc<Inode>,
        flags: OpenFlags,
    ) -> Result<Arc<Handle>> {
        let open = async |at: usize| {
            if let Some(set) = self.subvolumes[at].replicas()
                && (flags.intersects(O_TRUNC) || set.split_brain().choice(&inode.gfid).is_none())
            {
                set.healer().refuse_split_brain(&inode).await?;
            }
            let connected = self.subvolumes[at].snapshot_connections();
            let fds = if flags.intersects(O_ACCMODE | O_TRUNC) {
                self.open_on_all(caller, at, &inode, flags).await?
            } else if self.subvolumes[at].has_leases() || !self.volume.options.opens_behind {
                // An OPEN keeps the file readable if another client unlinks it.
                // Open as root, like an anonymous descriptor, because the caller may have only execute
                // permission.
                self.open_on_all(&Caller::default(), at, &inode, flags).await?
            } else {
                vec![ANONYMOUS_FD; self.subvolumes[at].member_count()]
            };
            Ok(((Fds::new(at, fds), connected), None))
        };
        let (fds, connected) = match self.volume.migrations().follow(&inode, open).await {
            // Upstream's brick opens no unlinked file, but serves anonymous descriptors while it is open.
            Err(errno @ (Errno::NOENT | Errno::STALE)) if !flags.intersects(O_ACCMODE | O_TRUNC) => {
                let at = inode.unlinked_fds().ok_or(errno)?.subvolume;
                (self.volume.anonymous_fds(at), self.subvolumes[at].snapshot_connections())
            }
            opened => opened?,
        };
        Ok(Handle::new(inode, flags, fds, connected))
    }

    pub(super) async fn open_on_all(
        self,
        caller: &Caller<'_>,
        at: usize,
        inode: &Inode,
        flags: OpenFlags,
    ) -> Result<Vec<i64>> {
        let subvolume = &self.subvolumes[at];
        let request = |_| Request::Open(Open { gfid: inode.gfid, flags, ..Open::default() });
        let mut may_fill = true;
        loop {
            let mut fds = vec![ANONYMOUS_FD; subvolume.member_count()];
            let connected = subvolume.snapshot_connections();
            let replies = subvolume.call(connected.still_connected(), caller, &[], request).await;
            for (member, answer) in replies.successes() {
                fds[member] = answer.body::<OpenedFd>()?.fd;
            }
            if subvolume.has_quorum(replies.succeeded()) {
                return Ok(fds);
            }
            Box::pin(self.close_file(inode, &Fds::new(at, fds).bound_to(&connected))).await;
            let is_outvoted =
                |set: &&Arc<Replicate>| std::mem::take(&mut may_fill) && set.is_outvoted_by_absence(&replies);
            let set = subvolume.replicas().filter(is_outvoted).ok_or(replies.error())?;
            if !Box::pin(set.names().fill_path(inode.gfid, Absence::Unexplained)).await {
                return Err(replies.error());
            }
        }
    }

    /// Opens real descriptors for this client's handles that use anonymous ones, so that they survive the
    /// file's unlink.
    pub(super) async fn keep_open(self, caller: &Caller<'_>, inode: &Inode) -> Result<()> {
        for handle in inode.handles() {
            // Follow the file if it has migrated. A lost lock is reported at the handle's next use.
            let _ = self.current_fds(&handle).await;
            let _guard = handle.reopen_lock.lock().await;
            let known = handle.fds();
            if !known.is_open() && !handle.is_closed() {
                let connected = self.subvolumes[known.subvolume].snapshot_connections();
                let fds = self.open_on_all(caller, known.subvolume, inode, handle.flags).await?;
                handle.set_fds(known.subvolume, fds, connected);
            }
        }
        Ok(())
    }

    /// Releases the eager lock taken through an open file, and closes its descriptors on the bricks.
    pub(crate) async fn release(self, handle: &Handle) {
        // Keep a concurrent reconnect from reopening the file.
        let _guard = handle.reopen_lock.lock().await;
        let fds = handle.fds();
        self.close_file(&handle.inode, &fds).await;
        handle.close();
    }

    pub(super) async fn close_file(self, inode: &Inode, fds: &Fds) {
        let (gfid, subvolume) = (inode.gfid, &self.subvolumes[fds.subvolume]);
        if let Some(set) = subvolume.replicas() {
            set.release_before_close(inode, fds).await;
        }
        let members: BrickSet = (0..fds.len()).filter(|member| fds[*member] != ANONYMOUS_FD).collect();
        let request =
            |member: usize| Request::Release(Release { gfid, fd: fds[member], ..Release::default() });
        subvolume.send(members, &Caller::default(), request);
    }

    /// Handles close(2): releases this client's eager lock on the file and the caller's POSIX locks.
    pub(crate) async fn flush(self, caller: &Caller<'_>, handle: &Handle) -> Result<()> {
        let (gfid, fds) = (handle.inode.gfid, handle.fds());
        let subvolume = &self.subvolumes[fds.subvolume];
        subvolume.finish_writes(&handle.inode).await;
        // POSIX: closing any descriptor releases all of the owner's locks on the file.
        let forget = |handle: Arc<Handle>| handle.forget_locks(&caller.lock_owner);
        if handle.inode.handles().into_iter().map(forget).filter(|had_locks| *had_locks).count() == 0 {
            return Ok(());
        }
        let request = |member: usize| Request::Flush(Flush { gfid, fd: fds[member], ..Flush::default() });
        subvolume.call_quorum(caller, request).await.map(drop)
    }
}
