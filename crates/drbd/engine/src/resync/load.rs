//! [`ApplicationLoad`]: detects application I/O, so that a resync can yield to it (`c-min-rate`).

use units::SectorRange;

/// The device counts as idle with up to this much application I/O between two checks.
const IDLE_SECTORS: u64 = 64;

/// The application I/O on the local disk, from either node, that the resync has not yielded to yet.
#[derive(Debug, Default)]
pub struct ApplicationLoad {
    sectors: u64,
}

impl ApplicationLoad {
    pub fn record(&mut self, range: SectorRange) {
        self.sectors += range.count;
    }

    /// Whether applications have done more than [`IDLE_SECTORS`] of I/O since this last returned true. If so,
    /// the count restarts.
    pub fn take_if_busy(&mut self) -> bool {
        let is_busy = self.sectors > IDLE_SECTORS;
        if is_busy {
            self.sectors = 0;
        }
        is_busy
    }
}
