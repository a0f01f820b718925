//! This client's INODELKs and ENTRYLKs on one brick. No other client has locks on a delegated inode, so a
//! lock that conflicts with none of ours is granted locally. The brick learns of it only if the delegation
//! ends first.

use gluster_format::fop::{EntryLockCommand, LockKind, LockRange, Request};
use gluster_format::lease::Deferred;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, lock_domain};
use rustc_hash::FxHashMap;

use crate::lock_ranges::METADATA_START;

/// The byte range or directory entry that an INODELK or ENTRYLK covers.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Extent {
    /// The start and length of an INODELK.
    Range(u64, u64),
    /// The name of an ENTRYLK; empty for all names.
    Name(Vec<u8>),
}

/// The owner, domain and range or name of a lock, by which an unlock request is matched to it.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Key {
    owner: Vec<u8>,
    domain: Vec<u8>,
    extent: Extent,
}

#[derive(Clone, Debug)]
pub(super) struct LockRequest {
    gfid: Gfid,
    key: Key,
    kind: LockKind,
}

impl LockRequest {
    fn of(caller: &Caller<'_>, request: &Request<'_>) -> Option<Self> {
        let range = |range: &LockRange<'_>| {
            Some((Extent::Range(range.start, range.length), LockKind::of(range.kind)?))
        };
        let name = |name: &[u8], command| {
            let is_unlock = command == EntryLockCommand::Unlock as u32;
            (Extent::Name(name.to_vec()), if is_unlock { LockKind::Unlock } else { LockKind::Write })
        };
        let (gfid, domain, (extent, kind)) = match request {
            Request::InodeLk(r) => (r.gfid, &r.domain, range(&r.range)?),
            Request::FInodeLk(r) => (r.gfid, &r.domain, range(&r.range)?),
            Request::EntryLk(r) => (r.gfid, &r.domain, name(&r.name, r.command)),
            Request::FEntryLk(r) => (r.gfid, &r.domain, name(&r.name, r.command)),
            _ => return None,
        };
        let key = Key { owner: caller.lock_owner.to_vec(), domain: domain.to_vec(), extent };
        Some(Self { gfid, key, kind })
    }

    /// A false positive is harmless: the brick is then asked.
    fn may_conflict(&self, other: &Self) -> bool {
        const METADATA: Extent = Extent::Range(METADATA_START, 0);
        let overlaps = match (&self.key.extent, &other.key.extent) {
            (Extent::Name(a), Extent::Name(b)) => a == b || a.is_empty() || b.is_empty(),
            (a @ Extent::Range(..), b @ Extent::Range(..)) => (*a == METADATA) == (*b == METADATA),
            _ => false,
        };
        overlaps
            && lock_domain::is_same(&self.key.domain, &other.key.domain)
            && (self.kind, other.kind) != (LockKind::Read, LockKind::Read)
    }
}

#[derive(Debug)]
struct Lock {
    request: LockRequest,
    /// The encoded request of a locally granted lock, until it is sent to the brick.
    unannounced: Option<Deferred<'static>>,
}

/// Tracks each lock from its request until the brick has refused or released it.
#[derive(Debug, Default)]
pub(super) struct Locks(FxHashMap<Gfid, Vec<Lock>>);

impl Locks {
    /// Returns false if the lock may conflict with another of this client.
    pub fn try_grant_locally(&mut self, caller: &Caller<'_>, request: &Request<'_>) -> bool {
        let Some(lock_request) = LockRequest::of(caller, request) else { return false };
        let locks = self.0.entry(lock_request.gfid).or_default();
        let is_free = !locks.iter().any(|lock| lock.request.may_conflict(&lock_request));
        if is_free {
            locks
                .push(Lock { request: lock_request, unannounced: Some(Deferred::new(caller, request, &[])) });
        }
        is_free
    }

    /// Returns whether `request` has released a local lock of which the brick never knew.
    pub fn release(&mut self, caller: &Caller<'_>, request: &Request<'_>) -> bool {
        LockRequest::of(caller, request).is_some_and(|lock_request| {
            lock_request.kind == LockKind::Unlock && self.remove(&lock_request, false)
        })
    }

    fn remove(&mut self, lock_request: &LockRequest, is_announced: bool) -> bool {
        let Some(locks) = self.0.get_mut(&lock_request.gfid) else { return false };
        let is_meant =
            |lock: &Lock| lock.request.key == lock_request.key && lock.unannounced.is_none() == is_announced;
        let Some(at) = locks.iter().position(is_meant) else { return false };
        locks.remove(at);
        if locks.is_empty() {
            self.0.remove(&lock_request.gfid);
        }
        true
    }

    /// Tracks a lock or unlock request that is sent to the brick. For a lock request, the inode's locally
    /// granted locks are first added to `prelude`, the requests sent ahead of it.
    pub fn note_request(
        &mut self,
        caller: &Caller<'_>,
        request: &Request<'_>,
        prelude: &mut Vec<Deferred<'static>>,
    ) -> Option<LockRequest> {
        let lock_request = LockRequest::of(caller, request)?;
        if lock_request.kind != LockKind::Unlock {
            self.announce(&lock_request.gfid, prelude);
            let lock = Lock { request: lock_request.clone(), unannounced: None };
            self.0.entry(lock_request.gfid).or_default().push(lock);
        }
        Some(lock_request)
    }

    pub fn note_reply(&mut self, lock_request: &LockRequest, has_succeeded: bool) {
        if has_succeeded == (lock_request.kind == LockKind::Unlock) {
            self.remove(lock_request, true);
        }
    }

    /// Adds the inode's local locks to `prelude`, so that the brick takes them too.
    pub fn announce(&mut self, gfid: &Gfid, prelude: &mut Vec<Deferred<'static>>) {
        prelude.extend(self.0.get_mut(gfid).into_iter().flatten().filter_map(|lock| lock.unannounced.take()));
    }
}
