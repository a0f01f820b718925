//! Tracks whether the journals of departed nodes are recovered. Until they are, new glocks must not be used.

use std::collections::BTreeMap;

use gfs2_format::lvb::ControlLvb;
use rustix::io::Errno;

use super::LockDlm;
use crate::handover::HandoverKey;

/// Invariant: glocks are unblocked only by a recovery that began after the latest change of members.
#[derive(Debug)]
pub(super) struct RecoveryState {
    /// Counts the changes of members.
    epoch: u64,
    /// `DFL_BLOCK_LOCKS`.
    is_blocked: bool,
    /// The lockspace's generation, or `None` while the lock manager recovers. Always 0 without kernel peers.
    generation: Option<u32>,
    /// For the journal ID of each departed member, the generation that removed it.
    departed: BTreeMap<u32, u32>,
    /// The latest generation for which this node has unblocked glocks.
    recovered_generation: u32,
}

impl Default for RecoveryState {
    /// A node that has just joined cannot know which journals are dirty.
    fn default() -> Self {
        Self {
            epoch: 0,
            is_blocked: true,
            generation: Some(0),
            departed: BTreeMap::new(),
            recovered_generation: 0,
        }
    }
}

impl RecoveryState {
    pub(super) fn block(&mut self) {
        self.epoch += 1;
        self.is_blocked = true;
    }

    pub(super) fn start_lockspace_recovery(&mut self) {
        self.block();
        self.generation = None;
    }

    /// Prepares for the lock manager to repeat all departures, of which a previous daemon has dealt with those up
    /// to `recovered_generation`.
    pub(super) fn resume(&mut self, recovered_generation: u32) {
        self.start_lockspace_recovery();
        self.recovered_generation = recovered_generation;
    }

    pub(super) fn recovered_generation(&self) -> u32 {
        self.recovered_generation
    }

    /// Records the departures that the recovery with the number `generation` found.
    pub(super) fn add_departures(&mut self, generation: u32, slots: &[u16]) {
        let journals = slots.iter().filter_map(|slot| u32::from(*slot).checked_sub(1));
        self.departed
            .extend(journals.filter(|_| generation > self.recovered_generation).map(|jid| (jid, generation)));
    }

    pub(super) fn finish_lockspace_recovery(&mut self, generation: u32, departed_slots: &[u16]) {
        self.generation = Some(generation);
        self.add_departures(generation, departed_slots);
    }

    fn pending(&self) -> Option<PendingRecovery> {
        let generation = self.generation.filter(|_| self.is_blocked)?;
        Some(PendingRecovery { epoch: self.epoch, generation, departed: self.departed.clone() })
    }
}

/// A change of members that glocks are blocked for.
#[derive(Clone, Debug)]
pub(crate) struct PendingRecovery {
    epoch: u64,
    generation: u32,
    departed: BTreeMap<u32, u32>,
}

impl PendingRecovery {
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// The journal IDs of the members that have departed since glocks were last unblocked.
    pub fn departed(&self) -> Vec<u32> {
        self.departed.keys().copied().collect()
    }

    /// Brings the control lock's value block up to this generation, and clears the `recovered` journals.
    pub fn update(&self, lvb: &mut ControlLvb, recovered: &[u32]) {
        if lvb.generation() > self.generation {
            // A journal that this node found clean may have been used since.
            return;
        }
        for (jid, generation) in &self.departed {
            // A departure that the value block reflects may be recovered, and its journal in use again.
            if *generation > lvb.generation() {
                lvb.set_needs_recovery(*jid, true);
            }
        }
        recovered.iter().for_each(|jid| lvb.set_needs_recovery(*jid, false));
        lvb.set_generation(self.generation);
    }
}

impl LockDlm {
    /// Returns false while a newly granted glock may protect blocks that a departed node's journal still has to
    /// be replayed to.
    pub(crate) fn is_recovered(&self) -> bool {
        !self.state.lock().recovery.is_blocked
    }

    /// A number that changes with the lockspace's members, or `None` unless `is_recovered`.
    pub(crate) fn recovered_epoch(&self) -> Option<u64> {
        let state = self.state.lock();
        (!state.recovery.is_blocked).then_some(state.recovery.epoch)
    }

    /// Blocks until `is_recovered`.
    pub(crate) fn wait_for_recovery(&self) -> Result<(), Errno> {
        self.wait_for(&self.recovery_changed, |state| (!state.recovery.is_blocked).then_some(()))
    }

    /// Blocks until journals may need recovery and the lock manager has finished its own.
    pub(crate) fn next_recovery(&self) -> Result<PendingRecovery, Errno> {
        self.wait_for(&self.recovery_changed, |state| state.recovery.pending())
    }

    /// Whether the members have not changed again since `recovery` was returned.
    pub(crate) fn is_current(&self, recovery: &PendingRecovery) -> bool {
        self.state.lock().recovery.epoch == recovery.epoch
    }

    /// Unblocks glocks, unless the members have changed again.
    pub(crate) fn end_recovery(&self, recovery: &PendingRecovery) {
        let mut state = self.state.lock();
        if state.recovery.epoch == recovery.epoch {
            state.recovery.is_blocked = false;
            state.recovery.departed.clear();
            state.recovery.recovered_generation = recovery.generation;
            state.record(HandoverKey::RecoveredGeneration, recovery.generation.into());
            drop(state);
            self.recovery_changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn updated(lvb_generation: u32, set: &[u32], recovered: &[u32]) -> (u32, Vec<u32>) {
        let mut state = RecoveryState::default();
        state.finish_lockspace_recovery(5, &[1]);
        state.start_lockspace_recovery();
        assert!(state.pending().is_none());
        state.finish_lockspace_recovery(6, &[2]);
        let mut lvb = ControlLvb::default();
        lvb.set_generation(lvb_generation);
        set.iter().for_each(|jid| lvb.set_needs_recovery(*jid, true));
        state.pending().unwrap().update(&mut lvb, recovered);
        (lvb.generation(), lvb.journals().collect())
    }

    #[test]
    fn each_departure_enters_the_value_block_once() {
        assert_eq!(updated(4, &[7], &[]), (6, vec![0, 1, 7]));
        assert_eq!(updated(5, &[], &[]), (6, vec![1]));
        assert_eq!(updated(6, &[], &[]), (6, vec![]));
    }

    #[test]
    fn a_result_does_not_apply_to_a_later_generation() {
        assert_eq!(updated(4, &[], &[1]), (6, vec![0]));
        assert_eq!(updated(7, &[1], &[1]), (7, vec![1]));
    }
}
