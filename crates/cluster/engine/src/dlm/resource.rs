//! The lock queues of one resource on its master, and the rules for granting, converting and blocking.

use std::collections::BTreeSet;

use cluster_api::dlm::{Flags, LVB_BYTES, Lksb, LockResult, Lvb, Mode};
use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

use crate::invariants::InvariantCheck;

/// Identifies a lock on its master: the owner's node and the master's lock id.
pub type LockId = (NodeId, u32);

/// The modes, flags and value block of one lock (part of `struct dlm_lkb`).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lock {
    pub id: LockId,
    /// The granted mode, or `None` while a new request waits.
    pub granted: Option<Mode>,
    /// The mode that a pending request or conversion waits for.
    pub requested: Option<Mode>,
    /// The flags of the latest request or conversion.
    pub flags: Flags,
    /// The owner wants a blocking callback (BAST) when this lock blocks another request.
    pub wants_bast: bool,
    /// The owner's copy of the lock value block.
    pub lvb: Lvb,
    /// How many times the resource's value block had been written when this lock copied it. Recovery uses
    /// this to find the newest copy.
    pub lvb_sequence: u32,
    /// The resource's value block was invalid when this lock was granted (`DLM_SBF_VALNOTVALID`).
    pub is_lvb_invalid: bool,
    /// The lock was demoted to NL to resolve a conversion deadlock (`DLM_SBF_DEMOTED`).
    pub is_demoted: bool,
    /// The lock was granted in the alternate mode that the request allowed (`DLM_SBF_ALTMODE`).
    pub is_alt_mode: bool,
    /// The highest mode for which the owner has had a blocking callback since the last grant
    /// (`lkb_highbast`).
    pub(super) highest_bast: Option<Mode>,
}

impl Lock {
    /// Creates a request for `mode` that has not been granted yet.
    pub(super) fn new(id: LockId, mode: Mode, flags: Flags, wants_bast: bool) -> Self {
        Self {
            id,
            granted: None,
            requested: Some(mode),
            flags,
            wants_bast,
            lvb: [0; LVB_BYTES],
            lvb_sequence: 0,
            is_lvb_invalid: false,
            is_demoted: false,
            is_alt_mode: false,
            highest_bast: None,
        }
    }

    /// Clears the lock's granted and requested modes, which gives the state that the master reports to the
    /// owner after an unlock or cancel.
    pub(super) fn into_unlocked(mut self, flags: Flags) -> Self {
        self.granted = None;
        self.requested = None;
        self.flags = flags;
        self
    }
}

impl From<&Lock> for Lksb {
    fn from(lock: &Lock) -> Self {
        Self {
            mode: lock.granted,
            lvb: lock.lvb,
            is_lvb_invalid: lock.is_lvb_invalid,
            is_demoted: lock.is_demoted,
            is_alt_mode: lock.is_alt_mode,
        }
    }
}

/// What a mode change does with the resource's lock value block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LvbOp {
    /// The resource's value block is copied to the lock's owner.
    Read,
    /// The lock owner's copy of the value block is stored in the resource.
    Write,
    /// Neither the resource's value block nor the lock owner's copy changes.
    Keep,
}

impl LvbOp {
    /// The operation for a change from `granted` (`None` for a new lock) to `mode` (`dlm_lvb_operations`).
    fn of(granted: Option<Mode>, mode: Mode) -> Self {
        match granted {
            Some(Mode::Pw) if mode == Mode::Ex => Self::Read,
            Some(Mode::Pw | Mode::Ex) => Self::Write,
            Some(granted) if mode < granted => Self::Keep,
            _ => Self::Read,
        }
    }
}

/// A callback that an operation triggers for another lock on the same resource.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Callback {
    /// A waiting request or conversion was granted (completion AST).
    Granted(LockId),
    /// The lock blocks a request for this mode (blocking AST).
    Blocking(LockId, Mode),
}

