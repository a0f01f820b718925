//! Conversion of DRBD's time units.

use std::time::Duration;

pub use units::Instant;

/// Converts tenths of a second, the unit of most DRBD timeouts, to a duration.
pub fn tenths(ds: u32) -> Duration {
    Duration::from_millis(u64::from(ds) * 100)
}
