//! Releases the resync gate and the range locks, and continues the operations that waited for them.

use units::SectorRange;

use crate::request::range_locks::LockOwner;
use crate::resource::Resource;

impl Resource {
    /// Unlocks `range` in the resync gate, the range lock that keeps application writes out of sectors that a
    /// resync or verify has requested. Continues the requests that waited for the range.
    pub(crate) fn release_gate(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices.get_mut(&volume).map(|d| d.gate.unlock(range)).unwrap_or_default();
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
            LockOwner::Resync(sector) => self.start_resync_write(volume, sector),
            LockOwner::Verify(sector) => self.read_to_compare(volume, sector),
        }
    }

    /// Releases the range lock on `range` and continues the operations that waited for it.
    pub(crate) fn unlock(&mut self, volume: u16, range: SectorRange) {
        let admitted = self.devices.get_mut(&volume).map(|d| d.locks.unlock(range)).unwrap_or_default();
        for owner in admitted {
            self.lock_acquired(volume, owner);
        }
    }
}
