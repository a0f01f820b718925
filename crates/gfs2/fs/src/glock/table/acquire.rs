//! The transitions that acquire a glock: for an operation, for recovery, for a deletion, and for a freeze.

use std::time::Instant;

use super::{Glock, GlockTable};
use crate::glock::name::{LockKind, LockMode, LockName};

/// The next step of a thread that wants to hold a glock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::glock) enum Acquire {
    /// The thread now holds the glock: a holder was added for it.
    Held,
    /// This is the iopen glock of an inode that is being deleted, so the thread must give up.
    BeingDeleted,
    /// The thread must wait for the glock to change, and try again.
    Wait,
    /// The thread must call `begin_promote` and ask the lock manager.
    Promote,
}

/// The next step of a thread that wants a glock exclusively, without any other local user.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::glock) enum Exclusive {
    /// The thread now holds the glock exclusively, and need not ask the lock manager.
    Held,
    /// The glock cannot be taken exclusively now, for example because it has local holders or is changing its
    /// mode.
    Busy,
    /// The glock is marked as changing, and the thread must ask the lock manager. Holds the previous mode.
    Request(Option<LockMode>),
}

impl GlockTable {
    /// Adds a holder if this node has the glock in at least `mode`. `is_own` is set if the thread already has
    /// a holder on it.
    pub(in crate::glock) fn try_hold(&mut self, name: LockName, mode: LockMode, is_own: bool) -> Acquire {
        let glock: &mut Glock = self.glocks.entry(name).or_default();
        if name.kind == LockKind::Iopen && (glock.is_async_pending || glock.is_demote_pending) {
            return Acquire::BeingDeleted;
        }
        let is_free: bool = !glock.is_changing && (is_own || !glock.is_demote_pending);
        if is_free && glock.mode >= Some(mode) {
            glock.holders += 1;
            return Acquire::Held;
        }
        // Holders of the weaker mode must finish before the glock is promoted.
        let others: u64 = glock.holders - u64::from(is_own).min(glock.holders);
        if !is_free || others > 0 { Acquire::Wait } else { Acquire::Promote }
    }

    /// Marks a glock as changing after `Acquire::Promote`, and returns its current mode.
    pub(in crate::glock) fn begin_promote(&mut self, name: LockName) -> Option<LockMode> {
        let glock: &mut Glock = self.changing(name);
        glock.is_changing = true;
        glock.mode
    }

    /// Records the mode that the lock manager `granted`, and adds a holder if that is at least `wanted`.
    pub(in crate::glock) fn finish_promote(
        &mut self,
        name: LockName,
        wanted: LockMode,
        granted: Option<LockMode>,
    ) {
        let now: Instant = Instant::now();
        let is_requested: bool = name.kind == LockKind::Inode && self.demote_requests.contains_key(&name);
        let glock: &mut Glock = self.changing(name);
        (glock.mode, glock.is_changing) = (granted, false);
        (glock.granted_at, glock.checked_at) = (Some(now), is_requested.then_some(now));
        if granted >= Some(wanted) {
            glock.holders += 1;
        } else if granted.is_none() {
            self.glocks.remove(&name);
        }
    }

    /// Reserves a glock for recovery. It stays marked as changing, which keeps all other threads from using it
    /// until `end_reservation`.
    pub(in crate::glock) fn try_reserve(&mut self, name: LockName) -> Exclusive {
        let glock: &mut Glock = self.glocks.entry(name).or_default();
        if glock.is_changing || glock.is_demote_pending || glock.holders > 0 {
            return Exclusive::Busy;
        }
        glock.is_changing = true;
        if glock.mode == Some(LockMode::Exclusive) { Exclusive::Held } else { Exclusive::Request(glock.mode) }
    }

    /// Records the mode that the lock manager granted for a glock that is reserved for journal recovery. If
    /// the mode is not exclusive, ends the reservation and returns false.
    pub(in crate::glock) fn finish_reserve(&mut self, name: LockName, granted: Option<LockMode>) -> bool {
        let glock: &mut Glock = self.changing(name);
        (glock.mode, glock.granted_at, glock.checked_at) = (granted, Some(Instant::now()), None);
        let is_reserved: bool = granted == Some(LockMode::Exclusive);
        if !is_reserved {
            glock.is_changing = false;
        }
        is_reserved
    }

    /// Makes a glock that was reserved for recovery usable again.
    pub(in crate::glock) fn end_reservation(&mut self, name: LockName) {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.is_changing = false;
        }
    }

    /// Adds a holder to an exclusive iopen glock, or prepares an asynchronous request for it. `Busy` means that
    /// a request is outstanding already, or that this node still references the inode.
    pub(in crate::glock) fn try_hold_iopen(&mut self, name: LockName) -> Exclusive {
        let glock: &mut Glock = self.glocks.entry(name).or_default();
        if glock.is_changing || glock.holders > 0 {
            return Exclusive::Busy;
        }
        if glock.mode == Some(LockMode::Exclusive) {
            glock.holders += 1;
            return Exclusive::Held;
        }
        (glock.is_changing, glock.is_async_pending) = (true, true);
        Exclusive::Request(glock.mode.take())
    }

    /// Records that the lock manager has granted an asynchronous exclusive request.
    pub(in crate::glock) fn finish_async(&mut self, name: LockName) {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.mode = Some(LockMode::Exclusive);
            (glock.is_changing, glock.is_async_pending) = (false, false);
        }
    }

    /// Adds the one holder of the freeze glock. `Busy` means that the file system is frozen already.
    pub(in crate::glock) fn try_hold_freeze(&mut self) -> Exclusive {
        let glock: Option<&mut Glock> = self.glocks.get_mut(&LockName::FREEZE);
        let Some(glock) = glock.filter(|glock| !glock.is_changing && glock.holders == 0) else {
            return Exclusive::Busy;
        };
        glock.holders = 1;
        if glock.mode == Some(LockMode::Exclusive) {
            // No other node has requested the glock since the previous freeze.
            return Exclusive::Held;
        }
        glock.is_changing = true;
        Exclusive::Request(glock.mode)
    }

    /// Drops the holder of the freeze glock. Returns false if this node did not freeze the file system.
    pub(in crate::glock) fn release_freeze(&mut self) -> bool {
        let glock: Option<&mut Glock> = self.glocks.get_mut(&LockName::FREEZE);
        let Some(glock) = glock.filter(|glock| !glock.is_changing && glock.holders > 0) else { return false };
        glock.holders = 0;
        true
    }
}
