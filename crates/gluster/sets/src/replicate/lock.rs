//! INODELK and ENTRYLK locks across a replica set, by which clients exclude each other.

use std::sync::atomic::{AtomicI32, Ordering};

use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Absence;
use super::Replicate;
use crate::brick_set::BrickSet;
use crate::lock::{HeldLocks, Lock, LockStep};
use crate::{Errno, Result};

struct Refusal {
    errno: Errno,
    /// The inode to be locked, if the quorum was missed only because some bricks lack it.
    missing: Option<Gfid>,
}

/// The pid in a replica set's internal lock requests: 0 unless the process is a rebalance. Upstream's bricks
/// delay an UNLINK while another client holds a lock, unless that lock's pid is negative.
#[derive(Default)]
pub(super) struct LockPid(AtomicI32);

impl Replicate {
    /// Sends the negative `pid` of an internal client in all later lock requests; see [`LockPid`].
    pub fn lock_as_internal_client(&self, pid: i32) {
        self.lock_pid.0.store(pid, Ordering::Relaxed);
    }

    /// Credentials for internal operations: root, with a fresh lock owner.
    pub(super) fn internal_caller(&self) -> Caller<'static> {
        let lock_owner = self.transport.new_lock_owner().to_be_bytes().to_vec();
        let pid = self.lock_pid.0.load(Ordering::Relaxed);
        Caller { pid, lock_owner: lock_owner.into(), ..Caller::default() }
    }

    /// Creates a lock owner. Upstream's bricks delay an UNLINK for any INODELK with a non-negative pid. A
    /// healer holds its self-heal lock while it waits for the writers' lock, under which rebalance unlinks
    /// files, so it needs a negative pid to avoid a deadlock.
    fn owner_for(&self, lock: Option<&Lock<'_>>) -> Caller<'static> {
        match lock {
            Some(Lock::Inode { domain, .. }) if self.self_heal.is_heal_domain(domain) => self.healer_caller(),
            _ => self.internal_caller(),
        }
    }

    /// Takes `locks` in order on all connected bricks, under a new lock owner. Fails unless a quorum grants
    /// each, because fewer bricks exclude no other client.
    pub async fn lock<'a>(&self, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        self.lock_as(self.owner_for(locks.first()), locks).await
    }

    /// Takes a lock whose holder may wait for a migration of the file, and which therefore must not delay the
    /// migration's UNLINK: see [`Self::owner_for`].
    pub async fn lock_without_delaying_unlink<'a>(&self, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        self.lock_as(self.healer_caller(), vec![lock]).await
    }

    async fn lock_as<'a>(&self, owner: Caller<'static>, locks: Vec<Lock<'a>>) -> Result<HeldLocks<'a>> {
        let mut fills_left = locks.len();
        loop {
            match self.lock_in_order(owner.clone(), &locks).await {
                Err(Refusal { missing: Some(gfid), .. })
                    if fills_left > 0 && Box::pin(self.fill_path(gfid, Absence::Unexplained)).await =>
                {
                    fills_left -= 1
                }
                outcome => return outcome.map_err(|refusal| refusal.errno),
            }
        }
    }

    async fn lock_in_order<'a>(
        &self,
        owner: Caller<'static>,
        locks: &[Lock<'a>],
    ) -> Result<HeldLocks<'a>, Refusal> {
        let connected = self.snapshot_connections();
        let mut held =
            HeldLocks { owner, members: connected.still_connected(), connected, locks: Vec::new() };
        if !self.has_quorum(held.members) {
            return Err(Refusal { errno: Errno::NOTCONN, missing: None });
        }
        for lock in locks {
            let members = match self.lock_one(&held, lock).await {
                Ok(members) => members,
                Err(refusal) => {
                    self.unlock(held);
                    return Err(refusal);
                }
            };
            debug_assert!(members.difference(held.members).is_empty(), "a brick lacks an earlier lock");
            held.members = members;
            held.locks.push((lock.clone(), members));
        }
        Ok(held)
    }

    /// Takes a lock on all of `members` without waiting, or fails with EAGAIN.
    pub async fn try_lock<'a>(&self, members: BrickSet, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        self.try_lock_all(members, &lock).await.map_err(|(errno, _)| errno)
    }

    /// Takes a lock on all of `members`, or fails with EAGAIN if another client holds it on most of them
    /// (`afr_selfheal_tie_breaker_inodelk`). That client then does the work. This waits otherwise.
    pub async fn contend_for_lock<'a>(&self, members: BrickSet, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        // If two healers hold half each, the one with the first brick wins.
        let is_mine = |granted: BrickSet| {
            2 * granted.len() + usize::from(granted.iter().next() == members.iter().next()) > members.len()
        };
        match self.try_lock_all(members, &lock).await {
            Err((Errno::AGAIN, granted)) if is_mine(granted) => self.lock_on(members, lock).await,
            tried => tried.map_err(|(errno, _)| errno),
        }
    }

    /// The error comes with the bricks that had granted the lock.
    async fn try_lock_all<'a>(
        &self,
        members: BrickSet,
        lock: &Lock<'a>,
    ) -> Result<HeldLocks<'a>, (Errno, BrickSet)> {
        let owner = self.owner_for(Some(lock));
        let connected = self.snapshot_connections();
        let request = |member| lock.request(LockStep::Try(lock.kind()), member);
        let tried = self.call(members, &owner, &[], request).await;
        let granted = tried.succeeded();
        let held = HeldLocks { owner, members: granted, connected, locks: vec![(lock.clone(), granted)] };
        if granted == members {
            return Ok(held);
        }
        self.unlock_one(&held.owner, granted, lock).await;
        let is_taken = tried.errors().any(|errno| errno == Errno::AGAIN);
        Err((if is_taken { Errno::AGAIN } else { tried.error() }, granted))
    }

    /// Takes a lock, and fails with ENOTCONN unless exactly the bricks in `members` granted it.
    pub async fn lock_on<'a>(&self, members: BrickSet, lock: Lock<'a>) -> Result<HeldLocks<'a>> {
        // The caller may hold the entry locks that healing a path needs.
        let owner = self.owner_for(Some(&lock));
        let held = self.lock_in_order(owner, &[lock]).await.map_err(|refusal| refusal.errno)?;
        if held.members == members {
            return Ok(held);
        }
        self.unlock(held);
        Err(Errno::NOTCONN)
    }

    async fn lock_one(&self, held: &HeldLocks<'_>, lock: &Lock<'_>) -> Result<BrickSet, Refusal> {
        let ask = |bricks, step| {
            self.call_on(&held.connected, bricks, &held.owner, &[], move |member| lock.request(step, member))
        };
        let mut replies = ask(held.members, LockStep::Try(lock.kind())).await;
        if replies.errors().any(|errno| errno == Errno::AGAIN) {
            // Fall back to blocking locks, one brick at a time. All clients use the same order, so they
            // cannot deadlock.
            ask(replies.succeeded(), LockStep::Unlock).await;
            replies.all.clear();
            for replica in held.members.iter() {
                replies.all.extend(ask(BrickSet::one(replica), LockStep::Wait(lock.kind())).await.all);
            }
        }
        let granted = replies.succeeded().intersection(held.connected.still_connected());
        if self.has_quorum(granted) {
            return Ok(granted);
        }
        ask(granted, LockStep::Unlock).await;
        let missing = self.is_outvoted_by_absence(&replies).then(|| lock.inode());
        Err(Refusal { errno: replies.error(), missing })
    }

    /// Releases one lock and waits for the bricks' replies.
    pub async fn unlock_one(&self, owner: &Caller<'static>, bricks: BrickSet, lock: &Lock<'_>) {
        self.call(bricks, owner, &[], |member| lock.request(LockStep::Unlock, member)).await;
    }

    /// Releases the locks in reverse order, without waiting for replies.
    pub fn unlock(&self, held: HeldLocks<'_>) {
        for (lock, members) in held.locks.iter().rev() {
            let holders = members.intersection(held.connected.still_connected());
            self.send(holders, &held.owner, |member| lock.request(LockStep::Unlock, member));
        }
    }
}
