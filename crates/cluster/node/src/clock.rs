//! The clock that permits are meant by.

use rustix::time::{ClockId, clock_gettime};
use units::Instant;

/// It goes on while the machine is suspended: a permit that ran out meanwhile has run out.
pub fn now() -> Instant {
    let now = clock_gettime(ClockId::Boottime);
    Instant(now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64)
}
