//! `features/locks`: GlusterFS's internal inode and entry locks (INODELK, ENTRYLK), which are grouped in
//! domains, and applications' POSIX locks (LK).
//!
//! This module never blocks and does no I/O. A blocked request leaves a [`PendingReply`], which is returned
//! by the operation that unblocks it.

mod dump;
mod entry;
mod owner;
mod program;
mod queue;
mod range;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::{EntryLockCommand, LockCommand, LockKind, LockRange};
use rustix::io::Errno;

pub use owner::{ClientId, Owner, Ticket};
pub use program::Held;

use entry::EntryLock;
use program::ProgramLocks;
use queue::Queue;
use range::{Range, RangeLock};

use crate::notice::Notice;

/// The maximum number of granted and blocked locks per client. A client that floods the table harms only
/// itself.
const LOCKS_MAX: usize = 64 << 10;

/// The result of a lock or unlock request.
#[derive(Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The lock was granted or released. Holds the replies to the requests that this unblocked.
    Done(Vec<Ticket>),
    /// The request is queued until the lock is free. Holds contention upcalls for the current holders.
    Waits(Vec<Notice>),
    /// A non-blocking request conflicts. Holds contention upcalls for the current holders.
    Taken(Vec<Notice>),
}

/// The fields common to INODELK and ENTRYLK requests.
#[derive(Debug)]
pub struct Claim<'a> {
    pub gfid: Gfid,
    /// Locks in different domains never conflict.
    pub domain: &'a [u8],
    pub owner: Owner,
    /// The pid from the RPC header.
    pub pid: u32,
    /// The reply to send if the request blocks and is granted later.
    pub ticket: Ticket,
    /// The minimum interval between contention upcalls for one lock. `None` disables them.
    pub pause: Option<Duration>,
}

#[derive(Debug, Default)]
struct OfInode {
    ranges: HashMap<Vec<u8>, Queue<RangeLock>>,
    entries: HashMap<Vec<u8>, Queue<EntryLock>>,
    program: ProgramLocks,
}

impl OfInode {
    /// The number of granted and blocked locks of all kinds.
    fn len(&self) -> usize {
        let ranges: usize = self.ranges.values().map(Queue::len).sum();
        let entries: usize = self.entries.values().map(Queue::len).sum();
        ranges + entries + self.program.all().count()
    }
}

#[derive(Debug, Default)]
struct All {
    inodes: HashMap<Gfid, OfInode>,
    /// The number of granted and blocked locks per client.
    counts: HashMap<ClientId, usize>,
    mounts: HashMap<ClientId, u64>,
}

/// The lock table of a brick. It has an entry only for inodes with granted or blocked locks.
#[derive(Debug, Default)]
pub struct Locks(Mutex<All>);

impl Locks {
    fn all(&self) -> MutexGuard<'_, All> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `run` on one inode's locks and updates the client's lock count. Fails with ENOLCK if a client at
    /// its limit acquires another lock.
    fn on<T>(
        &self,
        gfid: Gfid,
        client: ClientId,
        is_taken: bool,
        run: impl FnOnce(&mut OfInode) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mut all = self.all();
        let All { inodes, counts, .. } = &mut *all;
        let count = counts.entry(client).or_default();
        if is_taken && *count >= LOCKS_MAX {
            return Err(Errno::NOLCK);
        }
        let inode = inodes.entry(gfid).or_default();
        let before = inode.len();
        let outcome = run(inode);
        inode.ranges.retain(|_, queue| !queue.is_empty());
        inode.entries.retain(|_, queue| !queue.is_empty());
        let after = inode.len();
        if after == 0 {
            inodes.remove(&gfid);
        }
        *count = (*count + after).saturating_sub(before);
        outcome
    }

