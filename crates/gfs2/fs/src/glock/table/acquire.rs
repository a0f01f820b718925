//! The transitions that acquire a glock: for an operation, for recovery, for a deletion, and for a freeze.

use std::time::Duration;

use threads::Instant;

use super::tenure::Tenure;
use super::{Glock, GlockTable};
use crate::glock::name::{LockKind, LockMode, LockName};

/// The next step of a thread that wants to hold a glock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::glock) enum Acquire {
    /// The thread now holds the glock: a holder was added for it.
    Held,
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
    /// Adds a holder if this node has the glock in at least `mode`. `is_own` is set if the request already has
    /// a holder on it.
    pub(in crate::glock) fn try_hold(&mut self, name: LockName, mode: LockMode, is_own: bool) -> Acquire {
        let glock = self.glocks.entry(name).or_default();
        let is_free = !glock.is_changing && (is_own || !glock.is_demote_pending);
        if is_free && glock.mode >= Some(mode) {
            glock.holders += 1;
            self.check_invariants(name);
            return Acquire::Held;
        }
        // Holders of the weaker mode must finish before the glock is promoted.
        let others = glock.holders - u64::from(is_own).min(glock.holders);
        if !is_free || others > 0 { Acquire::Wait } else { Acquire::Promote }
    }

    /// Marks a glock as changing after `Acquire::Promote`, and returns its current mode.
    pub(in crate::glock) fn begin_promote(&mut self, name: LockName) -> Option<LockMode> {
        let glock = self.changing(name);
        glock.is_changing = true;
        glock.mode
    }

    /// Records the mode that the lock manager `granted`, and adds a holder if that is at least `wanted`. The longer
    /// the thread has `waited`, the longer this node may keep the glock.
    pub(in crate::glock) fn finish_promote(
        &mut self,
        name: LockName,
        wanted: LockMode,
        granted: Option<LockMode>,
        now: Instant,
        waited: Duration,
    ) {
        if name.kind == LockKind::Iopen && granted == Some(LockMode::Shared) {
            // No FORGET follows if the kernel never learns of the inode.
            self.idle_inodes.push_back(name.number);
        }
        self.check_demotion(name, granted);
        let is_requested = name.kind == LockKind::Inode && self.demote_requests.contains_key(&name);
        let glock = self.changing(name);
        glock.mode = granted;
        glock.is_changing = false;
        // After a refused conversion the glock must be released, which a new tenure for each retry would prevent.
        glock.tenure = if granted >= Some(wanted) { Tenure::new(now, waited) } else { Tenure::default() };
        if is_requested {
            glock.tenure.note_request(now);
        }
        if granted >= Some(wanted) {
            glock.holders += 1;
        } else if granted.is_none() {
            self.glocks.remove(&name);
        }
        self.check_invariants(name);
    }

    /// Marks the glocks of future inodes as changing and returns them, except those that this node knows already. They
    /// expire like those of idle inodes, so there are none while the expiry is behind.
    pub(in crate::glock) fn begin_new_inodes(&mut self, inodes: &[u64]) -> Vec<(LockName, LockMode)> {
        if self.expiry_backlog().is_some() {
            return Vec::new();
        }
        let needs = inodes.iter().flat_map(|ino| LockName::of_new_inode(*ino));
        let wanted: Vec<(LockName, LockMode)> =
            needs.filter(|(name, _)| !self.glocks.contains_key(name)).collect();
        self.glocks
            .extend(wanted.iter().map(|(name, _)| (*name, Glock { is_changing: true, ..Glock::default() })));
        self.idle_inodes.extend(inodes);
        wanted
    }

    /// Keeps a glock that the caller holds until unmount.
    pub(in crate::glock) fn pin(&mut self, name: LockName) {
        let glock = self.changing(name);
        glock.is_pinned = true;
        glock.is_demote_pending = false;
        self.check_invariants(name);
    }

    /// Reserves a glock for recovery. It stays marked as changing, which keeps all other threads from using it
    /// until `end_reservation`.
    pub(in crate::glock) fn try_reserve(&mut self, name: LockName) -> Exclusive {
        let glock = self.glocks.entry(name).or_default();
        if glock.is_changing || glock.is_demote_pending || glock.holders > 0 {
            return Exclusive::Busy;
        }
        glock.is_changing = true;
        if glock.mode == Some(LockMode::Exclusive) { Exclusive::Held } else { Exclusive::Request(glock.mode) }
    }

    /// Records the mode that the lock manager granted for a glock that is reserved for journal recovery. If
    /// the mode is not exclusive, ends the reservation and returns false.
    pub(in crate::glock) fn finish_reserve(&mut self, name: LockName, granted: Option<LockMode>) -> bool {
        let glock = self.changing(name);
        glock.mode = granted;
        glock.tenure = Tenure::default();
        let is_reserved = granted == Some(LockMode::Exclusive);
        if !is_reserved {
            glock.is_changing = false;
        }
        self.check_invariants(name);
        is_reserved
    }

    /// Makes a glock that was reserved for recovery usable again.
    pub(in crate::glock) fn end_reservation(&mut self, name: LockName) {
        if let Some(glock) = self.glocks.get_mut(&name) {
            glock.is_changing = false;
        }
    }

    /// Adds a holder to an exclusive iopen glock, or prepares its promotion. `Busy` means that this node still
    /// references the inode.
    pub(in crate::glock) fn try_hold_iopen(&mut self, name: LockName) -> Exclusive {
        let glock = self.glocks.entry(name).or_default();
        if glock.is_changing || glock.is_in_use() {
            return Exclusive::Busy;
        }
        glock.is_delete_requested = false;
        if glock.mode == Some(LockMode::Exclusive) {
            glock.holders += 1;
            self.check_invariants(name);
            return Exclusive::Held;
        }
        glock.is_changing = true;
        Exclusive::Request(glock.mode)
    }

    /// Marks the freeze glock as changing, and returns its mode. `Busy` means that some node has frozen the file
    /// system, or is freezing it.
    pub(in crate::glock) fn begin_freeze(&mut self) -> Exclusive {
        let glock = self.glocks.entry(LockName::FREEZE).or_default();
        if glock.is_changing || glock.holders > 0 {
            return Exclusive::Busy;
        }
        glock.is_changing = true;
        Exclusive::Request(glock.mode)
    }

    /// Drops the holder of the freeze glock. Returns false if it has none.
    pub(in crate::glock) fn release_freeze(&mut self) -> bool {
        let glock = self.glocks.get_mut(&LockName::FREEZE);
        let Some(glock) = glock.filter(|glock| !glock.is_changing && glock.holders > 0) else { return false };
        glock.holders = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_glocks_of_inodes_that_were_only_prefetched_expire() {
        let mut table = GlockTable::default();
        let now = Instant::now();
        let mode = LockMode::Shared;
        for name in (0..super::super::IDLE_INODES_MAX as u64 + 5).map(LockName::iopen) {
            table.try_hold(name, mode, false);
            table.finish_promote(name, mode, Some(mode), now, Duration::ZERO);
            table.release_holders(name, 1);
        }
        assert_eq!(table.plan_demotions(now).demotions.len(), 5);
    }

    #[test]
    fn a_refused_conversion_does_not_delay_the_release() {
        let mut table = GlockTable::default();
        let name = LockName::inode(7);
        let now = Instant::now();
        for wanted in [LockMode::Shared, LockMode::Exclusive] {
            assert_eq!(table.try_hold(name, wanted, false), Acquire::Promote);
            table.begin_promote(name);
            table.request_demote(name, LockMode::Exclusive, now);
            table.finish_promote(name, wanted, Some(LockMode::Shared), now, Duration::ZERO);
            table.release_holders(name, 1);
        }
        assert_eq!(table.plan_demotions(now).demotions.len(), 1);
    }
}
