//! A disperse set as a subvolume. The set runs its own transactions, so each of DHT's operations is one request.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use futures_channel::oneshot;
use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{FStat, PrePost, Reply, Request};
use gluster_format::rpc::Caller;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::{ConnectionSnapshot, SetConnection};
use crate::detach::Detach;
use crate::disperse::DisperseSet;
use crate::errno::ensure;
use crate::healer_client::Endpoint;
use crate::inode::{FILE, Fds, Readable, ReadableEpoch, RequestedXattrs, kind};
use crate::lock_request::LockStep;
use crate::replicate::{HeldLocks, Loc, Lock, LookupResult, Replies};
use crate::{Errno, RawReply, Result, Transport, graph};

/// The only member of a dispersed subvolume: the set as a whole.
pub(super) const WHOLE: BrickSet = BrickSet::one(0);

pub(crate) struct Dispersed {
    pub(super) set: Arc<DisperseSet>,
    pub(super) name: String,
    pub(super) alias: String,
    pub(super) requested_xattrs: &'static [&'static str],
    pub(super) has_strict_locks: bool,
    transport: Arc<dyn Transport>,
    connection: SetConnection,
    lock_pid: AtomicI32,
}

impl Endpoint for &Dispersed {
    fn send(&self, caller: &Caller<'_>, request: Request<'_>) -> oneshot::Receiver<RawReply> {
        self.set.submit(caller, request.detach(), &[])
    }
}

impl Dispersed {
    pub(super) fn new(
        subvolume: &graph::Subvolume,
        set: Arc<DisperseSet>,
        transport: Arc<dyn Transport>,
    ) -> Self {
        let own = Arc::clone(&set);
        Self {
            set,
            name: subvolume.name.clone(),
            alias: subvolume.alias.clone(),
            requested_xattrs: subvolume.requested_xattrs,
            has_strict_locks: subvolume.has_strict_locks,
            transport,
            connection: Arc::new(move || own.connection()),
            lock_pid: AtomicI32::new(0),
        }
    }

    pub(super) fn snapshot(&self) -> ConnectionSnapshot {
        ConnectionSnapshot::of_set(self.transport.epoch(), &self.connection)
    }

    pub(super) async fn call(
        &self,
        caller: &Caller<'_>,
        payload: &[u8],
        request: Request<'_>,
    ) -> Result<RawReply> {
        RawReply::receive(self.set.submit(caller, request.detach(), payload)).await
    }

    /// Fails with ENOTCONN if the connection has changed, and with it the locks and descriptors.
    pub(super) async fn call_on(
        &self,
        connected: &ConnectionSnapshot,
        caller: &Caller<'_>,
        request: Request<'_>,
    ) -> Result<RawReply> {
        ensure(connected.is_still_connected(0), Errno::NOTCONN)?;
        self.call(caller, &[], request).await
    }

    /// Repeats a read or write that has failed while bricks connected or disconnected.
    pub(super) async fn call_until_steady<'r>(
        &self,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn() -> Result<Request<'r>>,
    ) -> Result<RawReply> {
        loop {
            let epoch = self.transport.epoch();
            match self.call(caller, payload, request()?).await {
                Err(Errno::IO | Errno::NOTCONN) if self.transport.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    pub(super) async fn transact(
        &self,
        connected: ConnectionSnapshot,
        caller: &Caller<'_>,
        request: Request<'_>,
    ) -> Result<Replies> {
        let mut replies = Replies::of_one(Ok(self.call_on(&connected, caller, request).await?));
        replies.connected = Some(connected);
        Ok(replies)
    }

    pub(super) fn readable(members: BrickSet) -> Readable {
        Readable::new(members, members, ReadableEpoch::default())
    }

    fn lookup_xdata(&self) -> Dict<'static> {
        LookupResult::xattrs(self.requested_xattrs).collect()
    }

    fn lookup_result(&self, reply: &Reply<'_, PrePost>) -> LookupResult {
        let mut found = LookupResult::new(reply, Self::readable(WHOLE));
        if !self.requested_xattrs.is_empty() && kind(found.attributes.mode) == FILE {
            found.requested = RequestedXattrs::new(self.requested_xattrs, [(0, &reply.xdata)], true);
        }
        found
    }

    pub(super) async fn lookup(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        let request = place.request(self.lookup_xdata()).detach();
        Ok(self.lookup_result(&RawReply::receive(self.set.submit(caller, request, &[])).await?.decode()?.0))
    }

    pub(super) async fn lookup_open(&self, gfid: Gfid, fds: &Fds) -> Result<LookupResult> {
        let request = Request::FStat(FStat { gfid, fd: fds[0], xdata: self.lookup_xdata() });
        let answer = RawReply::receive(self.set.submit(&Caller::default(), request, &[])).await?;
        Ok(self.lookup_result(&LookupResult::decode_fstat(&answer)?))
    }

    pub(super) fn lock_as_internal_client(&self, pid: i32) {
        self.lock_pid.store(pid, Ordering::Relaxed);
    }

    /// Takes `locks` in order under a new lock owner, with `pid` instead of the process's usual one.
    pub(super) async fn lock<'a>(&self, pid: Option<i32>, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        let lock_owner = self.transport.new_lock_owner().to_be_bytes().to_vec().into();
        let pid = pid.unwrap_or(self.lock_pid.load(Ordering::Relaxed));
        let owner = Caller { pid, lock_owner, ..Caller::default() };
        let mut held = HeldLocks { owner, members: WHOLE, connected: self.snapshot(), locks: Vec::new() };
        let is_connected =
            |held: &HeldLocks<'_>| ensure(held.connected.is_still_connected(0), Errno::NOTCONN);
        is_connected(&held)?;
        for lock in locks {
            let ask = |step| self.call_on(&held.connected, &held.owner, lock.request(step, 0));
            let mut granted = ask(LockStep::Try(lock.kind())).await.map(drop);
            if granted == Err(Errno::AGAIN) {
                granted = ask(LockStep::Wait(lock.kind())).await.map(drop);
            }
            if let Err(errno) = granted.and_then(|()| is_connected(&held)) {
                self.unlock(held);
                return Err(errno);
            }
            held.locks.push((lock, WHOLE));
        }
        Ok(held)
    }

    pub(super) fn unlock(&self, held: HeldLocks<'_>) {
        for (lock, _) in held.locks.iter().rev().filter(|_| held.connected.is_still_connected(0)) {
            drop(self.send(&held.owner, lock.request(LockStep::Unlock, 0)));
        }
    }
}