/// The grant, convert and wait queues of one resource, with its lock value block (part of `struct dlm_rsb`).
///
/// Only the resource's master keeps them. Each operation returns its own result and appends the [`Callback`]s
/// for other locks to `out`. The granted modes of all locks are always compatible with each other.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct LockQueues {
    granted: Vec<Lock>,
    converting: Vec<Lock>,
    waiting: Vec<Lock>,
    lvb: Option<Lvb>,
    lvb_sequence: u32,
    is_lvb_invalid: bool,
    /// The locks were rebuilt on a new master, and the value block has not been recovered from them yet.
    is_remastered: bool,
    #[serde(skip)]
    check: InvariantCheck,
}

/// Whether the master is trying to grant a request that has just arrived or one that is already queued.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Attempt {
    /// The request has just arrived and is not on a queue yet.
    Immediate,
    /// The request is already on the convert or wait queue, behind this many others.
    Queued(usize),
}

impl LockQueues {
    /// How many requests and conversions of `node` wait for a grant.
    pub fn waiting_count(&self, node: NodeId) -> usize {
        self.converting.iter().chain(&self.waiting).filter(|lock| lock.id.0 == node).count()
    }

    /// Whether all three queues are empty.
    pub fn is_unused(&self) -> bool {
        self.locks().next().is_none()
    }

