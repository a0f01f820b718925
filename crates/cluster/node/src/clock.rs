//! The clock on which write leases are measured.

use rustix::time::{ClockId, clock_gettime};
use units::Instant;

/// Reads `CLOCK_BOOTTIME`, which keeps running during a suspend, so that a lease also expires then.
pub fn now() -> Instant {
    let now = clock_gettime(ClockId::Boottime);
    Instant(now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64)
}
