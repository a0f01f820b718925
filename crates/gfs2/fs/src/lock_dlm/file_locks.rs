//! Cluster-wide flock(2) and fcntl(2) locks for applications.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use cluster_api::dlm::{ClientRequest, FileRange, Flags, LockResult, Mode, PlockOp, PlockResult};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::locks::{NewLock, Submitted};
use super::{EMPTY_LVB, LockDlm};
use crate::glock::name::{LockKind, LockName};
use crate::handover::{HandoverKey, HandoverStore};

/// Number of interrupted request IDs to remember; more than the server's threads can have received and not
/// yet started.
const INTERRUPTED_MAX: usize = 1000;

/// The pauses between attempts at a flock(2) lock that must not wait. A kernel node keeps the lock cached after
/// its application has unlocked it, and releases it only after the first attempt's blocking callback.
const FLOCK_RETRY_DELAYS_MS: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// The flock(2) and POSIX locks that local applications hold or are waiting for.
#[derive(Default)]
pub(super) struct FileLocks {
    /// The lock ID of each held flock(2) lock, by inode and lock owner.
    flocks: FxHashMap<(u64, u64), u64>,
    /// The inode, lock owner and file handle of every possible holder of a POSIX lock.
    plock_owners: BTreeSet<(u64, u64, u64)>,
    /// Completed POSIX lock requests by ID, until the waiting thread collects them.
    plock_results: FxHashMap<u64, PlockResult>,
    /// For each blocked FUSE request, the lock manager request that cancels it.
    interruptible: FxHashMap<u64, ClientRequest>,
    /// The IDs of the most recently interrupted FUSE requests.
    interrupted: VecDeque<u64>,
}

impl FileLocks {
    /// Stores the result of the POSIX lock request `number` for its waiting thread.
    pub(super) fn complete_plock(&mut self, number: u64, result: PlockResult) {
        self.plock_results.insert(number, result);
    }
}

impl LockDlm {
    /// Sets or releases the flock(2) lock of `owner` on an inode, releasing any previous lock first. If
    /// `waits` is set, an interrupt of the FUSE request `request` cancels the wait.
    ///
    /// # Errors
    /// EAGAIN on a conflict without `waits`; EINTR.
    pub fn flock(
        &self,
        ino: u64,
        owner: u64,
        wanted: Option<Mode>,
        waits: bool,
        request: u64,
    ) -> Result<(), Errno> {
        let previous = self.state.lock().file_locks.flocks.remove(&(ino, owner));
        previous.map_or(Ok(()), |lock| self.unlock_flock(lock))?;
        self.state.lock().erase(HandoverKey::Flock { ino, owner });
        let Some(mode) = wanted else { return Ok(()) };
        let name = LockName { kind: LockKind::Flock, number: ino };
        let new = NewLock {
            lock: self.state.lock().next_id(),
            name,
            mode,
            flags: Flags::default(),
            wants_bast: false,
        };
        match if waits { self.wait_for_flock(new, request)? } else { self.try_flock(new)? } {
            LockResult::Granted => {
                let mut state = self.state.lock();
                state.file_locks.flocks.insert((ino, owner), new.lock);
                state.record(HandoverKey::Flock { ino, owner }, new.lock);
                Ok(())
            }
            LockResult::Busy => Err(Errno::AGAIN),
            LockResult::Cancelled => Err(Errno::INTR),
            _ => Err(Errno::IO),
        }
    }

    fn try_flock(&self, new: NewLock) -> Result<LockResult, Errno> {
        let request = new.request(Flags::NO_QUEUE.union(Flags::NO_QUEUE_BAST));
        let mut delays_ms = FLOCK_RETRY_DELAYS_MS.into_iter().filter(|_| self.has_kernel_peers);
        loop {
            match (self.call(new.lock, &request)?.result, delays_ms.next()) {
                (LockResult::Busy, Some(delay_ms)) => threads::sleep(Duration::from_millis(delay_ms)),
                (result, _) => return Ok(result),
            }
        }
    }

    fn wait_for_flock(&self, new: NewLock, request: u64) -> Result<LockResult, Errno> {
        let submitted = self.submit(new)?;
        if submitted == Submitted::Granted {
            return Ok(LockResult::Granted);
        }
        self.allow_interrupt(request, ClientRequest::Cancel(new.lock))?;
        let result = self.wait_for_completion(new.lock)?.result;
        self.state.lock().file_locks.interruptible.remove(&request);
        if result != LockResult::Granted && submitted == Submitted::Conversion {
            self.unlock_flock(new.lock)?;
        }
        Ok(result)
    }

    fn unlock_flock(&self, lock: u64) -> Result<(), Errno> {
        self.call(lock, &ClientRequest::Unlock { lock, flags: Flags::default(), lvb: EMPTY_LVB }).map(drop)
    }

