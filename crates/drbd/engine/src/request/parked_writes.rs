//! Holds back the writes that would bypass a local disk which is being attached or dropped.
//!
//! The peer marks a write out of sync only while it considers this node diskless. Any other write must be in the
//! local activity log, or nothing durable records that the local disk lacks it. New requests wait for a stable
//! state, but an older write may leave the resync gate at any time. (Upstream drains all requests before an attach.)

use crate::event::Tag;
use crate::resource::Resource;

impl Resource {
    /// Parks a write fragment that has its range lock but lacks the extents that it needs, and returns whether it
    /// did. The fragment gives up the range lock and keeps the resync gate.
    pub(super) fn park_if_unlogged(&mut self, volume: u16, tag: Tag) -> bool {
        let device = &mut self.devices[volume];
        if device.disk.is_none() {
            return false;
        }
        let Some(fragment) = device.requests.fragment(tag).filter(|f| !f.has_extents()) else { return false };
        let range = fragment.range();
        device.requests.park(tag);
        self.unlock_range(volume, range);
        self.resume_parked_writes(volume);
        true
    }

    /// Continues the parked write fragments once the disk is usable or gone.
    pub(crate) fn resume_parked_writes(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        if device.disk.is_some() && !device.has_usable_disk() {
            return;
        }
        for tag in device.requests.take_parked() {
            self.log_fragment(volume, tag);
        }
    }
}
