//! The locks that DHT takes on a subvolume, and the set's own eager locks.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::{Subvolume, on_set, with_set};
use crate::brick_set::BrickSet;
use crate::inode::Fds;
use crate::lock::{HeldLocks, Lock};
use crate::{Inode, Result};

impl Subvolume {
    /// Sends the negative `pid` of an internal client in all later lock requests. Upstream's bricks delay an UNLINK while
    /// another client holds a lock, unless that lock's pid is negative.
    pub fn lock_as_internal_client(&self, pid: i32) {
        with_set!(self, |set| set.lock_as_internal_client(pid));
    }

    /// Takes `locks` in order, under a new lock owner. Fails unless enough bricks to exclude other clients grant each.
    pub async fn lock<'a>(&self, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        on_set!(self, |set| set.lock(locks))
    }

    /// Takes the lock under which an inode's metadata is changed. With `open`, it is taken through those descriptors.
    pub async fn lock_metadata(&self, gfid: Gfid, open: Option<&Fds>) -> Result<HeldLocks<'_>> {
        self.lock(vec![Lock::metadata(self.name(), gfid, open)]).await
    }

    /// Takes a lock whose holder may wait for a migration of the file, and which therefore must not delay the
    /// migration's UNLINK.
    pub async fn lock_without_delaying_unlink<'a>(&self, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        on_set!(self, |set| set.lock_without_delaying_unlink(lock))
    }

    /// Whether the locks have excluded other clients ever since they were taken.
    pub fn still_holds(&self, held: &HeldLocks<'_>) -> bool {
        self.has_quorum(held.holders())
    }

    /// Releases the locks in reverse order, without waiting for replies.
    pub fn unlock(&self, held: HeldLocks<'_>) {
        with_set!(self, |set| set.unlock(held));
    }

    /// Releases one lock on `copies`, and waits for the replies.
    pub async fn unlock_one(&self, owner: &Caller<'static>, copies: BrickSet, lock: &Lock<'_>) {
        on_set!(self, |set| set.unlock_one(owner, copies, lock))
    }

    /// Like [`Self::unlock`], but waits for the locks that were taken through an open file, which may be closed next.
    pub async fn unlock_before_close(&self, mut held: HeldLocks<'_>) {
        while let Some((lock, members)) = held.locks.pop_if(|(lock, _)| matches!(lock, Lock::Open { .. })) {
            self.unlock_one(&held.owner, members.intersection(held.connected.still_connected()), &lock).await;
        }
        self.unlock(held);
    }

    /// Releases the eager lock that a replica set keeps after writes. A disperse set's ends with FLUSH or RELEASE.
    pub async fn finish_writes(&self, inode: &Inode) {
        if let Some(set) = self.replicas() {
            set.release_eager_lock(inode).await;
        }
    }

    /// Ends the transaction that this client keeps open on a file, once its writes have finished.
    pub async fn release_eager_lock(&self, inode: &Inode) {
        self.finish_writes(inode).await;
        self.end_transaction(inode.gfid).await;
    }

    /// Ends a disperse set's open transaction on an inode, which need not be in the inode table.
    pub async fn end_transaction(&self, gfid: Gfid) {
        if let Some(set) = self.disperse_set() {
            set.end_transaction(gfid).await;
        }
    }

    /// Releases the eager locks that outlast open files.
    pub async fn release_eager_locks(&self) {
        if let Some(set) = self.disperse_set() {
            set.end_transactions().await;
        }
    }

    /// Handles a brick's notice that another client wants this client's INODELK in `domain`.
    pub fn yield_lock(&self, gfid: &Gfid, inode: Option<&Arc<Inode>>, domain: &[u8]) {
        match self {
            Self::Replicated(set) => {
                set.yield_verdict(domain);
                inode.inspect(|inode| set.yield_eager_lock(inode, domain));
            }
            Self::Dispersed(set) => set.yield_lock(gfid, domain),
        }
    }
}
