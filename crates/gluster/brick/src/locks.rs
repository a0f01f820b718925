//! `features/locks`: GlusterFS's internal inode and entry locks (INODELK, ENTRYLK), which are grouped in
//! domains, and applications' POSIX locks (LK).
//!
//! This module never blocks and does no I/O. A blocked request leaves a [`PendingReply`], which is returned
//! by the operation that unblocks it.
//!
//! Invariants, checked under debug assertions:
//! - Granted locks do not conflict.
//! - A request is blocked only while a lock conflicts with it.
//! - Each client's count is the number of its granted and blocked locks.

mod clear;
mod counts;
mod dump;
mod entry;
mod expired;
mod file_access;
mod owner;
mod posix;
mod queue;
mod range;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::time::Duration;

use gluster_format::fop::{EntryLockCommand, Lk, LockCommand, LockKind, LockRange, RETAKE_LOCK};
use gluster_format::{Gfid, lock_domain};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use crate::callback::Upcall;
use crate::client::ClientId;
use crate::outcome::encode_reply;
use crate::response::PendingReply;
use counts::LockCounts;
use entry::EntryLock;
use expired::ExpiredLocks;
use posix::PosixLocks;
use queue::Queue;
use range::{InodeLock, Range};

pub(crate) use clear::{Cleared, Selection};
pub use file_access::FileAccess;
pub use owner::Owner;
pub use posix::PosixLock;

/// The maximum number of granted and blocked locks per client. A client that floods the table harms only
/// itself.
const LOCKS_MAX: usize = 64 << 10;

/// How many of a queue's oldest blocked requests are checked after each step.
const CHECKED_WAITERS_MAX: usize = 16;

/// The xdata key whose lowest bit makes a POSIX lock mandatory (`GF_LK_MANDATORY`).
const LOCK_MODE: &str = "glusterfs.lk.lkmode";

#[derive(Debug, Eq, PartialEq)]
pub enum LockResult {
    /// The lock was granted or released. Holds the replies to any blocked lock requests that were granted as
    /// a result.
    Done(Vec<PendingReply>),
    /// The request is queued until the lock is free. Holds contention upcalls for the current holders.
    Blocked(Vec<Upcall>),
    /// A non-blocking lock request was refused because it conflicts. Holds the upcalls that tell the current
    /// holders about the contention.
    Busy(Vec<Upcall>),
}

/// The fields common to INODELK and ENTRYLK requests.
#[derive(Debug)]
pub struct LockRequest<'a> {
    pub gfid: Gfid,
    /// The lock domain. Locks in different domains never conflict.
    pub domain: &'a [u8],
    pub owner: Owner,
    /// The pid from the RPC header.
    pub pid: u32,
    /// The reply to send if the request blocks and is granted later.
    pub pending_reply: PendingReply,
    /// The minimum interval between contention upcalls for one lock. `None` disables them.
    pub contention_interval: Option<Duration>,
}

#[derive(Debug, Default)]
struct InodeLocks {
    inodelks: HashMap<Vec<u8>, Queue<InodeLock>>,
    entrylks: HashMap<Vec<u8>, Queue<EntryLock>>,
    posix: PosixLocks,
}

impl InodeLocks {
    /// The number of granted and blocked locks of all kinds.
    fn len(&self) -> usize {
        self.internal_len() + self.posix.all().count()
    }

    /// The number of granted and blocked INODELKs and ENTRYLKs.
    fn internal_len(&self) -> usize {
        let ranges: usize = self.inodelks.values().map(Queue::len).sum();
        let entries: usize = self.entrylks.values().map(Queue::len).sum();
        ranges + entries
    }

    fn check_waiters(&self) {
        if cfg!(debug_assertions) {
            self.inodelks.values().for_each(Queue::check_waiters);
            self.entrylks.values().for_each(Queue::check_waiters);
            self.posix.check_waiters();
        }
    }
}

/// The name under which `queues` has the locks of `domain`.
fn key_of<'a, L>(queues: &'a HashMap<Vec<u8>, Queue<L>>, domain: &'a [u8]) -> &'a [u8] {
    queues.keys().find(|key| lock_domain::is_same(key, domain)).map_or(domain, Vec::as_slice)
}

fn queue_of<'a, L>(queues: &'a mut HashMap<Vec<u8>, Queue<L>>, domain: &[u8]) -> &'a mut Queue<L> {
    queues.entry(key_of(queues, domain).to_vec()).or_default()
}