    /// Tests, sets or releases a POSIX byte-range lock through the file handle `open_file`. An interrupt of
    /// the FUSE request `request` cancels a wait.
    ///
    /// # Errors
    /// EINTR; ESHUTDOWN if the lock manager connection has ended.
    pub fn plock(
        &self,
        op: PlockOp,
        range: FileRange,
        open_file: u64,
        request: u64,
    ) -> Result<PlockResult, Errno> {
        let mut state = self.state.lock();
        let number = state.next_id();
        if matches!(op, PlockOp::Try | PlockOp::Wait) {
            state.file_locks.plock_owners.insert((range.file, range.owner, open_file));
            state.record(HandoverKey::PlockOwner { ino: range.file, owner: range.owner, open_file }, 0);
        }
        if op == PlockOp::Wait {
            state.record(HandoverKey::PlockWait(number), 0);
        }
        drop(state);
        self.connection.send(&ClientRequest::Plock { number, op, range })?;
        if op == PlockOp::Wait {
            self.allow_interrupt(request, ClientRequest::CancelPlock(number))?;
        }
        let result =
            self.wait_for(&self.completed, |state| state.file_locks.plock_results.remove(&number))?;
        let mut state = self.state.lock();
        state.file_locks.interruptible.remove(&request);
        state.erase(HandoverKey::PlockWait(number));
        match result {
            PlockResult::Cancelled => Err(Errno::INTR),
            result => Ok(result),
        }
    }

    /// Releases all POSIX locks of `owner` on an inode, as closing any descriptor of the file requires.
    ///
    /// # Errors
    /// ESHUTDOWN if the lock manager connection has ended.
    pub fn release_plocks_of_owner(&self, ino: u64, owner: u64) -> Result<(), Errno> {
        self.release_plocks(ino, |(_, locker, _)| *locker == owner)
    }

    /// Releases the locks still held through a file handle on its last close. These are open file description
    /// locks (`F_OFD_SETLK`).
    ///
    /// # Errors
    /// ESHUTDOWN if the lock manager connection has ended.
    pub fn release_plocks_of_file(&self, ino: u64, open_file: u64) -> Result<(), Errno> {
        self.release_plocks(ino, |(_, _, through)| *through == open_file)
    }

    fn release_plocks(&self, ino: u64, matches: impl Fn(&(u64, u64, u64)) -> bool) -> Result<(), Errno> {
        let mut state = self.state.lock();
        let lockers = &mut state.file_locks.plock_owners;
        let known = lockers.range((ino, 0, 0)..=(ino, u64::MAX, u64::MAX)).copied();
        let matching: Vec<_> = known.filter(matches).collect();
        for locker in &matching {
            lockers.remove(locker);
        }
        drop(state);
        for (file, owner, open_file) in matching {
            let all = FileRange { file, start: 0, end: u64::MAX, owner, pid: 0, is_exclusive: false };
            self.plock(PlockOp::Unlock, all, open_file, 0)?;
            let state = self.state.lock();
            // Another thread of the owner may have taken a new lock meanwhile.
            if !state.file_locks.plock_owners.contains(&(file, owner, open_file)) {
                state.erase(HandoverKey::PlockOwner { ino: file, owner, open_file });
            }
        }
        Ok(())
    }

    /// Takes over a previous daemon's file locks, given the IDs of its `flocks`. Withdraws the requests that it did
    /// not answer, since the kernel resends them.
    pub(super) fn adopt_file_locks(
        &self,
        mut flocks: BTreeSet<u64>,
        store: &dyn HandoverStore,
    ) -> Result<(), Errno> {
        for (key, value) in store.entries() {
            match key {
                HandoverKey::Flock { ino, owner } if flocks.remove(&value) => {
                    self.state.lock().file_locks.flocks.insert((ino, owner), value);
                }
                HandoverKey::Flock { .. } => self.state.lock().erase(key),
                HandoverKey::PlockOwner { ino, owner, open_file } => {
                    self.state.lock().file_locks.plock_owners.insert((ino, owner, open_file));
                }
                HandoverKey::PlockWait(number) => {
                    self.connection.send(&ClientRequest::CancelPlock(number))?;
                    store.remove(key);
                }
                _ => {}
            }
        }
        flocks.into_iter().try_for_each(|lock| self.unlock_flock(lock))
    }

    /// Registers how to cancel a lock request that was just sent, and cancels it at once if its FUSE request
    /// is already interrupted.
    fn allow_interrupt(&self, request: u64, cancel: ClientRequest) -> Result<(), Errno> {
        let mut state = self.state.lock();
        let is_interrupted = state.file_locks.interrupted.contains(&request);
        if is_interrupted {
            drop(state);
            return self.connection.send(&cancel);
        }
        state.file_locks.interruptible.insert(request, cancel);
        Ok(())
    }

    /// Handles a FUSE INTERRUPT: cancels the lock wait of `request`, or remembers the ID in case that wait
    /// has not started yet.
    pub fn interrupt(&self, request: u64) {
        let mut state = self.state.lock();
        let file_locks = &mut state.file_locks;
        file_locks.interrupted.push_back(request);
        if file_locks.interrupted.len() > INTERRUPTED_MAX {
            file_locks.interrupted.pop_front();
        }
        let cancel = file_locks.interruptible.remove(&request);
        drop(state);
        // If sending fails, the connection has ended, which wakes all waiters anyway.
        let _ = cancel.map(|cancel| self.connection.send(&cancel));
    }
}
