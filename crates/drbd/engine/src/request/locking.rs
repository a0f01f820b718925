//! Releases the resync gate and the range locks, and continues the operations that waited for them.

use units::SectorRange;

use crate::event::Tag;
use crate::request::range_locks::LockOwner;
use crate::resource::Resource;

impl Resource {
    /// Unlocks `range` in the resync gate, the range lock that keeps application writes out of sectors that a
    /// resync or verify has requested. Continues the requests that waited for the range.
    pub(crate) fn release_gate(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices[volume].gate.unlock(range);
        for tag in admitted {
            self.gate_acquired(volume, tag);
        }
    }

    /// Continues the operation that has just acquired its range lock.
    pub(crate) fn lock_acquired(&mut self, volume: u16, owner: LockOwner) {
        match owner {
            LockOwner::Fragment(tag) => self.start_fragment(volume, tag),
            LockOwner::PeerWrite(tag) => self.peer_write_locked(volume, tag),
            LockOwner::PeerRead(tag) => self.start_peer_read(volume, tag),
            LockOwner::Resync(sector) => self.step_resync(volume, |resync| resync.start_write(sector)),
            LockOwner::Verify(sector) => self.step_verify(volume, |verify| verify.read_to_compare(sector)),
        }
    }

    /// Releases the range lock on `range` and continues the operations that waited for it.
    pub(crate) fn unlock_range(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices[volume].locks.unlock(range);
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
    }

    /// Continues a write whose extents are now in the activity log, or whose disk is gone and needs no log.
    pub(crate) fn extents_acquired(&mut self, volume: u16, tag: Tag) {
        if self.devices[volume].requests.fragment(tag).is_some() {
            self.lock_fragment(volume, tag);
        } else {
            self.lock_peer_write(volume, tag);
        }
    }

    /// Continues the application write, the verify request or the peer's verify read that has passed the resync gate.
    pub(crate) fn gate_acquired(&mut self, volume: u16, tag: Tag) {
        if self.devices[volume].requests.fragment(tag).is_some() {
            self.log_fragment(volume, tag);
        } else if !self.step_verify(volume, |verify| verify.gate_acquired(tag)) {
            self.lock_peer_read(volume, tag);
        }
    }
}
