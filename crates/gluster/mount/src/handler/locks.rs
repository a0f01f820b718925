//! Applications' file locks: blocking, interruption, and the records from which a successor reclaims them.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use fuse::abi::{FileLock, LK_FLOCK, LkIn};
use fuse::{Answer, Errno, Request, Unique};
use futures_channel::oneshot;
use gluster_format::fop::{LockCommand, LockKind, LockRange};
use gluster_format::rpc::Caller;
use jiff::Timestamp;
use rustc_hash::{FxHashMap, FxHashSet};
use shared_memory::{Slot, Table};

use super::admission::Admission;
use super::{Handler, Outcome, to_fuse_errno};

/// The number of unmatched INTERRUPTs to remember, in case their request is about to block.
const EARLY_INTERRUPTS_MAX: usize = 4096;

/// A SETLKW request that waits for a lock.
#[derive(Clone, Copy)]
pub(super) struct BlockedRequest {
    pub number: u64,
    pub node: u64,
    pub uid: u32,
    pub pid: i32,
    pub since: Timestamp,
}

/// The SETLKW requests that are blocked, by request number.
#[derive(Default)]
pub(super) struct Waiters {
    /// One sender for each blocked SETLKW request, by request number. Dropping the sender interrupts that
    /// request.
    waiting: FxHashMap<u64, (BlockedRequest, Option<oneshot::Sender<()>>)>,
    /// The number of pauses and upgrades that are waiting for the running requests.
    suspensions: usize,
    /// The SETLKW requests whose FUSE INTERRUPT arrived while they were still trying to lock without
    /// blocking.
    early: VecDeque<u64>,
}

impl Waiters {
    fn add(&mut self, request: BlockedRequest) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        if !self.early.contains(&request.number) {
            self.waiting.insert(request.number, (request, (self.suspensions == 0).then_some(sender)));
        }
        receiver
    }

    /// Ends the waits, also those that begin before [`Self::resume`], without interrupting their requests.
    pub fn suspend(&mut self) {
        self.suspensions += 1;
        self.waiting.values_mut().for_each(|(_, sender)| *sender = None);
    }

    pub fn resume(&mut self) {
        self.suspensions -= 1;
    }

    pub fn count(&self) -> usize {
        self.waiting.len()
    }

    /// The blocked requests, oldest first.
    pub fn blocked(&self) -> Vec<BlockedRequest> {
        let mut all: Vec<BlockedRequest> = self.waiting.values().map(|(request, _)| *request).collect();
        all.sort_unstable_by_key(|request| request.since);
        all
    }

    pub fn interrupt(&mut self, request: Unique) {
        if self.waiting.remove(&request.number()).is_none() {
            self.early.push_front(request.number());
            self.early.truncate(EARLY_INTERRUPTS_MAX);
        }
    }
}

/// The file locks that applications hold on the mount, mirrored in shared memory so that a restarted daemon
/// can reclaim them. Each record holds the FUSE node ID, file handle, owner, kind, start, length and pid.
pub(super) struct LockRecords {
    by_node: FxHashMap<u64, FxHashMap<[u64; 7], Slot>>,
    table: Table<7>,
}

impl LockRecords {
    pub fn new(table: Table<7>) -> Self {
        let mut by_node = FxHashMap::<_, FxHashMap<_, _>>::default();
        for (slot, record) in table.iter() {
            by_node.entry(record[0]).or_default().insert(record, slot);
        }
        Self { by_node, table }
    }

    fn of_node(&self, node: u64) -> impl Iterator<Item = [u64; 7]> {
        self.by_node.get(&node).into_iter().flat_map(|records| records.keys().copied())
    }

    /// The locks that were taken through a file handle.
    pub fn of(&self, node: u64, fh: u64) -> Vec<LockRange<'static>> {
        let range = |[_, _, number, kind, start, length, pid]: [u64; 7]| LockRange {
            kind: kind as u32,
            whence: 0,
            start,
            length,
            pid: pid as u32,
            owner: owner(number),
        };
        self.of_node(node).filter(|record| record[1] == fh).map(range).collect()
    }

    /// Replaces the shared-memory records of the locks held through a file handle. New records are added
    /// before old ones are removed, so a crash in between loses no lock; the request that the kernel then
    /// resends completes the change.
    pub fn set(&mut self, node: u64, fh: u64, locks: &[LockRange<'_>]) {
        let record = |lock: &LockRange<'_>| {
            let owner = u64::from_be_bytes((*lock.owner).try_into().expect("lock owners are 8 bytes long"));
            [node, fh, owner, lock.kind.into(), lock.start, lock.length, lock.pid.into()]
        };
        let wanted: FxHashSet<_> = locks.iter().map(record).collect();
        let records = self.by_node.entry(node).or_default();
        for record in &wanted {
            records.entry(*record).or_insert_with(|| self.table.insert(*record));
        }
        let released = records.extract_if(|record, _| record[1] == fh && !wanted.contains(record));
        released.for_each(|(_, slot)| self.table.remove(slot));
        if records.is_empty() {
            self.by_node.remove(&node);
        }
    }
}

