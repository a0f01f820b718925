//! [`Step`]: limits the time that the checks of invariants take.

/// The number of entries that one check may visit per event, on average.
const ENTRIES_PER_STEP: usize = 4;
/// The fewest events between two walks. Without optimization, even the walks of empty tables cost half an event.
const WALK_INTERVAL_MIN: usize = 8;

/// Counts the events that a resource has handled.
#[derive(Clone, Copy, Debug, Default)]
pub struct Step {
    count: usize,
    is_exhaustive: bool,
}

impl Step {
    pub fn advance(&mut self) {
        self.count = self.count.wrapping_add(1);
    }

    /// Makes every check run after every event, whatever it costs.
    pub fn lift_limit(&mut self) {
        self.is_exhaustive = true;
    }

    /// Whether a check that walks `entries` entries runs after this event. A long one runs proportionally less
    /// often, so that neither a large device nor a deep queue slows a debug build.
    pub fn affords(self, entries: usize) -> bool {
        self.is_exhaustive || self.count.is_multiple_of(entries / ENTRIES_PER_STEP + WALK_INTERVAL_MIN)
    }

    /// Returns an index below `count` that is spread evenly over the events, or 0 if `count` is 0.
    pub fn pick(self, count: u64) -> u64 {
        // The hash keeps a check that runs at every nth event from visiting only every nth index.
        ((self.count as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) % count.max(1)
    }
}
