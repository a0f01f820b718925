//! Requests, locks and transactions on a subvolume. [`crate::replicate`] documents each. A `request` closure is
//! called with the member's index.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{ANONYMOUS_FD, Request};
use gluster_format::rpc::Caller;

use super::{Dispersed, Subvolume, WHOLE};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::healer_client::{Endpoint, HEALER_PID};
use crate::inode::{Fds, Readable};
use crate::lock_request::LockStep;
use crate::replicate::{HeldLocks, Loc, Lock, LookupResult, Replies, Transaction, TransactionType};
use crate::{Errno, Handle, Inode, Payload, RawReply, Result};

impl Subvolume {
    /// Calls `members` directly, outside any transaction of DHT's.
    pub async fn call<'r>(
        &self,
        members: BrickSet,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) -> Replies {
        match self {
            Self::Replicated(set) => set.call(members, caller, payload, request).await,
            Self::Dispersed(_) if members.is_empty() => Replies::default(),
            Self::Dispersed(it) => Replies::of_one(it.call(caller, payload, request(0)).await),
        }
    }

    /// Calls all connected members. Fails unless a quorum succeeds.
    pub async fn call_quorum<'r>(
        &self,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        let replies = self.call(self.up(), caller, &[], request).await;
        if self.has_quorum(replies.succeeded()) { Ok(replies) } else { Err(replies.error()) }
    }

    /// Like [`Self::call`], but ignores the replies.
    pub fn send<'r>(&self, members: BrickSet, caller: &Caller<'_>, request: impl Fn(usize) -> Request<'r>) {
        match self {
            Self::Replicated(set) => set.send(members, caller, request),
            Self::Dispersed(it) => members.iter().for_each(|member| drop(it.send(caller, request(member)))),
        }
    }

    pub async fn lookup(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        match self {
            Self::Replicated(set) => set.lookup(caller, place).await,
            Self::Dispersed(it) => it.lookup(caller, place).await,
        }
    }

    pub async fn lookup_open(&self, gfid: Gfid, fds: &Fds) -> Result<LookupResult> {
        match self {
            Self::Replicated(set) => set.lookup_open(gfid, fds).await,
            Self::Dispersed(it) => it.lookup_open(gfid, fds).await,
        }
    }

    /// The members with a good copy of the inode.
    pub async fn readable(&self, inode: &Inode) -> Result<Readable> {
        match self {
            Self::Replicated(set) => set.readable(inode).await,
            Self::Dispersed(_) => Ok(Dispersed::readable(WHOLE)),
        }
    }

    pub fn readable_after_create(&self, made: BrickSet) -> Readable {
        self.replicas().map_or(Dispersed::readable(made), |set| set.readable_after_create(made))
    }

    /// Sends a request to one member with a good copy, and returns its index with the reply.
    pub async fn read_from<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        counter: TransactionType,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<(usize, RawReply)> {
        match self {
            Self::Replicated(set) => set.read_from(inode, caller, counter, request).await,
            Self::Dispersed(it) => Ok((0, it.call_until_steady(caller, &[], || Ok(request(0))).await?)),
        }
    }

    pub async fn read<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        counter: TransactionType,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<RawReply> {
        Ok(self.read_from(inode, caller, counter, request).await?.1)
    }

    /// Changes a file's data, in `replicate/write.rs` or `disperse/write.rs`. Each attempt is sent only if `precondition` holds.
    pub async fn write<'r>(
        &self,
        file: (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: Payload<'_>,
        precondition: impl Fn() -> Result<()>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<RawReply> {
        match self {
            Self::Replicated(set) => {
                set.write(file, caller, payload, precondition, request).await?.into_best(BrickSet::NONE)
            }
            Self::Dispersed(it) => {
                it.call_until_steady(caller, &payload, || precondition().map(|()| request(0))).await
            }
        }
    }

    pub fn write_xdata(&self) -> Dict<'static> {
        self.replicas().map(|set| set.write_xdata()).unwrap_or_default()
    }

    pub async fn transact<'r>(
        &self,
        caller: &Caller<'_>,
        transaction: Transaction<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        match self {
            Self::Replicated(set) => set.transact(caller, transaction, request).await,
            Self::Dispersed(it) => it.transact(it.snapshot(), caller, request(0)).await,
        }
    }

    /// Fails with ENOTCONN unless `is_allowed` holds once the transaction has its locks.
    pub async fn transact_if<'r>(
        &self,
        caller: &Caller<'_>,
        transaction: Transaction<'_>,
        is_allowed: impl Fn() -> bool,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        match self {
            Self::Replicated(set) => set.transact_if(caller, transaction, is_allowed, request).await,
            Self::Dispersed(it) => {
                let connected = it.lock(None, Vec::new()).await?.connected;
                ensure(is_allowed(), Errno::NOTCONN)?;
                it.transact(connected, caller, request(0)).await
            }
        }
    }

    pub async fn transact_locked<'r>(
        &self,
        held: &HeldLocks<'_>,
        caller: &Caller<'_>,
        transaction: &Transaction<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        match self {
            Self::Replicated(set) => set.transact_locked(held, caller, transaction, request).await,
            Self::Dispersed(it) => it.transact(held.connected.clone(), caller, request(0)).await,
        }
    }

    pub fn lock_as_internal_client(&self, pid: i32) {
        match self {
            Self::Replicated(set) => set.lock_as_internal_client(pid),
            Self::Dispersed(it) => it.lock_as_internal_client(pid),
        }
    }

    pub async fn lock<'a>(&self, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        match self {
            Self::Replicated(set) => set.lock(locks).await,
            Self::Dispersed(it) => it.lock(None, locks).await,
        }
    }

    pub async fn lock_without_delaying_unlink<'a>(&self, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        match self {
            Self::Replicated(set) => set.lock_without_delaying_unlink(lock).await,
            Self::Dispersed(it) => it.lock(Some(HEALER_PID), vec![lock]).await,
        }
    }

    /// Whether the locks have excluded other clients ever since they were taken.
    pub fn still_holds(&self, held: &HeldLocks<'_>) -> bool {
        self.has_quorum(held.members.intersection(held.connected.still_connected()))
    }

    pub fn unlock(&self, held: HeldLocks<'_>) {
        match self {
            Self::Replicated(set) => set.unlock(held),
            Self::Dispersed(it) => it.unlock(held),
        }
    }

    /// Releases one lock and waits for the replies.
    pub async fn unlock_one(&self, owner: &Caller<'_>, members: BrickSet, lock: &Lock<'_>) {
        self.call(members, owner, &[], |member| lock.request(LockStep::Unlock, member)).await;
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
            Self::Dispersed(it) => it.set.yield_lock(gfid, domain),
        }
    }

    /// Reopens files on reconnected bricks that are not members of their own.
    pub async fn reopen_hidden(&self) {
        if let Some(set) = self.disperse_set() {
            set.reopen_files().await;
        }
    }

    /// Fails with EBADFD if a POSIX lock has been lost on bricks that are not members of their own.
    pub fn check_hidden_locks(&self, gfid: Gfid, fds: &Fds) -> Result<()> {
        self.disperse_set().map_or(Ok(()), |set| set.check_locks(gfid, fds[0]))
    }

    /// Takes an open file over from the `previous` graph's subvolume, and returns its descriptors and their connections.
    pub async fn adopt(&self, previous: &Self, old: &Handle) -> (Vec<i64>, ConnectionSnapshot) {
        let fds = old.fds();
        let known = old.connected();
        let mut connected = self.snapshot_connections();
        if let Some((set, previous)) = self.disperse_set().zip(previous.disperse_set()) {
            if !set.adopt_file(previous, old.inode.gfid, fds[0]).await {
                // The next use opens the file again.
                connected.epoch = 0;
                connected.connections = vec![None];
            }
            return (fds.to_vec(), connected);
        }
        let before = previous.brick_numbers();
        let now = self.brick_numbers();
        let places = || now.iter().map(|brick| before.iter().position(|other| other == brick));
        connected.connections = places().map(|place| known.connections[place?]).collect();
        // Mark the snapshot stale, so that the file is opened on any new bricks.
        connected.epoch = 0;
        (places().map(|place| place.map_or(ANONYMOUS_FD, |place| (*fds)[place])).collect(), connected)
    }
}
