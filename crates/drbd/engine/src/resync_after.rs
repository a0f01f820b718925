//! `resync-after`: dependencies between the resyncs of a node's devices. Devices are identified by minor,
//! across resources.
//!
//! Upstream: `_drbd_may_sync_now`, `drbd_pause_after`, `drbd_resume_next`, `drbd_resync_after_valid`
//! (drbd_worker.c).

use std::collections::BTreeMap;

use drbd_api::admin::Refusal;
use drbd_api::code;

use crate::admin::refusal::refused;

/// The highest valid minor number (`DRBD_MINOR_NUMBER_MAX`).
const MINOR_MAX: u32 = (1 << 20) - 1;

/// The part of a device's state that decides whether dependent devices may resync.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ResyncActivity {
    /// A disk is attached. A diskless device depends on no other device.
    pub has_disk: bool,
    /// A resync is running or paused.
    pub syncs: bool,
    /// The device is running an online verify. That keeps the devices that name it in `resync-after` from
    /// starting a resync, but does not pause a resync that they are already running.
    pub verifies: bool,
    /// An administrator has paused resyncs, on this node or on the peer.
    pub is_paused: bool,
}

/// Tells a device to pause or resume its resync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PauseChange {
    pub minor: u32,
    /// True if the device must pause its resync because of `resync-after`, false if it may resume.
    pub waits: bool,
}

#[derive(Debug, Default)]
struct Entry {
    after: Option<u32>,
    activity: ResyncActivity,
    waits: bool,
}

/// The `resync-after` dependencies of all devices on a node. The graph never contains a cycle.
#[derive(Debug, Default)]
pub struct ResyncDependencies {
    entries: BTreeMap<u32, Entry>,
}

impl ResyncDependencies {
    /// Makes `minor` depend on `after`, or on no device. The device `after` need not exist yet.
    ///
    /// # Errors
    /// If `after` is not a valid minor or the dependency would form a cycle. Nothing is changed then.
    pub fn depend(&mut self, minor: u32, after: Option<u32>) -> Result<Vec<PauseChange>, Refusal> {
        let mut next = after;
        while let Some(at) = next {
            if at > MINOR_MAX {
                return Err(refused(code::RESYNC_AFTER));
            }
            if at == minor {
                return Err(refused(code::RESYNC_AFTER_CYCLE));
            }
            next = self.entries.get(&at).and_then(|entry| entry.after);
        }
        self.entries.entry(minor).or_default().after = after;
        Ok(self.pause_changes(true))
    }

    /// Records a device's new activity, and returns the devices that must pause or may resume.
    pub fn set_activity(&mut self, minor: u32, activity: ResyncActivity) -> Vec<PauseChange> {
        let entry = self.entries.entry(minor).or_default();
        let before = std::mem::replace(&mut entry.activity, activity);
        if before.has_disk && !activity.has_disk {
            entry.after = None;
        }
        let pauses = (activity.syncs && !before.syncs) || (activity.is_paused && !before.is_paused);
        self.pause_changes(pauses)
    }

    /// Removes a device, and returns the devices that may resume.
    pub fn remove(&mut self, minor: u32) -> Vec<PauseChange> {
        self.entries.remove(&minor);
        self.pause_changes(false)
    }

    /// Re-evaluates the `resync-after` dependencies of all devices. Returns the devices that may now resume
    /// their resync and, if `pauses` is set, those that must now pause it.
    fn pause_changes(&mut self, pauses: bool) -> Vec<PauseChange> {
        let must_wait: Vec<(u32, bool)> =
            self.entries.keys().map(|&minor| (minor, !self.may_sync(minor))).collect();
        let mut changes = Vec::new();
        for (minor, waits) in must_wait {
            let Some(entry) = self.entries.get_mut(&minor) else { continue };
            if entry.waits != waits && (pauses || !waits) {
                entry.waits = waits;
                changes.push(PauseChange { minor, waits });
            }
        }
        changes
    }

    /// Whether no device in the dependency chain of `minor` is busy. The loop ends because [`Self::depend`]
    /// rejects cycles.
    fn may_sync(&self, minor: u32) -> bool {
        let mut entry = self.entries.get(&minor);
        while let Some(at) = entry.filter(|entry| entry.activity.has_disk) {
            entry = at.after.and_then(|after| self.entries.get(&after));
            if entry.is_some_and(|p| p.activity.syncs || p.activity.verifies || p.activity.is_paused) {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: ResyncActivity =
        ResyncActivity { has_disk: true, syncs: false, verifies: false, is_paused: false };
    const SYNCS: ResyncActivity = ResyncActivity { syncs: true, ..IDLE };

    /// Builds the minors 0 to `count - 1`, each of which depends on the previous one.
    fn chain(count: u32) -> ResyncDependencies {
        let mut dependencies = ResyncDependencies::default();
        for minor in 0..count {
            assert_eq!(dependencies.depend(minor, minor.checked_sub(1)), Ok(Vec::new()));
            dependencies.set_activity(minor, IDLE);
        }
        dependencies
    }

    fn waits(minor: u32) -> PauseChange {
        PauseChange { minor, waits: true }
    }

    fn resumes(minor: u32) -> PauseChange {
        PauseChange { minor, waits: false }
    }

    #[test]
    fn dependents_pause_and_resume_in_order() {
        let mut dependencies = chain(3);
        assert_eq!(dependencies.set_activity(1, SYNCS), [waits(2)]);
        assert_eq!(dependencies.set_activity(0, SYNCS), [waits(1)]);
        assert_eq!(dependencies.set_activity(0, IDLE), [resumes(1)], "2 waits for 1");
        assert_eq!(dependencies.set_activity(1, IDLE), [resumes(2)]);
        assert_eq!(
            dependencies.set_activity(0, ResyncActivity { is_paused: true, ..IDLE }),
            [waits(1), waits(2)]
        );
        assert_eq!(
            dependencies.set_activity(1, ResyncActivity::default()),
            [resumes(1), resumes(2)],
            "nothing beyond a detached one"
        );
    }

    #[test]
    fn a_verify_blocks_new_resyncs_but_pauses_none() {
        let mut dependencies = chain(2);
        assert_eq!(dependencies.set_activity(0, ResyncActivity { verifies: true, ..IDLE }), []);
        assert_eq!(dependencies.set_activity(1, SYNCS), [waits(1)]);
        assert_eq!(dependencies.remove(0), [resumes(1)]);
    }

    #[test]
    fn cycles_are_refused() {
        let mut dependencies = chain(3);
        let cycle = Err(refused(code::RESYNC_AFTER_CYCLE));
        assert_eq!(dependencies.depend(0, Some(2)), cycle);
        assert_eq!(dependencies.depend(0, Some(0)), cycle);
        assert_eq!(dependencies.depend(0, Some(1 << 20)), Err(refused(code::RESYNC_AFTER)));
        assert_eq!(dependencies.depend(0, Some(7)), Ok(Vec::new()), "it may come later");
        assert_eq!(dependencies.depend(7, Some(2)), cycle);
        assert_eq!(dependencies.set_activity(2, ResyncActivity::default()), []);
        assert_eq!(dependencies.depend(7, Some(2)), Ok(Vec::new()), "a detached device has no dependency");
    }
}
