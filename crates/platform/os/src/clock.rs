//! `CLOCK_BOOTTIME`, the clock of write leases and session timeouts.
//!
//! All processes of a host read the same value, so daemons can exchange deadlines. The clock keeps running while the
//! host is suspended, so a lease that expired during a suspension has expired afterwards.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since the host booted.
pub fn boottime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// The nanoseconds since the host booted.
pub fn boottime_ns() -> u64 {
    boottime().as_nanos() as u64
}