#[derive(Debug, Default)]
struct LockTable {
    inodes: HashMap<Gfid, InodeLocks>,
    counts: LockCounts,
    mounts: HashMap<ClientId, u64>,
    expired: ExpiredLocks,
}

/// The lock table of a brick. It has an entry only for inodes with granted or blocked locks.
#[derive(Debug, Default)]
pub struct Locks(Mutex<LockTable>);

impl Locks {
    fn table(&self) -> MutexGuard<'_, LockTable> {
        self.0.lock()
    }

    /// Calls `run` on one inode's locks, and counts the INODELKs and ENTRYLKs that it adds or removes as the
    /// client's. Fails with ENOLCK if
    /// `is_acquiring` is set and the client already has the maximum number of locks.
    fn with_inode<T>(
        &self,
        gfid: Gfid,
        client: ClientId,
        is_acquiring: bool,
        run: impl FnOnce(&mut InodeLocks, &mut LockCounts) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mut table = self.table();
        let LockTable { inodes, counts, .. } = &mut *table;
        if is_acquiring && counts.of(client) >= LOCKS_MAX {
            return Err(Errno::NOLCK);
        }
        let inode = inodes.entry(gfid).or_default();
        let on_other_inodes = cfg!(debug_assertions).then(|| counts.total() - inode.len());
        let before = inode.internal_len();
        let outcome = run(inode, counts);
        inode.inodelks.retain(|_, queue| !queue.is_empty());
        inode.entrylks.retain(|_, queue| !queue.is_empty());
        counts.adjust(client, before, inode.internal_len());
        debug_assert_eq!(
            on_other_inodes,
            counts.total().checked_sub(inode.len()),
            "the lock counts have drifted"
        );
        inode.check_waiters();
        if inode.len() == 0 {
            inodes.remove(&gfid);
        }
        outcome
    }

    /// Handles INODELK: locks or unlocks a byte range of an inode.
    pub fn inodelk(
        &self,
        claim: LockRequest<'_>,
        requested: &LockRange<'_>,
        command: u32,
    ) -> Result<LockResult, Errno> {
        let command = LockCommand::of(command).ok_or(Errno::INVAL)?;
        let kind = LockKind::of(requested.kind).ok_or(Errno::INVAL)?;
        let range = Range::from_wire(requested).ok_or(Errno::INVAL)?;
        if command == LockCommand::Get {
            return Err(Errno::INVAL);
        }
        let lock = InodeLock {
            owner: claim.owner.clone(),
            range,
            is_write: kind == LockKind::Write,
            pid: requested.pid,
            caller_pid: claim.pid,
        };
        let gfid = claim.gfid;
        let client = claim.owner.client;
        let is_acquiring = kind != LockKind::Unlock;
        let mut domain = claim.domain.to_vec();
        if (requested.start, requested.length) == (METADATA_START, 0) && !domain.ends_with(METADATA) {
            domain.extend_from_slice(METADATA);
        }
        let claim = LockRequest { domain: &domain, ..claim };
        self.with_inode(gfid, client, is_acquiring, |inode, _| {
            let queue = queue_of(&mut inode.inodelks, &domain);
            if is_acquiring {
                queue.acquire(lock, command == LockCommand::SetWait, claim)
            } else {
                queue.release(|held| held.owner == lock.owner && held.range == lock.range)
            }
        })
    }

    /// Handles ENTRYLK: locks or unlocks one name in a directory, or all names if `name` is empty.
    pub fn entrylk(&self, claim: LockRequest<'_>, name: &[u8], command: u32) -> Result<LockResult, Errno> {
        let command = EntryLockCommand::of(command).ok_or(Errno::INVAL)?;
        let name = (!name.is_empty()).then(|| name.to_vec());
        let lock = EntryLock { owner: claim.owner.clone(), name };
        let gfid = claim.gfid;
        let client = claim.owner.client;
        let is_acquiring = command != EntryLockCommand::Unlock;
        self.with_inode(gfid, client, is_acquiring, |inode, _| {
            let queue = queue_of(&mut inode.entrylks, claim.domain);
            if is_acquiring {
                queue.acquire(lock, command == EntryLockCommand::Lock, claim)
            } else {
                queue.release(|held| held.owner == lock.owner && held.name == lock.name)
            }
        })
    }

    /// Handles LK, which carries applications' fcntl(2) and flock(2) locks. For `Get`, also returns the
    /// conflicting lock, if any. With `preempts`, conflicting locks are removed.
    pub fn posix_lock(
        &self,
        request: &Lk<'_>,
        owner: Owner,
        preempts: bool,
        pending_reply: PendingReply,
    ) -> Result<(LockResult, Option<PosixLock>), Errno> {
        let gfid = request.gfid;
        let fd = request.fd;
        let requested = &request.range;
        let command = LockCommand::of(request.command).ok_or(Errno::INVAL)?;
        let is_mandatory = request.xdata.number(LOCK_MODE).is_some_and(|mode| mode & 1 != 0);
        let kind = LockKind::of(requested.kind).ok_or(Errno::INVAL)?;
        let range = Range::from_wire(requested).ok_or(Errno::INVAL)?;
        let client = owner.client;
        let is_acquiring = kind != LockKind::Unlock;
        let mount = self.table().mounts.get(&client).copied();
        let requested = PosixLock { owner, range, kind, pid: requested.pid, fd, mount, is_mandatory };
        if request.xdata.contains(RETAKE_LOCK) && self.table().expired.is_broken(&gfid, &requested) {
            return Err(Errno::AGAIN);
        }
        let outcome = self.with_inode(gfid, client, is_acquiring, |inode, counts| match command {
            LockCommand::Get => {
                Ok((LockResult::Done(Vec::new()), inode.posix.conflicting(&requested).cloned()))
            }
            command => {
                if preempts {
                    inode.posix.preempt(&requested, counts);
                }
                let verdict = inode.posix.set(
                    requested.clone(),
                    command == LockCommand::SetWait,
                    pending_reply,
                    counts,
                )?;
                Ok((verdict, None))
            }
        })?;
        if is_acquiring && command != LockCommand::Get {
            self.table().expired.note_lock(&gfid, &requested);
        }
        Ok(outcome)
    }

    /// Cancels an owner's blocked POSIX lock requests for exactly this range, and returns their pending
    /// replies.
    pub fn interrupt(&self, gfid: Gfid, owner: &Owner, range: &LockRange<'_>) -> Vec<PendingReply> {
        let Some(range) = Range::from_wire(range) else { return Vec::new() };
        let is_selected = |lock: &PosixLock| lock.owner == *owner && lock.range == range;
        self.with_inode(gfid, owner.client, false, |inode, counts| {
            Ok(inode.posix.interrupt(counts, is_selected))
        })
        .unwrap_or_default()
    }

    /// Handles FLUSH: closing a file releases all of the owner's POSIX locks on it (fcntl(2)).
    pub fn flush(&self, gfid: &Gfid, owner: &Owner) -> Vec<PendingReply> {
        let is_selected = |lock: &PosixLock| lock.owner == *owner;
        self.with_inode(*gfid, owner.client, false, |inode, counts| {
            Ok(inode.posix.release(counts, is_selected))
        })
        .unwrap_or_default()
    }

    /// Handles RELEASE: drops the POSIX locks that were requested through this descriptor (flock(2)). Its blocked
    /// requests fail with EAGAIN, so that a client which has followed the file to another subvolume asks there.
    pub fn release(&self, gfid: &Gfid, client: ClientId, fd: i64) -> Vec<PendingReply> {
        let is_selected = |lock: &PosixLock| lock.owner.client == client && lock.fd == fd;
        self.with_inode(*gfid, client, false, |inode, counts| {
            let mut replies = inode.posix.interrupt(counts, is_selected);
            for cancelled in &mut replies {
                cancelled.reply = encode_reply::<LockRange<'_>>(Err(Errno::AGAIN.into()));
            }
            replies.extend(inode.posix.release(counts, is_selected));
            Ok(replies)
        })
        .unwrap_or_default()
    }

    /// Records that the connection `client` belongs to the client mount with the id `mount`. POSIX locks can
    /// be transferred to another connection only after this.
    pub(crate) fn identify(&self, client: ClientId, mount: u64) {
        self.table().mounts.insert(client, mount);
    }

    /// Whether the connection belongs to one of Lockstep's mounts.
    pub(crate) fn is_mount(&self, client: ClientId) -> bool {
        self.table().mounts.contains_key(&client)
    }

    /// Transfers a client's granted POSIX locks to another client. Returns their number, or `None` if `from`
    /// has not identified its mount.
    pub(crate) fn transfer_posix_locks(&self, from: ClientId, to: ClientId) -> Option<usize> {
        let mut table = self.table();
        table.mounts.get(&from)?;
        let moved = table.inodes.values_mut().map(|inode| inode.posix.transfer(from, to)).sum();
        table.counts.adjust(from, moved, 0);
        table.counts.adjust(to, 0, moved);
        Some(moved)
    }

    /// Drops all granted and blocked locks of a disconnected client. Returns the replies to the requests that
    /// this unblocks.
    pub fn remove_client(&self, client: ClientId) -> Vec<PendingReply> {
        let mut unblocked = Vec::new();
        let is_gone = |owner: &Owner| owner.client == client;
        let mut table = self.table();
        table.mounts.remove(&client);
        let LockTable { inodes, counts, expired, .. } = &mut *table;
        for (gfid, inode) in inodes {
            for (lock, _) in
                inode.posix.all().filter(|(it, is_held)| *is_held && it.mount.is_some() && is_gone(&it.owner))
            {
                let is_awaited = inode.posix.all().any(|(other, _)| other.conflicts(lock));
                expired.add(*gfid, lock.clone(), is_awaited);
            }
            let before = inode.internal_len();
            for queue in inode.inodelks.values_mut() {
                unblocked.extend(queue.remove(|lock| is_gone(&lock.owner)));
            }
            for queue in inode.entrylks.values_mut() {
                unblocked.extend(queue.remove(|lock| is_gone(&lock.owner)));
            }
            counts.adjust(client, before, inode.internal_len());
            unblocked.extend(inode.posix.remove(counts, |lock| is_gone(&lock.owner)));
            inode.inodelks.retain(|_, queue| !queue.is_empty());
            inode.entrylks.retain(|_, queue| !queue.is_empty());
            inode.check_waiters();
        }
        counts.forget(client);
        table.inodes.retain(|_, inode| inode.len() > 0);
        unblocked.retain(|pending_reply| pending_reply.client != client);
        unblocked
    }

    /// Whether another client holds or waits for an INODELK or ENTRYLK on an inode.
    pub fn has_other_clients(&self, gfid: &Gfid, client: ClientId) -> bool {
        self.table().inodes.get(gfid).is_some_and(|inode| {
            inode.inodelks.values().any(|queue| queue.count(|lock| lock.owner.client != client) > 0)
                || inode.entrylks.values().any(|queue| queue.count(|lock| lock.owner.client != client) > 0)
        })
    }

    /// Counts granted and blocked INODELKs in one domain, or in the domain that has the most if `domain` is
    /// `None`.
    pub fn inodelk_count(&self, gfid: &Gfid, domain: Option<&[u8]>) -> usize {
        let table = self.table();
        let Some(inode) = table.inodes.get(gfid) else { return 0 };
        match domain {
            Some(domain) => inode.inodelks.get(key_of(&inode.inodelks, domain)).map_or(0, Queue::len),
            None => inode.inodelks.values().map(Queue::len).max().unwrap_or(0),
        }
    }

    /// Counts granted and blocked POSIX locks. GlusterFS's rebalance process migrates a file only if it learns that
    /// there are none.
    pub fn posix_count(&self, gfid: &Gfid) -> usize {
        self.table().inodes.get(gfid).map_or(0, |inode| inode.posix.all().count())
    }

    /// Counts granted and blocked ENTRYLKs that cover `name` (any name if `None`), in the domain that has the
    /// most.
    pub fn entrylk_count(&self, gfid: &Gfid, name: Option<&[u8]>) -> usize {
        let table = self.table();
        let Some(inode) = table.inodes.get(gfid) else { return 0 };
        let of_name = |lock: &EntryLock| match name {
            Some(name) => lock.name.as_deref().is_none_or(|own| own == name),
            None => true,
        };
        inode.entrylks.values().map(|queue| queue.count(of_name)).max().unwrap_or(0)
    }
}

/// `LLONG_MAX - 1`. A lock from this offset is a metadata lock. It goes into a separate domain so that it
/// does not conflict with data locks (`_pl_convert_volume_for_special_range`).
const METADATA_START: u64 = i64::MAX as u64 - 1;
const METADATA: &[u8] = b":metadata";