    /// Handles INODELK: locks or unlocks a byte range of an inode.
    pub fn range(&self, claim: Claim<'_>, wanted: &LockRange<'_>, command: u32) -> Result<Verdict, Errno> {
        let command = LockCommand::of(command).ok_or(Errno::INVAL)?;
        let kind = LockKind::of(wanted.kind).ok_or(Errno::INVAL)?;
        let range = Range::of(wanted).ok_or(Errno::INVAL)?;
        if command == LockCommand::Get {
            return Err(Errno::INVAL);
        }
        let lock = RangeLock {
            owner: claim.owner.clone(),
            range,
            is_write: kind == LockKind::Write,
            pids: (wanted.pid, claim.pid),
        };
        let (gfid, client, is_taken) = (claim.gfid, claim.owner.client, kind != LockKind::Unlock);
        let mut domain = claim.domain.to_vec();
        if (wanted.start, wanted.length) == (METADATA_START, 0) && !domain.ends_with(METADATA) {
            domain.extend_from_slice(METADATA);
        }
        let claim = Claim { domain: &domain, ..claim };
        self.on(gfid, client, is_taken, |inode| {
            let queue = inode.ranges.entry(domain.clone()).or_default();
            if is_taken {
                queue.take(lock, command == LockCommand::SetWait, claim)
            } else {
                queue.release(|held| held.owner == lock.owner && held.range == lock.range)
            }
        })
    }

    /// Handles ENTRYLK: locks or unlocks one name in a directory, or all names if `name` is empty.
    pub fn entry(&self, claim: Claim<'_>, name: &[u8], command: u32) -> Result<Verdict, Errno> {
        let command = EntryLockCommand::of(command).ok_or(Errno::INVAL)?;
        let name = (!name.is_empty()).then(|| name.to_vec());
        let lock = EntryLock { owner: claim.owner.clone(), name };
        let (gfid, client, is_taken) = (claim.gfid, claim.owner.client, command != EntryLockCommand::Unlock);
        self.on(gfid, client, is_taken, |inode| {
            let queue = inode.entries.entry(claim.domain.to_vec()).or_default();
            if is_taken {
                queue.take(lock, command == EntryLockCommand::Lock, claim)
            } else {
                queue.release(|held| held.owner == lock.owner && held.name == lock.name)
            }
        })
    }

    /// Handles LK, which carries applications' fcntl(2) and flock(2) locks. For `Get`, also returns the
    /// conflicting lock, if any.
    pub fn program(
        &self,
        gfid: Gfid,
        owner: Owner,
        fd: i64,
        wanted: &LockRange<'_>,
        command: LockCommand,
        ticket: Ticket,
    ) -> Result<(Verdict, Option<Held>), Errno> {
        let kind = LockKind::of(wanted.kind).ok_or(Errno::INVAL)?;
        let range = Range::of(wanted).ok_or(Errno::INVAL)?;
        let (client, is_taken) = (owner.client, kind != LockKind::Unlock);
        let mount = self.all().mounts.get(&client).copied();
        let wanted = Held { owner, range, kind, pid: wanted.pid, fd, mount };
        self.on(gfid, client, is_taken, |inode| match command {
            LockCommand::Get => Ok((Verdict::Done(Vec::new()), inode.program.in_the_way(&wanted).cloned())),
            command => {
                let verdict = inode.program.set(wanted, command == LockCommand::SetWait, ticket)?;
                Ok((verdict, None))
            }
        })
    }

    /// Cancels an owner's blocked POSIX lock requests for exactly this range, and returns their pending
    /// replies.
    pub fn interrupt(&self, gfid: Gfid, owner: &Owner, range: &LockRange<'_>) -> Vec<Ticket> {
        let Some(range) = Range::of(range) else { return Vec::new() };
        let is_meant = |lock: &Held| lock.owner == *owner && lock.range == range;
        self.on(gfid, owner.client, false, |inode| Ok(inode.program.interrupt(is_meant))).unwrap_or_default()
    }

    /// Handles FLUSH: closing a file releases all of the owner's POSIX locks on it (fcntl(2)).
    pub fn flush(&self, gfid: &Gfid, owner: &Owner) -> Vec<Ticket> {
        let is_meant = |lock: &Held| lock.owner == *owner;
        self.on(*gfid, owner.client, false, |inode| Ok(inode.program.release(is_meant))).unwrap_or_default()
    }