    /// All locks, in the order granted, converting, waiting.
    pub fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.granted.iter().chain(&self.converting).chain(&self.waiting)
    }

    /// Finds a lock on any of the three queues.
    pub fn lock(&self, id: LockId) -> Option<&Lock> {
        self.locks().find(|lock| lock.id == id)
    }

    /// The lock value block, or `None` if it was never written or is invalid.
    pub fn lvb(&self) -> Option<&Lvb> {
        self.lvb.as_ref().filter(|_| !self.is_lvb_invalid)
    }

    /// Grants a new lock, queues it, or refuses it if it conflicts and has [`Flags::NO_QUEUE`].
    pub fn request(
        &mut self,
        id: LockId,
        mode: Mode,
        flags: Flags,
        wants_bast: bool,
        out: &mut Vec<Callback>,
    ) -> LockResult {
        let mut lock = Lock::new(id, mode, flags, wants_bast);
        if self.try_modes(&mut lock, Attempt::Immediate) {
            self.grant(&mut lock);
            // Most resources only ever have one lock, and `push` would allocate four.
            self.granted.reserve_exact(usize::from(self.granted.is_empty()));
            self.granted.push(lock);
            self.check_invariants();
            return LockResult::Granted;
        }
        if flags.has(Flags::NO_QUEUE) {
            if flags.has(Flags::NO_QUEUE_BAST) {
                self.send_basts(&lock, true, out);
            }
            return LockResult::Busy;
        }
        self.send_basts(&lock, false, out);
        enqueue(&mut self.waiting, lock);
        self.check_invariants();
        LockResult::Queued
    }

    /// Converts a granted lock to `mode`. Stores `lvb` in the resource if the mode change and the flags call
    /// for it.
    pub fn convert(
        &mut self,
        id: LockId,
        mode: Mode,
        flags: Flags,
        lvb: Lvb,
        out: &mut Vec<Callback>,
    ) -> LockResult {
        let Some(at) = self.granted.iter().position(|lock| lock.id == id) else { return LockResult::NoOp };
        let mut lock = self.granted.remove(at);
        lock.requested = Some(mode);
        lock.flags = flags;
        lock.lvb = lvb;
        lock.is_lvb_invalid = false;
        lock.is_demoted = false;
        lock.is_alt_mode = false;
        let mut is_granted = self.try_modes(&mut lock, Attempt::Immediate);
        if !is_granted && !flags.has(Flags::NO_QUEUE) && self.would_deadlock(&lock, Attempt::Immediate) {
            if flags.has(Flags::CONVDEADLK) {
                lock.granted = Some(Mode::Nl);
                lock.is_demoted = true;
            } else if !flags.has(Flags::NO_DEADLOCK_CHECK) {
                lock.requested = None;
                self.granted.insert(at, lock);
                self.check_invariants();
                return LockResult::Deadlock;
            }
        }
        if lock.is_demoted {
            // Conversions that the old mode blocked go first.
            self.grant_converting(out);
            is_granted = self.can_be_granted(&lock, Attempt::Immediate);
        }
        if is_granted {
            self.grant(&mut lock);
            self.granted.push(lock);
            self.grant_pending(out);
            return LockResult::Granted;
        }
        if flags.has(Flags::NO_QUEUE) {
            if flags.has(Flags::NO_QUEUE_BAST) {
                self.send_basts(&lock, true, out);
            }
            lock.requested = None;
            self.granted.insert(at.min(self.granted.len()), lock);
            self.check_invariants();
            return LockResult::Busy;
        }
        self.send_basts(&lock, false, out);
        enqueue(&mut self.converting, lock);
        self.check_invariants();
        LockResult::Queued
    }

    /// Removes a lock from whichever queue it is on, and grants what it blocked.
    pub fn unlock(&mut self, id: LockId, flags: Flags, lvb: Lvb, out: &mut Vec<Callback>) -> LockResult {
        let Some(lock) = self.take(id) else { return LockResult::NoOp };
        if lock.granted >= Some(Mode::Pw) {
            if flags.has(Flags::IVVALBLK) {
                self.is_lvb_invalid = true;
            } else if flags.has(Flags::VALBLK) {
                self.write_lvb(lvb);
            }
        }
        self.grant_pending(out);
        LockResult::Unlocked
    }

    /// Removes a waiting request, or reverts a waiting conversion to its granted mode.
    pub fn cancel(&mut self, id: LockId, out: &mut Vec<Callback>) -> LockResult {
        if let Some(at) = self.converting.iter().position(|lock| lock.id == id) {
            let mut lock = self.converting.remove(at);
            lock.requested = None;
            self.granted.push(lock);
        } else if let Some(at) = self.waiting.iter().position(|lock| lock.id == id) {
            self.waiting.remove(at);
        } else {
            return LockResult::NoOp;
        }
        self.grant_pending(out);
        LockResult::Cancelled
    }

    /// Adds a lock from the resource's former master. Call [`finish_recovery`](Self::finish_recovery) after
    /// the last one.
    pub(super) fn insert_recovered(&mut self, mut lock: Lock) {
        lock.highest_bast = None;
        self.is_remastered = true;
        self.check.suspend();
        match (lock.granted, lock.requested) {
            (_, None) => &mut self.granted,
            (Some(_), Some(_)) => &mut self.converting,
            (None, Some(_)) => &mut self.waiting,
        }
        .push(lock);
    }

    /// Removes the locks of departed nodes, recovers the value block after a remaster, and grants what has
    /// become grantable. A recovered value block is valid only if it comes from a lock whose mode excludes
    /// other writers.
    pub fn finish_recovery(&mut self, departed_locks: &BTreeSet<u32>, out: &mut Vec<Callback>) {
        let is_departed = |lock: &Lock| departed_locks.contains(&lock.id.1);
        // A departed PW or EX holder may have died before it updated the value block.
        let is_lost = self.locks().any(|lock| is_departed(lock) && lock.granted >= Some(Mode::Pw));
        for queue in [&mut self.granted, &mut self.converting, &mut self.waiting] {
            queue.retain(|lock| !is_departed(lock));
        }
        self.is_lvb_invalid |= is_lost;
        if std::mem::take(&mut self.is_remastered) {
            self.order_recovered_conversions();
            // A lock that was granted with `VALNOTVALID` holds an outdated copy.
            let excludes_writers = |lock: &Lock| lock.granted > Some(Mode::Cr) && !lock.is_lvb_invalid;
            let with_lvb =
                self.locks().filter(|lock| lock.granted.is_some() && lock.flags.has(Flags::VALBLK));
            let latest = with_lvb.max_by_key(|lock| (excludes_writers(lock), lock.lvb_sequence));
            if let Some(lock) = latest {
                let lvb = lock.lvb;
                let sequence = lock.lvb_sequence;
                let holds = excludes_writers(lock);
                self.lvb = Some(lvb);
                self.lvb_sequence = sequence;
                self.is_lvb_invalid = is_lost || !holds;
            }
        }
        self.grant_pending(out);
    }

    /// Puts each queued conversion behind the converting locks whose granted modes block it. Recovery rebuilds the
    /// queue in the order in which the nodes report their locks. Conversions are granted in queue order, so one that
    /// waits for a lock behind it would wait for ever.
    fn order_recovered_conversions(&mut self) {
        let blocks = |holder: &Lock, waiter: &Lock| {
            let modes = holder.granted.zip(waiter.requested);
            holder.id != waiter.id
                && modes.is_some_and(|(granted, wanted)| !granted.is_compatible_with(wanted))
        };
        for next in 0..self.converting.len() {
            let rest = &mut self.converting[next..];
            if let Some(at) = rest.iter().position(|waiter| !rest.iter().any(|holder| blocks(holder, waiter)))
            {
                rest[..=at].rotate_right(1);
            }
        }
    }

    fn check_invariants(&mut self) {
        let all_have = |queue: &[Lock], modes: (bool, bool)| {
            queue.iter().all(|lock| (lock.granted.is_some(), lock.requested.is_some()) == modes)
        };
        self.check = self.check.after_step(|| {
            [
                (all_have(&self.granted, (true, false)), "a granted lock has only a granted mode"),
                (all_have(&self.converting, (true, true)), "a converting lock has both modes"),
                (all_have(&self.waiting, (false, true)), "a waiting lock has only a requested mode"),
                (self.are_grants_compatible(), "all granted modes are compatible"),
            ]
        });
    }

    /// Modes that are all compatible with the strongest one are also compatible with each other.
    fn are_grants_compatible(&self) -> bool {
        let mut modes = self.locks().filter_map(|lock| lock.granted);
        let with_next =
            |strongest: Mode, mode: Mode| strongest.is_compatible_with(mode).then(|| strongest.max(mode));
        modes.try_fold(Mode::Nl, with_next).is_some()
    }

    fn take(&mut self, id: LockId) -> Option<Lock> {
        [&mut self.granted, &mut self.converting, &mut self.waiting].into_iter().find_map(|queue| {
            let at = queue.iter().position(|lock| lock.id == id)?;
            Some(queue.remove(at))
        })
    }

    /// Whether the lock can be granted in its requested or alternate mode. In the latter case, the requested
    /// mode is replaced.
    fn try_modes(&self, lock: &mut Lock, attempt: Attempt) -> bool {
        if self.can_be_granted(lock, attempt) {
            return true;
        }
        let is_conversion = lock.granted.is_some();
        if is_conversion && !lock.flags.has(Flags::NO_QUEUE) && self.would_deadlock(lock, attempt) {
            return false;
        }
        let wanted = lock.requested;
        let other = [(Flags::ALT_PR, Mode::Pr), (Flags::ALT_CW, Mode::Cw)];
        let other = other.into_iter().find(|(flag, mode)| lock.flags.has(*flag) && wanted != Some(*mode));
        let Some((_, mode)) = other else { return false };
        lock.requested = Some(mode);
        lock.is_alt_mode = self.can_be_granted(lock, attempt);
        if !lock.is_alt_mode {
            lock.requested = wanted;
        }
        lock.is_alt_mode
    }

    /// The kernel's `_can_be_granted`. The caller has taken `lock` off its queue.
    fn can_be_granted(&self, lock: &Lock, attempt: Attempt) -> bool {
        if lock.flags.has(Flags::EXPEDITE) {
            return true;
        }
        let wanted = lock.requested.expect("the lock has a pending request");
        let conflicts = |other: &Lock| other.granted.is_some_and(|mode| !mode.is_compatible_with(wanted));
        if self.granted.iter().chain(&self.converting).any(conflicts) {
            return false;
        }
        match (attempt, lock.granted.is_some()) {
            (Attempt::Immediate, true) => {
                !lock.flags.has(Flags::QUEUE_CONVERSION) || self.converting.is_empty()
            }
            _ if lock.flags.has(Flags::NO_ORDER) => true,
            (Attempt::Queued(ahead), true) => ahead == 0,
            (Attempt::Immediate, false) => self.converting.is_empty() && self.waiting.is_empty(),
            (Attempt::Queued(ahead), false) => self.converting.is_empty() && ahead == 0,
        }
    }

    /// Whether a conversion would wait for another conversion that waits for it
    /// (`conversion_deadlock_detect`).
    fn would_deadlock(&self, lock: &Lock, attempt: Attempt) -> bool {
        let (Some(granted), Some(wanted)) = (lock.granted, lock.requested) else { return false };
        let ahead = match attempt {
            Attempt::Immediate => self.converting.len(),
            Attempt::Queued(ahead) => ahead,
        };
        self.converting.iter().enumerate().any(|(at, other)| {
            let holds_up = other.requested.is_some_and(|theirs| !granted.is_compatible_with(theirs));
            let is_held_up = other.granted.is_some_and(|theirs| !theirs.is_compatible_with(wanted));
            holds_up && (at < ahead || is_held_up)
        })
    }

    /// Grants the requested mode, and reads or writes the value block as the mode change requires.
    fn grant(&mut self, lock: &mut Lock) {
        let mode = lock.requested.take().expect("the lock has a pending request");
        if lock.flags.has(Flags::EXPEDITE) && mode != Mode::Nl {
            // The flag is meant for NL, and a peer that sets it on another mode can cause a conflict.
            self.check.suspend();
        }
        let with_lvb = lock.flags.has(Flags::VALBLK);
        match LvbOp::of(lock.granted, mode) {
            LvbOp::Write if lock.flags.has(Flags::IVVALBLK) => self.is_lvb_invalid = true,
            LvbOp::Write if with_lvb => {
                self.write_lvb(lock.lvb);
                lock.lvb_sequence = self.lvb_sequence;
            }
            LvbOp::Read if with_lvb => {
                if let Some(lvb) = self.lvb {
                    lock.lvb = lvb;
                    lock.lvb_sequence = self.lvb_sequence;
                }
            }
            _ => {}
        }
        lock.is_lvb_invalid = self.is_lvb_invalid;
        lock.granted = Some(mode);
        lock.highest_bast = None;
    }

    fn write_lvb(&mut self, lvb: Lvb) {
        self.lvb = Some(lvb);
        self.is_lvb_invalid = false;
        self.lvb_sequence += 1;
    }

    /// Grants all queued locks that can now be granted, and sends blocking callbacks to the holders that
    /// still conflict.
    fn grant_pending(&mut self, out: &mut Vec<Callback>) {
        self.grant_converting(out);
        let mut at = 0;
        while at < self.waiting.len() {
            let mut lock = self.waiting.remove(at);
            if self.try_modes(&mut lock, Attempt::Queued(at)) {
                self.grant(&mut lock);
                out.push(Callback::Granted(lock.id));
                self.granted.push(lock);
            } else {
                self.waiting.insert(at, lock);
                at += 1;
            }
        }
        self.check_invariants();
        let blocked: Vec<Mode> =
            self.converting.iter().chain(&self.waiting).filter_map(|lock| lock.requested).collect();
        let Some(highest) = blocked.iter().copied().max() else { return };
        let has_writer = blocked.contains(&Mode::Cw);
        for lock in self.granted.iter_mut().filter(|lock| lock.wants_bast) {
            let Some(mode) = lock.granted else { continue };
            // A PR holder does not block PR, but it does block a waiting CW, which sorts lower.
            let wanted =
                if has_writer && mode == Mode::Pr && highest == Mode::Pr { Mode::Cw } else { highest };
            if !mode.is_compatible_with(wanted) && lock.highest_bast < Some(wanted) {
                lock.highest_bast = Some(wanted);
                out.push(Callback::Blocking(lock.id, wanted));
            }
        }
    }

    fn grant_converting(&mut self, out: &mut Vec<Callback>) {
        let mut at = 0;
        while at < self.converting.len() {
            let mut lock = self.converting.remove(at);
            if self.try_modes(&mut lock, Attempt::Queued(at)) {
                self.grant(&mut lock);
                out.push(Callback::Granted(lock.id));
                self.granted.push(lock);
                // Start over: this grant may have unblocked an earlier conversion.
                at = 0;
            } else {
                self.converting.insert(at, lock);
                at += 1;
            }
        }
    }

    /// Sends blocking callbacks to the granted locks that conflict with `lock`, and optionally to converting
    /// locks too.
    fn send_basts(&mut self, lock: &Lock, include_converting: bool, out: &mut Vec<Callback>) {
        let wanted = lock.requested.expect("the lock has a pending request");
        let converting = if include_converting { &mut self.converting[..] } else { &mut [] };
        for other in self.granted.iter_mut().chain(converting).filter(|other| other.wants_bast) {
            if other.granted.is_some_and(|mode| !mode.is_compatible_with(wanted))
                && other.highest_bast < Some(wanted)
            {
                other.highest_bast = Some(wanted);
                out.push(Callback::Blocking(other.id, wanted));
            }
        }
    }
}

