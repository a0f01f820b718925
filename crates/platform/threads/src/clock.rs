//! The clocks. In a simulation, all of them advance with the clock of the calling task's process.

use std::ops::{Add, AddAssign, Sub};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::simulation::state;

/// The wall-clock time at which every simulation starts: 1 January 2026.
const SIMULATION_START: Duration = Duration::from_secs(1_767_225_600);

/// The instant that stands for the start of every simulation. `std` has no constant instant.
static SIMULATION_ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

fn simulated_time() -> Option<Duration> {
    state::is_simulated().then(|| Duration::from_nanos(state::with(|state| state.local_time_ns())))
}

/// `CLOCK_BOOTTIME` in nanoseconds.
pub fn boottime_ns() -> u64 {
    simulated_time().map_or_else(os::clock::boottime_ns, |time| time.as_nanos() as u64)
}

/// The time since the Unix epoch.
pub fn system_time() -> Duration {
    match simulated_time() {
        Some(time) => SIMULATION_START + time,
        None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
    }
}

/// A reading of the monotonic clock, like [`std::time::Instant`].
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Instant(std::time::Instant);

impl Instant {
    pub fn now() -> Self {
        Self(simulated_time().map_or_else(std::time::Instant::now, |time| *SIMULATION_ORIGIN + time))
    }

    pub fn elapsed(&self) -> Duration {
        Self::now().duration_since(*self)
    }

    pub fn duration_since(&self, earlier: Self) -> Duration {
        self.0.duration_since(earlier.0)
    }

    pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.duration_since(earlier)
    }
}
