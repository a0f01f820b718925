//! Whose resync waits for whose: `resync-after`. The devices of one server name each other by minor, whatever resource they
//! belong to.
//!
//! Upstream: `_drbd_may_sync_now`, `drbd_pause_after`, `drbd_resume_next`, `drbd_resync_after_valid` (drbd_worker.c).

use std::collections::BTreeMap;

use crate::admin::Refusal;
use crate::state::{code, refused};

/// `DRBD_MINOR_NUMBER_MAX`.
const MINOR_MAX: u32 = (1 << 20) - 1;

/// What those go by that wait for a device.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// Without a disk it waits for nobody itself.
    pub has_disk: bool,
    /// It syncs, or would if it were not paused.
    pub syncs: bool,
    /// It verifies. That keeps a resync from beginning, but does not pause one.
    pub verifies: bool,
    /// An administrator, here or at its peer, has paused its resyncs.
    pub is_paused: bool,
}

/// A device that has to wait from now on, or no longer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Notice {
    /// Which.
    pub minor: u32,
    /// Its resync is paused.
    pub waits: bool,
}

#[derive(Debug, Default)]
struct Place {
    after: Option<u32>,
    standing: Standing,
    waits: bool,
}

/// The devices of a server.
#[derive(Debug, Default)]
pub struct ResyncOrder {
    places: BTreeMap<u32, Place>,
}

impl ResyncOrder {
    /// The resyncs of a device come after those of another, or after nobody's. That one need not be there.
    ///
    /// # Errors
    /// If it is no minor, or itself waits for this one; nothing has changed then.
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

    /// A device stands otherwise than before.
    pub fn stands(&mut self, minor: u32, standing: Standing) -> Vec<Notice> {
        let place = self.places.entry(minor).or_default();
        let before = std::mem::replace(&mut place.standing, standing);
        if before.has_disk && !standing.has_disk {
            place.after = None;
        }
        let pauses = (standing.syncs && !before.syncs) || (standing.is_paused && !before.is_paused);
        self.notices(pauses)
    }

    /// A device is no more.
    pub fn forget(&mut self, minor: u32) -> Vec<Notice> {
        self.places.remove(&minor);
        self.notices(false)
    }

    /// Whose turn has come, and if `pauses` also who has to wait from now on.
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

    /// Nobody that comes before it is at it. No chain leads back to where it began ([`Self::depend`]).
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

    /// Minors 0 to `count - 1`, each after the one before it.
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
        assert_eq!(order.depend(7, Some(2)), Ok(Vec::new()), "a detached one waits for nobody");
    }
}
