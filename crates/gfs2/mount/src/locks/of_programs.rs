//! Cluster-wide flock(2) and fcntl(2) locks for applications.

use std::collections::{BTreeSet, VecDeque};
use std::sync::PoisonError;

use cluster_engine::dlm::{Answer, FileRange, Flags, Mode, Order, RangeAct, RangeAnswer};
use gfs2_fs::{LockKind, LockName};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{Cluster, NO_VALUE, State};

/// Number of interrupted request IDs to remember; more than the server's threads can have received and not
/// yet started.
const INTERRUPTED_MAX: usize = 1000;

/// The flock(2) and POSIX locks that local applications hold or are waiting for.
#[derive(Default)]
pub(super) struct OfPrograms {
    /// The lock ID of each held flock(2) lock, by inode and lock owner.
    flocks: FxHashMap<(u64, u64), u64>,
    /// The inode, lock owner and file handle of every possible holder of a POSIX lock.
    lockers: BTreeSet<(u64, u64, u64)>,
    /// Completed POSIX lock requests by ID, until the waiting thread collects them.
    answers: FxHashMap<u64, RangeAnswer>,
    /// For each blocked FUSE request, the lock manager request that cancels it.
    interruptible: FxHashMap<u64, Order>,
    /// The IDs of the most recently interrupted FUSE requests.
    interrupted: VecDeque<u64>,
}

impl OfPrograms {
    /// Stores the result of the POSIX lock request `number` for its waiting thread.
    pub(super) fn answered(&mut self, number: u64, answer: RangeAnswer) {
        self.answers.insert(number, answer);
    }
}

impl Cluster {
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
        let had = self.state().of_programs.flocks.remove(&(ino, owner));
        if let Some(lock) = had {
            self.carry_out(lock, &Order::Unlock { lock, flags: Flags::default(), value: NO_VALUE })?;
        }
        let Some(mode) = wanted else { return Ok(()) };
        let lock = self.next_number();
        let name = LockName { kind: LockKind::Flock, number: ino }.to_bytes();
        let flags = if waits { Flags::default() } else { Flags::NO_QUEUE };
        self.say(&Order::Lock { lock, name, mode, flags, wants_notice: false })?;
        if waits {
            self.allow_interrupt(request, Order::Cancel(lock))?;
        }
        let answer = self.answer(lock)?;
        let mut state = self.state();
        state.of_programs.interruptible.remove(&request);
        match answer {
            Answer::Granted => {
                state.of_programs.flocks.insert((ino, owner), lock);
                Ok(())
            }
            Answer::Busy => Err(Errno::AGAIN),
            Answer::Cancelled => Err(Errno::INTR),
            _ => Err(Errno::IO),
        }
    }

    /// Tests, sets or releases a POSIX byte-range lock through the file handle `open_file`. An interrupt of
    /// the FUSE request `request` cancels a wait.
    ///
    /// # Errors
    /// EINTR; ESHUTDOWN if the lock manager connection has ended.
    pub fn lock_bytes(
        &self,
        act: RangeAct,
        range: FileRange,
        open_file: u64,
        request: u64,
    ) -> Result<RangeAnswer, Errno> {
        let number = self.next_number();
        if matches!(act, RangeAct::Try | RangeAct::Wait) {
            self.state().of_programs.lockers.insert((range.file, range.owner, open_file));
        }
        self.say(&Order::Range { number, act, range })?;
        if act == RangeAct::Wait {
            self.allow_interrupt(request, Order::CancelRange(number))?;
        }
        let waiting = |state: &mut State| !state.is_lost && !state.of_programs.answers.contains_key(&number);
        let waited = self.changed.wait_while(self.state(), waiting);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.of_programs.interruptible.remove(&request);
        match state.of_programs.answers.remove(&number).ok_or(Errno::SHUTDOWN)? {
            RangeAnswer::Cancelled => Err(Errno::INTR),
            answer => Ok(answer),
        }
    }

    /// Releases all POSIX locks of `owner` on an inode, as closing any descriptor of the file requires.
    ///
    /// # Errors
    /// ESHUTDOWN if the lock manager connection has ended.
    pub fn closed_by(&self, ino: u64, owner: u64) -> Result<(), Errno> {
        self.unlock_bytes(ino, |(_, locker, _)| *locker == owner)
    }

    /// Releases the locks still held through a file handle on its last close. These are open file description
    /// locks (`F_OFD_SETLK`).
    ///
    /// # Errors
    /// ESHUTDOWN if the lock manager connection has ended.
    pub fn released(&self, ino: u64, open_file: u64) -> Result<(), Errno> {
        self.unlock_bytes(ino, |(_, _, through)| *through == open_file)
    }

    fn unlock_bytes(&self, ino: u64, is_meant: impl Fn(&(u64, u64, u64)) -> bool) -> Result<(), Errno> {
        let mut state = self.state();
        let lockers = &mut state.of_programs.lockers;
        let known = lockers.range((ino, 0, 0)..=(ino, u64::MAX, u64::MAX)).copied();
        let meant: Vec<_> = known.filter(is_meant).collect();
        for locker in &meant {
            lockers.remove(locker);
        }
        drop(state);
        for (file, owner, open_file) in meant {
            let all = FileRange { file, start: 0, end: u64::MAX, owner, pid: 0, is_exclusive: false };
            self.lock_bytes(RangeAct::Unlock, all, open_file, 0)?;
        }
        Ok(())
    }

    fn next_number(&self) -> u64 {
        let mut state = self.state();
        state.latest += 1;
        state.latest
    }

    /// Registers how to cancel a lock request that was just sent, and cancels it at once if its FUSE request
    /// is already interrupted.
    fn allow_interrupt(&self, request: u64, cancel: Order) -> Result<(), Errno> {
        let mut state = self.state();
        let is_interrupted = state.of_programs.interrupted.contains(&request);
        state.of_programs.interruptible.insert(request, cancel.clone());
        drop(state);
        if is_interrupted { self.say(&cancel) } else { Ok(()) }
    }

    /// Handles a FUSE INTERRUPT: cancels the lock wait of `request`, or remembers the ID in case that wait
    /// has not started yet.
    pub fn interrupt(&self, request: u64) {
        let mut state = self.state();
        let of_programs = &mut state.of_programs;
        of_programs.interrupted.push_back(request);
        if of_programs.interrupted.len() > INTERRUPTED_MAX {
            of_programs.interrupted.pop_front();
        }
        let cancel = of_programs.interruptible.get(&request).cloned();
        drop(state);
        // If sending fails, the connection has ended, which wakes all waiters anyway.
        let _ = cancel.map(|cancel| self.say(&cancel));
    }
}
