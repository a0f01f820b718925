//! One resource at its master: who has it, who waits for it, and what follows from a change.

use std::collections::BTreeSet;

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

use super::mode::{Mode, Transfer};

/// A resource's value (lock value block) has so many bytes: GFS2's and what programs get.
pub const VALUE_BYTES: usize = 32;

/// What locks' owners tell each other with a lock.
pub type Value = [u8; VALUE_BYTES];

/// A lock: its owner's node, and its number at the master.
pub type LockId = (NodeId, u32);

/// What is asked for with a request, a conversion or an unlock (`DLM_LKF_…`).
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Flags(pub u32);

impl Flags {
    /// Now or not at all.
    pub const NO_QUEUE: Self = Self(0x1);
    /// It is a conversion.
    pub const CONVERSION: Self = Self(0x4);
    /// With the value: it is read or written, as the modes have it.
    pub const VALUE: Self = Self(0x8);
    /// A conversion waits for those that came before it.
    pub const QUEUE_CONVERSION: Self = Self(0x10);
    /// The value does not hold any more.
    pub const INVALIDATE_VALUE: Self = Self(0x20);
    /// A conversion that would be a deadlock is granted from NL on.
    pub const DEMOTE: Self = Self(0x40);
    /// The lock outlives its program, as an orphan, with what it has then. Conversions say so again.
    pub const PERSISTENT: Self = Self(0x80);
    /// A conversion that would be a deadlock is not refused.
    pub const NO_DEADLOCK_CHECK: Self = Self(0x100);
    /// A new NL lock does not wait for anybody.
    pub const EXPEDITE: Self = Self(0x400);
    /// Those in the way are told also if the lock is refused.
    pub const TELL_BLOCKING: Self = Self(0x800);
    /// The first of those that wait.
    pub const HEAD: Self = Self(0x1000);
    /// As soon as it can be, whoever else waits.
    pub const NO_ORDER: Self = Self(0x2000);
    /// No new lock, but the orphan that is on this node.
    pub const ORPHAN: Self = Self(0x4000);
    /// Rather PR than to wait.
    pub const OR_PR: Self = Self(0x8000);
    /// Rather CW than to wait.
    pub const OR_CW: Self = Self(0x1_0000);

    /// Whether all of these are there.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// A lock as its master has it (`struct dlm_lkb`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Lock {
    /// Whose.
    pub id: LockId,
    /// None: it never was.
    pub granted: Option<Mode>,
    /// What it waits for.
    pub requested: Option<Mode>,
    /// Of the last request or conversion.
    pub flags: Flags,
    /// Its owner wants to know when it is in somebody's way.
    pub wants_notice: bool,
    /// The owner's copy of the value.
    pub value: Value,
    /// Which of the resource's values that is, counted by its changes.
    pub value_sequence: u32,
    /// The value did not hold when it was read (`DLM_SBF_VALNOTVALID`).
    pub is_value_invalid: bool,
    /// It was taken down to NL because of a deadlock (`DLM_SBF_DEMOTED`).
    pub is_demoted: bool,
    /// It has the other mode that its owner would rather have than wait (`DLM_SBF_ALTMODE`).
    pub is_alternative: bool,
    /// Its owner knows of a request for this mode.
    pub(super) told: Option<Mode>,
}

impl Lock {
    /// One that nobody has granted yet.
    pub(super) fn new(id: LockId, mode: Mode, flags: Flags, wants_notice: bool) -> Self {
        Self {
            id,
            granted: None,
            requested: Some(mode),
            flags,
            wants_notice,
            value: [0; VALUE_BYTES],
            value_sequence: 0,
            is_value_invalid: false,
            is_demoted: false,
            is_alternative: false,
            told: None,
        }
    }

    /// As its master tells its owner that it has been given up.
    pub(super) fn gone(mut self, flags: Flags) -> Self {
        (self.granted, self.requested, self.flags) = (None, None, flags);
        self
    }
}

/// What becomes of an order at once.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Answer {
    /// It is done.
    Granted,
    /// It waits (`EINPROGRESS`).
    Queued,
    /// Others are in the way, and it was not to wait (`EAGAIN`).
    Busy,
    /// Two would wait for each other for ever; the lock is as it was (`EDEADLK`).
    Deadlock,
    /// It is gone (`DLM_EUNLOCK`).
    Unlocked,
    /// A request is gone, a conversion is as before it (`DLM_ECANCEL`).
    Cancelled,
    /// There was nothing to cancel, or there is no such lock.
    Nothing,
}