impl Handler {
    /// Updates the shared-memory records of a file's POSIX locks after a request on `fh`. That request may
    /// also have changed locks taken through the file's other handles.
    pub(super) fn record_locks(&self, node: u64, fh: u64) {
        let mut records = self.locks.lock();
        let others: FxHashSet<_> = records.of_node(node).map(|record| record[1]).collect();
        for fh in std::iter::once(fh).chain(others.into_iter().filter(|other| *other != fh)) {
            if let Ok(file) = self.files.get(fh) {
                records.set(node, fh, &file.handle.locks());
            }
        }
    }

    /// Serves the FUSE requests GETLK and SETLK, which test, take or release a lock without blocking.
    pub(super) async fn lock(
        &self,
        caller: &Caller<'_>,
        node: u64,
        args: &LkIn,
        command: LockCommand,
    ) -> Outcome {
        self.closing.wait_for(node).await;
        let file = self.file(args.fh).await?;
        let range = range(args);
        let caller = Caller { lock_owner: range.owner.clone(), ..caller.clone() };
        let found = file.volume.lock(&caller, &file.handle, command, &range).await.map_err(to_fuse_errno);
        if command != LockCommand::Get {
            self.record_locks(node, args.fh);
            return found.map(|_| Answer::Done);
        }
        let found = found?;
        let kind = match LockKind::of(found.kind) {
            Some(LockKind::Read) => libc::F_RDLCK,
            Some(LockKind::Write) => libc::F_WRLCK,
            _ => libc::F_UNLCK,
        };
        let end =
            if found.length == 0 { i64::MAX as u64 } else { found.start.saturating_add(found.length - 1) };
        Ok(Answer::Lock(FileLock { start: found.start, end, kind: kind as u32, pid: found.pid }))
    }

    /// Serves SETLKW. A request that blocks delays neither a pause nor an upgrade: it starts again after them.
    pub(super) async fn lock_or_wait(
        &self,
        request: &Request<'_>,
        args: &LkIn,
        admission: &mut Admission<'_>,
    ) -> Outcome {
        let caller = self.caller(request);
        loop {
            match self.lock(&caller, request.node, args, LockCommand::Set).await {
                Err(Errno::AGAIN) => {}
                outcome => return outcome,
            }
            let outcome = self.wait_for_lock(caller.clone(), request.node, request.unique, args).await;
            let is_interrupted = self.waiters.lock().waiting.remove(&request.unique.number()).is_none();
            match outcome {
                Err(Errno::INTR) if !is_interrupted => admission.suspend_during(async {}).await,
                outcome => return outcome,
            }
        }
    }

    async fn wait_for_lock(&self, caller: Caller<'_>, node: u64, unique: Unique, args: &LkIn) -> Outcome {
        let file = self.file(args.fh).await?;
        let range = range(args);
        let caller = Caller { lock_owner: range.owner.clone(), ..caller };
        if args.lk_flags & LK_FLOCK != 0 && !file.handle.locks().is_empty() {
            // flock(2) drops a shared lock before it waits for an exclusive one; otherwise two upgrades deadlock.
            let unlock = LkIn { lk: FileLock { kind: libc::F_UNLCK as u32, ..args.lk }, ..*args };
            self.lock(&caller, node, &unlock, LockCommand::Set).await?;
        }
        let number = unique.number();
        let since = Timestamp::now();
        let blocked = BlockedRequest { number, node, uid: caller.uid, pid: caller.pid, since };
        let interrupt = self.waiters.lock().add(blocked);
        file.volume.wait_for_lock(&caller, &file.handle, &range, interrupt).await.map_err(to_fuse_errno)?;
        if !Arc::ptr_eq(&file, &self.file(args.fh).await?) {
            // The graph was switched during the wait, and the new handle has no record of the lock.
            return self.lock(&caller, node, args, LockCommand::Set).await;
        }
        self.record_locks(node, args.fh);
        Ok(Answer::Done)
    }
}

fn range(args: &LkIn) -> LockRange<'static> {
    let kind = match args.lk.kind as i32 {
        libc::F_RDLCK => LockKind::Read,
        libc::F_WRLCK => LockKind::Write,
        _ => LockKind::Unlock,
    } as u32;
    // A flock(2) lock belongs to the open file, not to a process.
    let owner = owner(if args.lk_flags & LK_FLOCK != 0 { args.fh | 1 << 63 } else { args.owner });
    let FileLock { start, end, pid, .. } = args.lk;
    let length = if end >= i64::MAX as u64 { 0 } else { end - start + 1 };
    LockRange { kind, whence: 0, start, length, pid, owner }
}

pub(super) fn owner(number: u64) -> Cow<'static, [u8]> {
    number.to_be_bytes().to_vec().into()
}
