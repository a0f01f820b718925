//! INODELK and ENTRYLK locks across a disperse set.

use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use gluster_format::Gfid;
use gluster_format::fop::{ANONYMOUS_FD, LockKind, Request};
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::Answers;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::lock::LockStep;
use crate::{Errno, Result};

/// Bounds a wait that is out of the lock order, and could therefore be part of a cycle.
const OUT_OF_ORDER_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Scope {
    /// A start and a length. Length 0 extends to the end of the file.
    Bytes(u64, u64),
    /// A name in a directory, or all names if it is empty.
    Name(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct LockId {
    pub gfid: Gfid,
    pub domain: Vec<u8>,
    pub scope: Scope,
    pub owner: Caller<'static>,
}

/// A lock on enough bricks to exclude other clients. It is not released on drop.
pub struct BrickLock {
    id: LockId,
    connected: ConnectionSnapshot,
    granted: BrickSet,
    /// The bricks that refused the lock because they lack the inode.
    absent: BrickSet,
    had_to_wait: bool,
}

impl LockId {
    fn request(&self, fd: i64, step: LockStep) -> Request<'_> {
        let fd = (fd != ANONYMOUS_FD).then_some(fd);
        match &self.scope {
            Scope::Bytes(start, length) => step.on_range(&self.domain, self.gfid, fd, *start, *length),
            Scope::Name(name) => step.on_name(&self.domain, self.gfid, name),
        }
    }
}

impl BrickLock {
    pub const fn id(&self) -> &LockId {
        &self.id
    }

    /// The connections on which the lock was taken.
    pub const fn connected(&self) -> &ConnectionSnapshot {
        &self.connected
    }

    /// The bricks that still hold the lock.
    pub fn holders(&self) -> BrickSet {
        self.granted.intersection(self.connected.still_connected())
    }

    pub const fn absent(&self) -> BrickSet {
        self.absent
    }

    pub const fn had_to_wait(&self) -> bool {
        self.had_to_wait
    }
}

impl DisperseSet {
    /// Root's credentials with this `pid`, and a lock owner that has not been used.
    pub(super) fn new_owner(&self, pid: i32) -> Caller<'static> {
        let lock_owner = self.transport.new_lock_owner().to_be_bytes().to_vec().into();
        Caller { pid, lock_owner, ..Caller::default() }
    }

    /// Locks a whole inode in `domain`, for a new owner with this `pid`.
    pub(super) async fn lock_inode(
        &self,
        gfid: Gfid,
        domain: &str,
        pid: i32,
        kind: LockKind,
        waits: bool,
    ) -> Result<BrickLock> {
        let owner = self.new_owner(pid);
        let id = LockId { gfid, domain: domain.into(), scope: Scope::Bytes(0, 0), owner };
        self.lock_bricks(id, kind, waits).await
    }

    /// Takes a lock on all connected bricks. Fails with EAGAIN if it is taken, unless the caller `waits`.
    pub(super) async fn lock_bricks(&self, id: LockId, kind: LockKind, waits: bool) -> Result<BrickLock> {
        let connected = self.snapshot();
        let target = self.target(id.gfid);
        let ask = |bricks: BrickSet, step: LockStep| {
            let request = |brick: usize| id.request(target.fd(self.numbers[brick]), step);
            self.send(&connected, bricks, &id.owner, request)
        };
        let mut answers = ask(self.all(), LockStep::Try(kind)).await;
        let had_to_wait = !answers.failed_with(Errno::AGAIN).is_empty();
        if had_to_wait {
            ask(answers.succeeded(), LockStep::Unlock).await;
            ensure(waits, Errno::AGAIN)?;
            // All clients wait for the bricks in the same order, so they cannot deadlock.
            answers = Answers::default();
            for brick in self.all().iter() {
                answers.extend(ask(BrickSet::one(brick), LockStep::Wait(kind)).await);
            }
        }
        let granted = answers.succeeded().intersection(connected.still_connected());
        if granted.len() < self.data_bricks() {
            ask(granted, LockStep::Unlock).await;
            let error = answers.error(self.redundancy() + 1);
            return Err(if answers.succeeded() == granted { error } else { Errno::NOTCONN });
        }
        let absent = answers.failed_with(Errno::NOENT).union(answers.failed_with(Errno::STALE));
        Ok(BrickLock { id, connected, granted, absent, had_to_wait })
    }

    /// Sends the requests that release a lock. The result completes when the bricks have replied.
    pub(super) fn unlock_bricks(&self, lock: &BrickLock) -> impl Future<Output = ()> + Send + use<> {
        let target = self.target(lock.id.gfid);
        let request = |brick: usize| lock.id.request(target.fd(self.numbers[brick]), LockStep::Unlock);
        let answers = self.send(&lock.connected, lock.granted, &lock.id.owner, request);
        async move {
            answers.await;
            // A brick must have the descriptor until it has released the lock.
            drop(target);
        }
    }

    /// Waits until the transactions that hold an inode's lock now have ended. The caller may hold other locks.
    pub(super) async fn wait_for_holders(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        let set = Arc::clone(self);
        let (sender, granted) = oneshot::channel::<()>();
        self.transport.spawn(Box::pin(async move {
            if let Ok(lock) = set.lock_inode(gfid, &set.name, 0, LockKind::Write, true).await {
                set.unlock_bricks(&lock).await;
                let _ = sender.send(());
            }
        }));
        match select(granted, self.transport.sleep(OUT_OF_ORDER_WAIT)).await {
            Either::Left((Ok(()), _)) => Ok(()),
            _ => Err(Errno::AGAIN),
        }
    }
}