    /// Handles RELEASE: drops the POSIX locks that were requested through this descriptor (flock(2)).
    pub fn release(&self, gfid: &Gfid, client: ClientId, fd: i64) -> Vec<Ticket> {
        let is_meant = |lock: &Held| lock.owner.client == client && lock.fd == fd;
        self.on(*gfid, client, false, |inode| Ok(inode.program.forget(is_meant))).unwrap_or_default()
    }

    /// Records which mount a connection belongs to.
    pub(crate) fn identify(&self, client: ClientId, mount: u64) {
        self.all().mounts.insert(client, mount);
    }

    /// Transfers a client's granted POSIX locks to another client. Returns their number, or `None` if `from`
    /// has not identified its mount.
    pub(crate) fn hand_over(&self, from: ClientId, to: ClientId) -> Option<usize> {
        let mut all = self.all();
        all.mounts.get(&from)?;
        Some(all.inodes.values_mut().map(|inode| inode.program.hand_over(from, to)).sum())
    }

    /// Drops all granted and blocked locks of a disconnected client. Returns the replies to the requests that
    /// this unblocks.
    pub fn forget(&self, client: ClientId) -> Vec<Ticket> {
        let mut turns = Vec::new();
        let is_gone = |owner: &Owner| owner.client == client;
        let mut all = self.all();
        all.counts.remove(&client);
        all.mounts.remove(&client);
        for inode in all.inodes.values_mut() {
            for queue in inode.ranges.values_mut() {
                turns.extend(queue.forget(|lock| is_gone(&lock.owner)));
            }
            for queue in inode.entries.values_mut() {
                turns.extend(queue.forget(|lock| is_gone(&lock.owner)));
            }
            turns.extend(inode.program.forget(|lock| is_gone(&lock.owner)));
            inode.ranges.retain(|_, queue| !queue.is_empty());
            inode.entries.retain(|_, queue| !queue.is_empty());
        }
        all.inodes.retain(|_, inode| inode.len() > 0);
        turns.retain(|ticket| ticket.client != client);
        turns
    }

    /// Whether another client holds or waits for an INODELK or ENTRYLK on an inode.
    pub fn has_others(&self, gfid: &Gfid, client: ClientId) -> bool {
        self.all().inodes.get(gfid).is_some_and(|inode| {
            inode.ranges.values().any(|queue| queue.count(|lock| lock.owner.client != client) > 0)
                || inode.entries.values().any(|queue| queue.count(|lock| lock.owner.client != client) > 0)
        })
    }

    /// Counts granted and blocked INODELKs in one domain, or in the domain that has the most if `domain` is
    /// `None`.
    pub fn ranges_count(&self, gfid: &Gfid, domain: Option<&[u8]>) -> usize {
        let all = self.all();
        let Some(inode) = all.inodes.get(gfid) else { return 0 };
        match domain {
            Some(domain) => inode.ranges.get(domain).map_or(0, Queue::len),
            None => inode.ranges.values().map(Queue::len).max().unwrap_or(0),
        }
    }

    /// Counts granted and blocked ENTRYLKs that cover `name` (any name if `None`), in the domain that has the
    /// most.
    pub fn entries_count(&self, gfid: &Gfid, name: Option<&[u8]>) -> usize {
        let all = self.all();
        let Some(inode) = all.inodes.get(gfid) else { return 0 };
        let of_name = |lock: &EntryLock| match name {
            Some(name) => lock.name.as_deref().is_none_or(|own| own == name),
            None => true,
        };
        inode.entries.values().map(|queue| queue.count(of_name)).max().unwrap_or(0)
    }
}

