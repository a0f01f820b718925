//! Chooses the timeouts that apply while the devices' headers change, without I/O.

use crate::format::Timeouts;

/// *Invariant:* the timeouts that are due exceed those of no device's latest header. A sender may therefore rely on the
/// `msgwait` of any device, also while only some have been given new timeouts.
pub struct DeviceTimeouts {
    /// From the header that was last read on each device.
    latest: Vec<Option<Timeouts>>,
    in_effect: Timeouts,
}

impl DeviceTimeouts {
    pub fn new(devices: usize, in_effect: Timeouts) -> Self {
        Self { latest: vec![None; devices], in_effect }
    }

    pub fn in_effect(&self) -> Timeouts {
        self.in_effect
    }

    pub fn note_header(&mut self, device: usize, timeouts: Timeouts) {
        self.latest[device] = Some(timeouts);
    }

    /// The timeouts that must replace those in effect, if any.
    pub fn due(&self) -> Option<Timeouts> {
        let shortest = self.latest.iter().flatten().copied().reduce(|one, other| Timeouts {
            watchdog_s: one.watchdog_s.min(other.watchdog_s),
            allocate_s: one.allocate_s.min(other.allocate_s),
            loop_s: one.loop_s.min(other.loop_s),
            msgwait_s: one.msgwait_s.min(other.msgwait_s),
        });
        shortest.filter(|shortest| *shortest != self.in_effect)
    }

    pub fn note_applied(&mut self, timeouts: Timeouts) {
        self.in_effect = timeouts;
    }

    /// Whether another device's shorter timeouts apply in place of this one's.
    pub fn is_overridden(&self, device: usize) -> bool {
        let applicable = self.due().unwrap_or(self.in_effect);
        self.latest[device].is_some_and(|own| own != applicable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeouts(watchdog_s: u32) -> Timeouts {
        Timeouts { watchdog_s, allocate_s: 2, loop_s: 1, msgwait_s: watchdog_s * 2 }
    }

    #[test]
    fn longer_timeouts_wait_for_the_last_device_and_shorter_ones_apply_with_the_first() {
        let mut devices = DeviceTimeouts::new(3, timeouts(5));
        assert_eq!(devices.due(), None);
        devices.note_header(0, timeouts(5));
        devices.note_header(1, timeouts(20));
        assert_eq!(devices.due(), None);
        assert!(devices.is_overridden(1) && !devices.is_overridden(0) && !devices.is_overridden(2));
        devices.note_header(0, timeouts(20));
        assert_eq!(devices.due(), Some(timeouts(20)));
        devices.note_applied(timeouts(20));
        assert_eq!(devices.due(), None);
        devices.note_header(2, timeouts(3));
        assert_eq!(devices.due(), Some(timeouts(3)));
    }
}
