//! Relates reads and writes to applications' POSIX locks, for mandatory locking.

use gluster_format::Gfid;
use gluster_format::fop::LockKind;

use super::Locks;
use super::posix::PosixLock;
use super::range::Range;
use crate::client::{Call, ClientId};

/// A part of a file that a request reads or changes.
#[derive(Clone, Copy, Debug)]
pub struct FileAccess {
    pub gfid: Gfid,
    pub fd: i64,
    pub offset: u64,
    pub size: u64,
    pub is_write: bool,
}

impl FileAccess {
    const fn range(&self) -> Range {
        Range { first: self.offset, last: self.offset.saturating_add(self.size.saturating_sub(1)) }
    }

    /// The kernel names no lock owner in most I/O. Such I/O is the holder's if it comes from the holder's
    /// descriptor or process.
    fn is_by_holder(&self, call: &Call<'_>, lock: &PosixLock) -> bool {
        let caller = call.caller;
        let is_same = match caller.lock_owner.iter().all(|byte| *byte == 0) {
            true => lock.fd == self.fd || caller.pid != 0 && lock.pid == caller.pid as u32,
            false => lock.owner.name == *caller.lock_owner,
        };
        is_same && lock.owner.client == call.client.id
    }
}

impl Locks {
    fn has_granted(&self, gfid: &Gfid, is_selected: impl Fn(&PosixLock) -> bool) -> bool {
        let table = self.table();
        let mut locks = table.inodes.get(gfid).into_iter().flat_map(|inode| inode.posix.all());
        locks.any(|(lock, is_granted)| is_granted && is_selected(lock))
    }

    /// Whether another owner's mandatory lock conflicts with the access. With `is_forced`, all locks are mandatory.
    pub(crate) fn forbids(&self, call: &Call<'_>, access: &FileAccess, is_forced: bool) -> bool {
        self.has_granted(&access.gfid, |lock| {
            (is_forced || lock.is_mandatory)
                && (access.is_write || lock.kind == LockKind::Write)
                && lock.range.overlaps(access.range())
                && !access.is_by_holder(call, lock)
        })
    }

    /// Whether the caller holds a lock on all bytes of the access.
    pub(crate) fn covers(&self, call: &Call<'_>, access: &FileAccess) -> bool {
        self.has_granted(&access.gfid, |lock| {
            lock.range.joined(access.range()) == lock.range && access.is_by_holder(call, lock)
        })
    }

    /// Whether the client holds or waits for an INODELK on an inode.
    pub(crate) fn has_inodelk(&self, gfid: &Gfid, client: ClientId) -> bool {
        let table = self.table();
        let mut queues = table.inodes.get(gfid).into_iter().flat_map(|inode| inode.inodelks.values());
        queues.any(|queue| queue.count(|lock| lock.owner.client == client) > 0)
    }
}
