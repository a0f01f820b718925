//! The POSIX locks of mounts that did not reconnect in time. A mount that returns later must learn whether another owner
//! has had one of them, although it may be free again.

use std::num::NonZeroUsize;

use gluster_format::Gfid;
use lru::LruCache;

use super::PosixLock;

const INODES_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");
const LOCKS_PER_INODE_MAX: usize = 16;

#[derive(Debug)]
struct ExpiredLock {
    lock: PosixLock,
    /// Another owner has been granted a conflicting lock.
    is_broken: bool,
}

/// The latest expired locks of the inodes that had one most recently.
#[derive(Debug)]
pub(super) struct ExpiredLocks(LruCache<Gfid, Vec<ExpiredLock>>);

impl Default for ExpiredLocks {
    fn default() -> Self {
        Self(LruCache::sparse(INODES_MAX))
    }
}

impl ExpiredLocks {
    pub fn add(&mut self, gfid: Gfid, lock: PosixLock, is_broken: bool) {
        let locks = self.0.get_or_insert_mut(gfid, Vec::new);
        if locks.len() == LOCKS_PER_INODE_MAX {
            locks.remove(0);
        }
        locks.push(ExpiredLock { lock, is_broken });
    }

    pub fn is_broken(&self, gfid: &Gfid, retaken: &PosixLock) -> bool {
        self.0.peek(gfid).into_iter().flatten().any(|it| it.is_broken && it.lock.is_replaced_by(retaken))
    }

    /// Records a lock that has been granted, or will be in its turn.
    pub fn note_lock(&mut self, gfid: &Gfid, new: &PosixLock) {
        if let Some(locks) = self.0.peek_mut(gfid) {
            locks.retain(|it| !it.lock.is_replaced_by(new));
            locks.iter_mut().for_each(|it| it.is_broken |= it.lock.conflicts(new));
        }
    }
}
