//! Time in DRBD's units.

use std::time::Duration;

pub use units::Instant;

/// Tenths of a second, DRBD's favourite unit.
pub fn tenths(ds: u32) -> Duration {
    Duration::from_millis(u64::from(ds) * 100)
}
