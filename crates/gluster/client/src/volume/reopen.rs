//! Reopens files, and reacquires their POSIX locks, on bricks that have reconnected or that a file has
//! migrated to.

use gluster_format::fop::{ANONYMOUS_FD, Lk, LockCommand, Open, OpenedFd, Reply, Request};
use gluster_format::rpc::Caller;

use super::Volume;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::handle::{Fds, Handle};

/// `O_CREAT`, `O_EXCL` and `O_TRUNC`, which must not be repeated when a file is reopened.
pub(crate) const CREATION_FLAGS: u32 = 0o100 | 0o200 | 0o1000;

impl Volume {
    /// Reopens all open files on the bricks that have reconnected.
    pub async fn reopen(&self) {
        for set in self.disperse_sets() {
            set.reopen().await;
        }
        for handle in self.inodes.handles() {
            // An error is reported at the handle's next use.
            let _ = self.current_fds(&handle).await;
        }
    }

    /// The current descriptors of an open file. Reopens it first if a brick has reconnected or the file has
    /// migrated.
    ///
    /// # Errors
    /// EBADFD if a POSIX lock held through the handle has been lost.
    pub(super) async fn current_fds(&self, handle: &Handle) -> Result<Fds, Errno> {
        let is_elsewhere = || handle.fds().subvolume != handle.inode.subvolume();
        if handle.connected().epoch != self.transport.epoch() || is_elsewhere() || handle.is_reopen_due() {
            let _guard = handle.reopen_lock.lock().await;
            if !handle.is_closed() {
                self.reopen_handle(handle).await;
            }
        }
        if handle.has_lost_locks() { Err(Errno::BADFD) } else { Ok(handle.fds()) }
    }

    async fn reopen_handle(&self, handle: &Handle) {
        let (old, subvolume) = (handle.fds(), handle.inode.subvolume());
        let replicate = &self.subvolumes[subvolume];
        let (mut known, mut now) = (handle.connected(), replicate.snapshot_connections());
        let (mut fds, has_moved) = (old.to_vec(), subvolume != old.subvolume);
        if has_moved {
            // No brick of the new subvolume has the file open yet.
            (fds, known.connections) =
                (vec![ANONYMOUS_FD; replicate.replica_count()], vec![None; replicate.replica_count()]);
        } else if known.epoch == now.epoch && !fds.contains(&ANONYMOUS_FD) {
            return;
        }
        let unopened: BrickSet =
            (0..fds.len()).filter(|at| old.is_open() && fds[*at] == ANONYMOUS_FD).collect();
        let is_new = |at: &usize| {
            now.connections[*at].is_some()
                && (now.connections[*at] != known.connections[*at] || unopened.contains(*at))
        };
        let reconnected: BrickSet = (0..fds.len()).filter(is_new).collect();
        let (gfid, flags) = (handle.inode.gfid, handle.flags & !CREATION_FLAGS);
        let opened = if old.is_open() { reconnected } else { BrickSet::NONE };
        let request = |_| Request::Open(Open { gfid, flags, ..Open::default() });
        let replies = replicate.call(opened, &Caller::default(), &[], request).await;
        opened.iter().for_each(|at| fds[at] = ANONYMOUS_FD);
        for (at, answer) in replies.successes() {
            if let Ok((reply, _)) = answer.decode::<Reply<'_, OpenedFd>>() {
                fds[at] = reply.body.fd;
            }
        }
        let holders: BrickSet =
            (0..fds.len()).filter(|at| now.connections[*at].is_some() && !is_new(at)).collect();
        for range in handle.locks() {
            if !has_moved && !reconnected.is_empty() && !replicate.may_retake_locks(holders) {
                handle.lose_locks();
                break;
            }
            let caller = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
            let request = |at: usize| {
                let (fd, command, range) = (fds[at], LockCommand::Set as u32, range.clone());
                Request::Lk(Lk { gfid, fd, command, kind: range.kind, range, ..Lk::default() })
            };
            if replicate.call(reconnected, &caller, &[], request).await.error() == Errno::AGAIN {
                handle.lose_locks();
            }
        }
        for (now, known) in now.connections.iter_mut().zip(known.connections) {
            // For a disconnected brick, keep the connection on which its descriptor was obtained.
            *now = now.or(known);
        }
        if let Some(left) = handle.set_fds(subvolume, fds, now) {
            self.close_file(&handle.inode, &left).await;
        }
    }
}
