//! The clocks.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use units::Instant;

/// Reads `CLOCK_BOOTTIME`, which keeps running during a suspend, so that a write lease also expires then.
pub fn now() -> Instant {
    Instant(threads::boottime_ns())
}

pub fn timestamp() -> Timestamp {
    Timestamp::UNIX_EPOCH.saturating_add(threads::system_time()).expect("a duration has no calendar units")
}

pub fn local_time() -> ZonedDateTime {
    timestamp().to_zoned_datetime(TimeZone::system())
}