/// `LLONG_MAX - 1`. A lock from this offset is a metadata lock. It goes into a separate domain so that it
/// does not conflict with data locks (`_pl_convert_volume_for_special_range`).
const METADATA_START: u64 = i64::MAX as u64 - 1;
const METADATA: &[u8] = b":metadata";

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;

    use super::*;

    const PAUSE: Duration = Duration::from_secs(3600);

    fn claim(client: u64) -> Claim<'static> {
        let client = ClientId(client);
        let owner = Owner { client, name: b"owner--A".to_vec() };
        let ticket = Ticket { client, xid: 1, answer: Vec::new() };
        Claim { gfid: ROOT, domain: b"dom", owner, pid: 101, ticket, pause: Some(PAUSE) }
    }

    /// The expected bytes were captured from GlusterFS 10.3 for the same requests.
    #[test]
    fn who_has_what_another_wants_is_told_once() {
        let (locks, kind) = (Locks::default(), LockKind::Write as u32);
        let whole = LockRange { kind, pid: 77, ..LockRange::default() };
        let part = LockRange { start: 5, length: 10, ..whole.clone() };
        let (now, waits) = (LockCommand::Set as u32, LockCommand::SetWait as u32);
        assert_eq!(locks.range(claim(1), &whole, now), Ok(Verdict::Done(Vec::new())));
        let Ok(Verdict::Waits(notices)) = locks.range(claim(2), &part, waits) else { panic!("the request should block") };
        let [Notice { client: ClientId(1), arguments, .. }] = &notices[..] else { panic!("{notices:?}") };
        let hex: String = arguments.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "00000000000000000000000000000001\
             0000000100000000000000000000000000000000000000000000004d000000086f776e65722d2d41\
             0000006500000003646f6d0000000000"
        );
        assert_eq!(locks.range(claim(3), &part, now), Ok(Verdict::Taken(Vec::new())));
    }

    #[test]
    fn attributes_change_while_contents_are_locked() {
        let (locks, now) = (Locks::default(), LockCommand::Set as u32);
        let whole = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
        let attributes = LockRange { start: METADATA_START, ..whole.clone() };
        assert_eq!(locks.range(claim(1), &whole, now), Ok(Verdict::Done(Vec::new())));
        assert_eq!(locks.range(claim(2), &attributes, now), Ok(Verdict::Done(Vec::new())));
        assert!(matches!(locks.range(claim(3), &attributes, now), Ok(Verdict::Taken(_))));
        let given_back = LockRange { kind: LockKind::Unlock as u32, ..attributes.clone() };
        assert_eq!(locks.range(claim(2), &given_back, now), Ok(Verdict::Done(Vec::new())));
        assert_eq!(locks.range(claim(3), &attributes, now), Ok(Verdict::Done(Vec::new())));
    }

    #[test]
    fn who_is_interrupted_waits_no_longer() {
        let locks = Locks::default();
        let range = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
        let ask = |client| {
            let Claim { gfid, owner, ticket, .. } = claim(client);
            locks.program(gfid, owner, 3, &range, LockCommand::SetWait, ticket)
        };
        assert_eq!(ask(1), Ok((Verdict::Done(Vec::new()), None)));
        assert_eq!(ask(2), Ok((Verdict::Waits(Vec::new()), None)));
        assert_eq!(locks.interrupt(ROOT, &claim(1).owner, &range), [], "a granted lock cannot be interrupted");
        assert_eq!(locks.interrupt(ROOT, &claim(2).owner, &range), [claim(2).ticket]);
        assert_eq!(locks.forget(ClientId(1)), [], "no request is blocked");
    }

    #[test]
    fn who_has_too_many_gets_no_more_and_others_do() {
        let (locks, now) = (Locks::default(), LockCommand::Set as u32);
        let take = |client, number: u64| {
            let wanted =
                LockRange { kind: LockKind::Write as u32, start: number, length: 1, ..LockRange::default() };
            // One lock per inode. The inodes need not exist.
            let gfid = u128::from(number).to_be_bytes();
            locks.range(Claim { gfid, ..claim(client) }, &wanted, now)
        };
        for number in 0..LOCKS_MAX as u64 {
            assert_eq!(take(1, number), Ok(Verdict::Done(Vec::new())));
        }
        assert_eq!(take(1, u64::MAX - 1), Err(Errno::NOLCK));
        assert_eq!(take(2, u64::MAX - 1), Ok(Verdict::Done(Vec::new())));
        locks.forget(ClientId(1));
        assert_eq!(take(1, 7), Ok(Verdict::Done(Vec::new())));
        assert_eq!(locks.all().inodes.len(), 2);
    }
}
