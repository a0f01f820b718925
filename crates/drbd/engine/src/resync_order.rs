//! `resync-after`: dependencies between the resyncs of a node's devices. Devices are identified by minor,
//! across resources.
//!
//! Upstream: `_drbd_may_sync_now`, `drbd_pause_after`, `drbd_resume_next`, `drbd_resync_after_valid`
//! (drbd_worker.c).

use std::collections::BTreeMap;

use crate::admin::Refusal;
use crate::state::{code, refused};

/// The highest valid minor number (`DRBD_MINOR_NUMBER_MAX`).
const MINOR_MAX: u32 = (1 << 20) - 1;

/// The part of a device's state that decides whether dependent devices may resync.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// A disk is attached. A diskless device depends on no other device.
    pub has_disk: bool,
    /// A resync is running or paused.
    pub syncs: bool,
    /// An online verify is running. That keeps a dependent resync from starting, but does not pause a running
    /// one.
    pub verifies: bool,
    /// An administrator has paused resyncs, on this node or on the peer.
    pub is_paused: bool,
}

/// Tells a device to pause or resume its resync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Notice {
    pub minor: u32,
    /// True to pause, false to resume.
    pub waits: bool,
}

#[derive(Debug, Default)]
struct Place {
    after: Option<u32>,
    standing: Standing,
    waits: bool,
}

/// The `resync-after` dependencies of all devices on a node. The graph never contains a cycle.
#[derive(Debug, Default)]
pub struct ResyncOrder {
    places: BTreeMap<u32, Place>,
}

impl ResyncOrder {
    /// Makes `minor` depend on `after`, or on no device. The device `after` need not exist yet.
    ///
    /// # Errors
    /// If `after` is not a valid minor or the dependency would form a cycle. Nothing is changed then.
    pub fn depend(&mut self, minor: u32, after: Option<u32>) -> Result<Vec<Notice>, Refusal> {
        let mut next = after;
        while let Some(at) = next {
            if at > MINOR_MAX {
                return Err(refused(code::RESYNC_AFTER));
            }
            if at == minor {
                return Err(refused(code::RESYNC_AFTER_CYCLE));
            }
            next = self.places.get(&at).and_then(|place| place.after);
        }
        self.places.entry(minor).or_default().after = after;
        Ok(self.notices(true))
    }

    /// Records a device's new activity, and returns the devices that must pause or may resume.
    pub fn stands(&mut self, minor: u32, standing: Standing) -> Vec<Notice> {
        let place = self.places.entry(minor).or_default();
        let before = std::mem::replace(&mut place.standing, standing);
        if before.has_disk && !standing.has_disk {
            place.after = None;
        }
        let pauses = (standing.syncs && !before.syncs) || (standing.is_paused && !before.is_paused);
        self.notices(pauses)
    }

    /// Removes a device, and returns the devices that may resume.
    pub fn forget(&mut self, minor: u32) -> Vec<Notice> {
        self.places.remove(&minor);
        self.notices(false)
    }

    /// Returns the devices that may resume and, if `pauses` is set, those that must pause.
    fn notices(&mut self, pauses: bool) -> Vec<Notice> {
        let must_wait: Vec<(u32, bool)> =
            self.places.keys().map(|&minor| (minor, !self.may_sync(minor))).collect();
        let mut notices = Vec::new();
        for (minor, waits) in must_wait {
            let Some(place) = self.places.get_mut(&minor) else { continue };
            if place.waits != waits && (pauses || !waits) {
                place.waits = waits;
                notices.push(Notice { minor, waits });
            }
        }
        notices
    }

    /// Whether no device in the dependency chain of `minor` is busy. The loop ends because [`Self::depend`]
    /// rejects cycles.
    fn may_sync(&self, minor: u32) -> bool {
        let mut place = self.places.get(&minor);
        while let Some(at) = place.filter(|place| place.standing.has_disk) {
            place = at.after.and_then(|after| self.places.get(&after));
            if place.is_some_and(|p| p.standing.syncs || p.standing.verifies || p.standing.is_paused) {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Standing = Standing { has_disk: true, syncs: false, verifies: false, is_paused: false };
    const SYNCS: Standing = Standing { syncs: true, ..IDLE };

    /// Builds the minors 0 to `count - 1`, each of which depends on the previous one.
    fn chain(count: u32) -> ResyncOrder {
        let mut order = ResyncOrder::default();
        for minor in 0..count {
            assert_eq!(order.depend(minor, minor.checked_sub(1)), Ok(Vec::new()));
            order.stands(minor, IDLE);
        }
        order
    }

    fn waits(minor: u32) -> Notice {
        Notice { minor, waits: true }
    }

    fn goes_on(minor: u32) -> Notice {
        Notice { minor, waits: false }
    }

    #[test]
    fn all_behind_wait_and_each_in_its_turn_goes_on() {
        let mut order = chain(3);
        assert_eq!(order.stands(1, SYNCS), [waits(2)]);
        assert_eq!(order.stands(0, SYNCS), [waits(1)]);
        assert_eq!(order.stands(0, IDLE), [goes_on(1)], "2 waits for 1");
        assert_eq!(order.stands(1, IDLE), [goes_on(2)]);
        assert_eq!(order.stands(0, Standing { is_paused: true, ..IDLE }), [waits(1), waits(2)]);
        assert_eq!(
            order.stands(1, Standing::default()),
            [goes_on(1), goes_on(2)],
            "nothing beyond a detached one"
        );
    }

    #[test]
    fn a_verify_keeps_back_who_begins_and_pauses_nobody() {
        let mut order = chain(2);
        assert_eq!(order.stands(0, Standing { verifies: true, ..IDLE }), []);
        assert_eq!(order.stands(1, SYNCS), [waits(1)]);
        assert_eq!(order.forget(0), [goes_on(1)]);
    }

    #[test]
    fn cycles_are_refused() {
        let mut order = chain(3);
        let cycle = Err(refused(code::RESYNC_AFTER_CYCLE));
        assert_eq!(order.depend(0, Some(2)), cycle);
        assert_eq!(order.depend(0, Some(0)), cycle);
        assert_eq!(order.depend(0, Some(1 << 20)), Err(refused(code::RESYNC_AFTER)));
        assert_eq!(order.depend(0, Some(7)), Ok(Vec::new()), "it may come later");
        assert_eq!(order.depend(7, Some(2)), cycle);
        assert_eq!(order.stands(2, Standing::default()), []);
        assert_eq!(order.depend(7, Some(2)), Ok(Vec::new()), "a detached device has no dependency");
    }
}
