//! Locks that programs have on files, of flock(2) and fcntl(2): they hold on all nodes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::PoisonError;

use cluster_engine::dlm::{Answer, FileRange, Flags, Mode, Order, RangeAct, RangeAnswer};
use gfs2_fs::{LockKind, LockName};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{Cluster, NO_VALUE, State};

/// More than there can be that threads have taken and not looked at.
const INTERRUPTED_MAX: usize = 1000;

/// See the module.
#[derive(Default)]
pub(super) struct OfPrograms {
    /// Those of flock(2), by inode and who has it open.
    flocks: FxHashMap<(u64, u64), u64>,
    /// By inode, who may have locked bytes of it, and through which open file.
    lockers: BTreeSet<(u64, u64, u64)>,
    /// What has become of orders about bytes.
    answers: FxHashMap<u64, RangeAnswer>,
    /// Requests that wait for others, with the orders by which they do not any more.
    interruptible: FxHashMap<u64, Order>,
    /// The latest that nobody waits for any more.
    interrupted: VecDeque<u64>,
}

impl OfPrograms {
    /// An order about bytes of a file has its end.
    pub(super) fn answered(&mut self, number: u64, answer: RangeAnswer) {
        self.answers.insert(number, answer);
    }
}

impl Cluster {
    /// flock(2) of an inode, for one who has it open. What he had is given up first. `request` can be interrupted if it `waits`.
    ///
    /// # Errors
    /// EAGAIN where others have it; EINTR.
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

    /// fcntl(2) locks of an inode, through an open file. `request` can be interrupted if it waits.
    ///
    /// # Errors
    /// EINTR.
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

    /// A process has closed a file: none of its bytes are locked by him any more, through whichever open file he did that.
    ///
    /// # Errors
    /// ESHUTDOWN.
    pub fn closed_by(&self, ino: u64, owner: u64) -> Result<(), Errno> {
        self.unlock_bytes(ino, |(_, locker, _)| *locker == owner)
    }

    /// Nobody has an open file any more: what is still locked through it was the open file's own (`F_OFD_SETLK`).
    ///
    /// # Errors
    /// ESHUTDOWN.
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

    /// What a request waits for has been ordered: only now it can be cancelled, and it may have to be at once.
    fn allow_interrupt(&self, request: u64, cancel: Order) -> Result<(), Errno> {
        let mut state = self.state();
        let is_interrupted = state.of_programs.interrupted.contains(&request);
        state.of_programs.interruptible.insert(request, cancel.clone());
        drop(state);
        if is_interrupted { self.say(&cancel) } else { Ok(()) }
    }

    /// Nobody waits for a request any more. It may not have been looked at yet.
    pub fn interrupt(&self, request: u64) {
        let mut state = self.state();
        let of_programs = &mut state.of_programs;
        of_programs.interrupted.push_back(request);
        if of_programs.interrupted.len() > INTERRUPTED_MAX {
            of_programs.interrupted.pop_front();
        }
        let cancel = of_programs.interruptible.get(&request).cloned();
        drop(state);
        // If that fails, everybody is told soon that nothing is locked any more.
        let _ = cancel.map(|cancel| self.say(&cancel));
    }
}