fn enqueue(queue: &mut Vec<Lock>, lock: Lock) {
    let at = if lock.flags.has(Flags::HEAD_QUEUE) { 0 } else { queue.len() };
    queue.insert(at, lock);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(queues: &mut LockQueues, number: u32, mode: Mode, flags: Flags) -> LockResult {
        queues.request((2, number), mode, flags, false, &mut Vec::new())
    }

    fn holder(number: u32, granted: Option<Mode>) -> Lock {
        Lock { granted, requested: None, ..Lock::new((2, number), Mode::Nl, Flags(0), false) }
    }

    #[test]
    fn the_check_finds_every_conflict_among_three_locks() {
        for [a, b, c] in (0..216).map(|n| [n / 36, n / 6 % 6, n % 6].map(|at| Mode::ALL[at])) {
            let granted = [a, b, c].map(|mode| holder(1, Some(mode))).to_vec();
            let is_compatible = a.is_compatible_with(b) && a.is_compatible_with(c) && b.is_compatible_with(c);
            assert_eq!(
                LockQueues { granted, ..LockQueues::default() }.are_grants_compatible(),
                is_compatible
            );
        }
    }

    #[test]
    fn a_peer_cannot_trip_the_check() {
        let misdeeds: [fn(&mut LockQueues); 3] = [
            |queues| assert_eq!(request(queues, 2, Mode::Ex, Flags::EXPEDITE), LockResult::Granted),
            |queues| queues.insert_recovered(holder(2, Some(Mode::Ex))),
            |queues| queues.insert_recovered(holder(2, None)),
        ];
        for misdeed in misdeeds {
            let mut queues = LockQueues::default();
            request(&mut queues, 1, Mode::Ex, Flags(0));
            misdeed(&mut queues);
            queues.finish_recovery(&BTreeSet::new(), &mut Vec::new());
            assert_eq!(request(&mut queues, 3, Mode::Pr, Flags(0)), LockResult::Queued);
        }
    }
}
