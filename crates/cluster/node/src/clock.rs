//! The clock on which write leases are measured.

use units::Instant;

/// Reads `CLOCK_BOOTTIME`, which keeps running during a suspend, so that a lease also expires then.
pub fn now() -> Instant {
    Instant(os::clock::boottime_ns())
}