/// What the owners of other locks are told.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Notice {
    /// What waited is granted (completion AST).
    Granted(LockId),
    /// Somebody wants this mode, and the lock is in his way (blocking AST).
    Blocking(LockId, Mode),
}

/// A name that is locked (`struct dlm_rsb`).
#[derive(Clone, Debug, Default)]
pub struct Resource {
    granted: Vec<Lock>,
    converting: Vec<Lock>,
    waiting: Vec<Lock>,
    value: Option<Value>,
    value_sequence: u32,
    is_value_invalid: bool,
    /// Its locks came from their owners, and nothing has followed from them yet.
    is_recovered: bool,
}

/// When a lock is tried.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Turn {
    /// With the order itself.
    Now,
    /// From its queue, with so many before it there.
    Later(usize),
}

impl Resource {
    /// How many requests and conversions of a node are not granted yet.
    pub fn waiting_of(&self, node: NodeId) -> usize {
        self.converting.iter().chain(&self.waiting).filter(|lock| lock.id.0 == node).count()
    }

    /// Nobody has or wants it.
    pub fn is_unused(&self) -> bool {
        self.locks().next().is_none()
    }

    /// All locks: granted, converting, waiting.
    pub fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.granted.iter().chain(&self.converting).chain(&self.waiting)
    }

    /// One of them.
    pub fn lock(&self, id: LockId) -> Option<&Lock> {
        self.locks().find(|lock| lock.id == id)
    }

    /// The value, if there is one that holds.
    pub fn value(&self) -> Option<&Value> {
        self.value.as_ref().filter(|_| !self.is_value_invalid)
    }

    /// A new lock.
    pub fn request(
        &mut self,
        id: LockId,
        mode: Mode,
        flags: Flags,
        wants_notice: bool,
        out: &mut Vec<Notice>,
    ) -> Answer {
        let mut lock = Lock::new(id, mode, flags, wants_notice);
        if self.try_modes(&mut lock, Turn::Now) {
            self.grant(&mut lock);
            self.granted.push(lock);
            return Answer::Granted;
        }
        if flags.has(Flags::NO_QUEUE) {
            if flags.has(Flags::TELL_BLOCKING) {
                self.tell_blocking(&lock, true, out);
            }
            return Answer::Busy;
        }
        self.tell_blocking(&lock, false, out);
        enqueue(&mut self.waiting, lock);
        Answer::Queued
    }

    /// Another mode for a granted lock. `value` is written to the resource if the modes and the flags say so.
    pub fn convert(
        &mut self,
        id: LockId,
        mode: Mode,
        flags: Flags,
        value: Value,
        out: &mut Vec<Notice>,
    ) -> Answer {
        let Some(at) = self.granted.iter().position(|lock| lock.id == id) else { return Answer::Nothing };
        let mut lock = self.granted.remove(at);
        lock.requested = Some(mode);
        (lock.flags, lock.value) = (flags, value);
        (lock.is_value_invalid, lock.is_demoted, lock.is_alternative) = (false, false, false);
        let mut is_granted = self.try_modes(&mut lock, Turn::Now);
        if !is_granted && !flags.has(Flags::NO_QUEUE) && self.would_deadlock(&lock, Turn::Now) {
            if flags.has(Flags::DEMOTE) {
                (lock.granted, lock.is_demoted) = (Some(Mode::Nl), true);
            } else if !flags.has(Flags::NO_DEADLOCK_CHECK) {
                lock.requested = None;
                self.granted.insert(at, lock);
                return Answer::Deadlock;
            }
        }
        if lock.is_demoted {
            // What it held back may go first.
            self.grant_converting(out);
            is_granted = self.can_be_granted(&lock, Turn::Now);
        }
        if is_granted {
            self.grant(&mut lock);
            self.granted.push(lock);
            self.grant_pending(out);
            return Answer::Granted;
        }
        if flags.has(Flags::NO_QUEUE) {
            if flags.has(Flags::TELL_BLOCKING) {
                self.tell_blocking(&lock, true, out);
            }
            lock.requested = None;
            self.granted.insert(at.min(self.granted.len()), lock);
            return Answer::Busy;
        }
        self.tell_blocking(&lock, false, out);
        enqueue(&mut self.converting, lock);
        Answer::Queued
    }

    /// Gives a lock up, granted or not.
    pub fn unlock(&mut self, id: LockId, flags: Flags, value: Value, out: &mut Vec<Notice>) -> Answer {
        let Some(lock) = self.take(id) else { return Answer::Nothing };
        if lock.granted >= Some(Mode::Pw) {
            if flags.has(Flags::INVALIDATE_VALUE) {
                self.is_value_invalid = true;
            } else if flags.has(Flags::VALUE) {
                self.write(value);
            }
        }
        self.grant_pending(out);
        Answer::Unlocked
    }

    /// Ends the waiting of a lock.
    pub fn cancel(&mut self, id: LockId, out: &mut Vec<Notice>) -> Answer {
        if let Some(at) = self.converting.iter().position(|lock| lock.id == id) {
            let mut lock = self.converting.remove(at);
            lock.requested = None;
            self.granted.push(lock);
        } else if let Some(at) = self.waiting.iter().position(|lock| lock.id == id) {
            self.waiting.remove(at);
        } else {
            return Answer::Nothing;
        }
        self.grant_pending(out);
        Answer::Cancelled
    }

    /// Takes a lock that another master had. When all are there, [`settle`](Self::settle) has to follow.
    pub(super) fn recover(&mut self, mut lock: Lock) {
        (lock.told, self.is_recovered) = (None, true);
        match (lock.granted, lock.requested) {
            (_, None) => &mut self.granted,
            (Some(_), Some(_)) => &mut self.converting,
            (None, Some(_)) => &mut self.waiting,
        }
        .push(lock);
    }

    /// What follows from the locks that were recovered, and from forgetting those that nodes have `left` which are off. The value holds only if
    /// nobody can have written a later one: if somebody has a lock that excludes writers.
    pub fn settle(&mut self, left: &BTreeSet<u32>, out: &mut Vec<Notice>) {
        let is_theirs = |lock: &Lock| left.contains(&lock.id.1);
        // Whoever could write it may have died before he did.
        let is_lost = self.locks().any(|lock| is_theirs(lock) && lock.granted >= Some(Mode::Pw));
        for queue in [&mut self.granted, &mut self.converting, &mut self.waiting] {
            queue.retain(|lock| !is_theirs(lock));
        }
        self.is_value_invalid |= is_lost;
        if std::mem::take(&mut self.is_recovered) {
            // Whoever was told that the value was lost has what it was before.
            let excludes_writers = |lock: &Lock| lock.granted > Some(Mode::Cr) && !lock.is_value_invalid;
            let with_value =
                self.locks().filter(|lock| lock.granted.is_some() && lock.flags.has(Flags::VALUE));
            let latest = with_value.max_by_key(|lock| (excludes_writers(lock), lock.value_sequence));
            if let Some(lock) = latest {
                let (value, sequence, holds) = (lock.value, lock.value_sequence, excludes_writers(lock));
                (self.value, self.value_sequence) = (Some(value), sequence);
                self.is_value_invalid = is_lost || !holds;
            }
        }
        self.grant_pending(out);
    }

    fn take(&mut self, id: LockId) -> Option<Lock> {
        [&mut self.granted, &mut self.converting, &mut self.waiting].into_iter().find_map(|queue| {
            let at = queue.iter().position(|lock| lock.id == id)?;
            Some(queue.remove(at))
        })
    }

    /// Whether it can have what it wants, or what it would take instead; then that is what it wants.
    fn try_modes(&self, lock: &mut Lock, turn: Turn) -> bool {
        if self.can_be_granted(lock, turn) {
            return true;
        }
        let is_conversion = lock.granted.is_some();
        if is_conversion && !lock.flags.has(Flags::NO_QUEUE) && self.would_deadlock(lock, turn) {
            return false;
        }
        let wanted = lock.requested;
        let other = [(Flags::OR_PR, Mode::Pr), (Flags::OR_CW, Mode::Cw)];
        let other = other.into_iter().find(|(flag, mode)| lock.flags.has(*flag) && wanted != Some(*mode));
        let Some((_, mode)) = other else { return false };
        lock.requested = Some(mode);
        lock.is_alternative = self.can_be_granted(lock, turn);
        if !lock.is_alternative {
            lock.requested = wanted;
        }
        lock.is_alternative
    }

    /// `_can_be_granted`. The lock itself is in no queue meanwhile.
    fn can_be_granted(&self, lock: &Lock, turn: Turn) -> bool {
        if lock.flags.has(Flags::EXPEDITE) {
            return true;
        }
        let wanted = lock.requested.expect("it wants something");
        let is_in_the_way = |other: &Lock| other.granted.is_some_and(|mode| !mode.allows(wanted));
        if self.granted.iter().chain(&self.converting).any(is_in_the_way) {
            return false;
        }
        match (turn, lock.granted.is_some()) {
            (Turn::Now, true) => !lock.flags.has(Flags::QUEUE_CONVERSION) || self.converting.is_empty(),
            _ if lock.flags.has(Flags::NO_ORDER) => true,
            (Turn::Later(ahead), true) => ahead == 0,
            (Turn::Now, false) => self.converting.is_empty() && self.waiting.is_empty(),
            (Turn::Later(ahead), false) => self.converting.is_empty() && ahead == 0,
        }
    }

    /// Whether a conversion would wait for one that waits for it (`conversion_deadlock_detect`).
    fn would_deadlock(&self, lock: &Lock, turn: Turn) -> bool {
        let (Some(granted), Some(wanted)) = (lock.granted, lock.requested) else { return false };
        let ahead = match turn {
            Turn::Now => self.converting.len(),
            Turn::Later(ahead) => ahead,
        };
        self.converting.iter().enumerate().any(|(at, other)| {
            let holds_up = other.requested.is_some_and(|theirs| !granted.allows(theirs));
            let is_held_up = other.granted.is_some_and(|theirs| !theirs.allows(wanted));
            holds_up && (at < ahead || is_held_up)
        })
    }

    /// Gives the lock what it wants, and the value its way.
    fn grant(&mut self, lock: &mut Lock) {
        let mode = lock.requested.take().expect("it wants something");
        let with_value = lock.flags.has(Flags::VALUE);
        match mode.transfer(lock.granted) {
            Transfer::Write if lock.flags.has(Flags::INVALIDATE_VALUE) => self.is_value_invalid = true,
            Transfer::Write if with_value => {
                self.write(lock.value);
                lock.value_sequence = self.value_sequence;
            }
            Transfer::Read if with_value => {
                if let Some(value) = self.value {
                    (lock.value, lock.value_sequence) = (value, self.value_sequence);
                }
            }
            _ => {}
        }
        lock.is_value_invalid = self.is_value_invalid;
        (lock.granted, lock.told) = (Some(mode), None);
    }

    fn write(&mut self, value: Value) {
        (self.value, self.is_value_invalid) = (Some(value), false);
        self.value_sequence += 1;
    }

    /// Grants whatever can be now, and tells those who are still in the way.
    fn grant_pending(&mut self, out: &mut Vec<Notice>) {
        self.grant_converting(out);
        let mut at = 0;
        while at < self.waiting.len() {
            let mut lock = self.waiting.remove(at);
            if self.try_modes(&mut lock, Turn::Later(at)) {
                self.grant(&mut lock);
                out.push(Notice::Granted(lock.id));
                self.granted.push(lock);
            } else {
                self.waiting.insert(at, lock);
                at += 1;
            }
        }
        let blocked: Vec<Mode> =
            self.converting.iter().chain(&self.waiting).filter_map(|lock| lock.requested).collect();
        let Some(highest) = blocked.iter().copied().max() else { return };
        let has_writer = blocked.contains(&Mode::Cw);
        for lock in self.granted.iter_mut().filter(|lock| lock.wants_notice) {
            let Some(mode) = lock.granted else { continue };
            // Of CW and PR neither is the higher one.
            let wanted =
                if has_writer && mode == Mode::Pr && highest == Mode::Pr { Mode::Cw } else { highest };
            if !mode.allows(wanted) && lock.told < Some(wanted) {
                lock.told = Some(wanted);
                out.push(Notice::Blocking(lock.id, wanted));
            }
        }
    }

    fn grant_converting(&mut self, out: &mut Vec<Notice>) {
        let mut at = 0;
        while at < self.converting.len() {
            let mut lock = self.converting.remove(at);
            if self.try_modes(&mut lock, Turn::Later(at)) {
                self.grant(&mut lock);
                out.push(Notice::Granted(lock.id));
                self.granted.push(lock);
                // One before it may have waited for just that.
                at = 0;
            } else {
                self.converting.insert(at, lock);
                at += 1;
            }
        }
    }

    /// Tells those who are in the way of a lock; `everybody`: also those who wait for another mode themselves.
    fn tell_blocking(&mut self, lock: &Lock, everybody: bool, out: &mut Vec<Notice>) {
        let wanted = lock.requested.expect("it wants something");
        let converting = if everybody { &mut self.converting[..] } else { &mut [] };
        for other in self.granted.iter_mut().chain(converting).filter(|other| other.wants_notice) {
            if other.granted.is_some_and(|mode| !mode.allows(wanted)) && other.told < Some(wanted) {
                other.told = Some(wanted);
                out.push(Notice::Blocking(other.id, wanted));
            }
        }
    }
}

fn enqueue(queue: &mut Vec<Lock>, lock: Lock) {
    let at = if lock.flags.has(Flags::HEAD) { 0 } else { queue.len() };
    queue.insert(at, lock);
}
