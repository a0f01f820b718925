//! Reopens files, and reacquires their POSIX locks, on bricks that have reconnected or that a file has
//! migrated to.

use gluster_format::fop::{ANONYMOUS_FD, Lk, LockCommand, Open, OpenedFd, Reply, Request};
use gluster_format::rpc::Caller;

use super::Volume;
use crate::Errno;
use crate::inode::{Fds, Handle};
use crate::members::Members;

/// `O_CREAT`, `O_EXCL` and `O_TRUNC`, which must not be repeated when a file is reopened.
pub(super) const ONCE: u32 = 0o100 | 0o200 | 0o1000;

impl Volume {
    /// Reopens all open files on the bricks that have reconnected.
    pub async fn reopen(&self) {
        for handle in self.inodes.handles() {
            // An error is reported at the handle's next use.
            let _ = self.fds(&handle).await;
        }
    }

    /// The current descriptors of an open file. Reopens it first if a brick has reconnected or the file has
    /// migrated.
    ///
    /// # Errors
    /// EBADFD if a POSIX lock held through the handle has been lost.
    pub(super) async fn fds(&self, handle: &Handle) -> Result<Fds, Errno> {
        let is_elsewhere = || handle.fds().subvolume != handle.inode.subvolume();
        if handle.connected().epoch != self.port.epoch() || is_elsewhere() {
            let _turn = handle.turn.lock().await;
            if !handle.is_closed() {
                self.open_anew(handle).await;
            }
        }
        if handle.has_lost_locks() { Err(Errno::BADFD) } else { Ok(handle.fds()) }
    }

    async fn open_anew(&self, handle: &Handle) {
        let (old, subvolume) = (handle.fds(), handle.inode.subvolume());
        let replicate = &self.subvolumes[subvolume];
        let (mut known, mut now) = (handle.connected(), replicate.connected());
        let (mut fds, has_moved) = (old.to_vec(), subvolume != old.subvolume);
        if has_moved {
            // No brick of the new subvolume has the file open yet.
            (fds, known.to) = (vec![ANONYMOUS_FD; replicate.size()], vec![None; replicate.size()]);
        } else if known.epoch == now.epoch {
            return;
        }
        let is_new = |at: &usize| now.to[*at].is_some() && now.to[*at] != known.to[*at];
        let returned: Members = (0..fds.len()).filter(is_new).collect();
        let (gfid, flags) = (handle.inode.gfid, handle.flags & !ONCE);
        let opened = if old.is_open() { returned } else { Members::NONE };
        let request = |_| Request::Open(Open { gfid, flags, ..Open::default() });
        let answers = replicate.ask(opened, &Caller::default(), &[], request).await;
        opened.iter().for_each(|at| fds[at] = ANONYMOUS_FD);
        for (at, answer) in answers.each() {
            if let Ok((reply, _)) = answer.read::<Reply<'_, OpenedFd>>() {
                fds[at] = reply.body.fd;
            }
        }
        let holders: Members = (0..fds.len()).filter(|at| now.to[*at].is_some() && !is_new(at)).collect();
        for range in handle.locks() {
            if !has_moved && !returned.is_empty() && !replicate.may_retake_locks(holders) {
                handle.lose_locks();
                break;
            }
            let caller = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
            let request = |at: usize| {
                let (fd, command, range) = (fds[at], LockCommand::Set as u32, range.clone());
                Request::Lk(Lk { gfid, fd, command, kind: range.kind, range, ..Lk::default() })
            };
            if replicate.ask(returned, &caller, &[], request).await.error() == Errno::AGAIN {
                handle.lose_locks();
            }
        }
        for (now, known) in now.to.iter_mut().zip(known.to) {
            // For a disconnected brick, keep the connection on which its descriptor was obtained.
            *now = now.or(known);
        }
        if let Some(left) = handle.set_fds(subvolume, fds, now) {
            self.close_file(&handle.inode, &left).await;
        }
    }
}
