//! Cluster-wide flock(2) and fcntl(2) locks for applications.

use std::collections::{BTreeSet, VecDeque};
use std::sync::PoisonError;

use cluster_api::dlm::{ClientRequest, FileRange, Flags, LockResult, Mode, PlockOp, PlockResult};
use gfs2_fs::{LockKind, LockName};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{DlmClient, EMPTY_LVB, State};

/// Number of interrupted request IDs to remember; more than the server's threads can have received and not
/// yet started.
const INTERRUPTED_MAX: usize = 1000;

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

impl DlmClient {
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
        let previous = self.state().file_locks.flocks.remove(&(ino, owner));
        if let Some(lock) = previous {
            self.request_and_wait(
                lock,
                &ClientRequest::Unlock { lock, flags: Flags::default(), lvb: EMPTY_LVB },
            )?;
        }
        let Some(mode) = wanted else { return Ok(()) };
        let lock = self.next_id();
        let name = LockName { kind: LockKind::Flock, number: ino }.to_bytes();
        let flags = if waits { Flags::default() } else { Flags::NO_QUEUE };
        self.send(&ClientRequest::Lock { lock, name, mode, flags, wants_bast: false })?;
        if waits {
            self.allow_interrupt(request, ClientRequest::Cancel(lock))?;
        }
        let result = self.wait_for_completion(lock)?;
        let mut state = self.state();
        state.file_locks.interruptible.remove(&request);
        match result {
            LockResult::Granted => {
                state.file_locks.flocks.insert((ino, owner), lock);
                Ok(())
            }
            LockResult::Busy => Err(Errno::AGAIN),
            LockResult::Cancelled => Err(Errno::INTR),
            _ => Err(Errno::IO),
        }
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
        let number = self.next_id();
        if matches!(op, PlockOp::Try | PlockOp::Wait) {
            self.state().file_locks.plock_owners.insert((range.file, range.owner, open_file));
        }
        self.send(&ClientRequest::Plock { number, op, range })?;
        if op == PlockOp::Wait {
            self.allow_interrupt(request, ClientRequest::CancelPlock(number))?;
        }
        let waiting = |state: &mut State| {
            !state.is_disconnected && !state.file_locks.plock_results.contains_key(&number)
        };
        let waited = self.changed.wait_while(self.state(), waiting);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.file_locks.interruptible.remove(&request);
        match state.file_locks.plock_results.remove(&number).ok_or(Errno::SHUTDOWN)? {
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
        let mut state = self.state();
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
        }
        Ok(())
    }

    fn next_id(&self) -> u64 {
        let mut state = self.state();
        state.last_id += 1;
        state.last_id
    }

    /// Registers how to cancel a lock request that was just sent, and cancels it at once if its FUSE request
    /// is already interrupted.
    fn allow_interrupt(&self, request: u64, cancel: ClientRequest) -> Result<(), Errno> {
        let mut state = self.state();
        let is_interrupted = state.file_locks.interrupted.contains(&request);
        state.file_locks.interruptible.insert(request, cancel.clone());
        drop(state);
        if is_interrupted { self.send(&cancel) } else { Ok(()) }
    }

    /// Handles a FUSE INTERRUPT: cancels the lock wait of `request`, or remembers the ID in case that wait
    /// has not started yet.
    pub fn interrupt(&self, request: u64) {
        let mut state = self.state();
        let file_locks = &mut state.file_locks;
        file_locks.interrupted.push_back(request);
        if file_locks.interrupted.len() > INTERRUPTED_MAX {
            file_locks.interrupted.pop_front();
        }
        let cancel = file_locks.interruptible.get(&request).cloned();
        drop(state);
        // If sending fails, the connection has ended, which wakes all waiters anyway.
        let _ = cancel.map(|cancel| self.send(&cancel));
    }
}
