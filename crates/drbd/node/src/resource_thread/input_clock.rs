//! The time of the events of a resource's thread.

use std::cell::Cell;

use drbd_engine::Instant;
use os::clock::boottime_ns;

/// Reads `CLOCK_BOOTTIME` at most once for each batch of input, because without a vDSO that is a system call. The
/// clock keeps running while the machine is suspended, so a write lease expires during a suspend.
///
/// Invariant: an event's time is not earlier than the receipt of its input, if each receipt is followed by
/// [`input_received`](Self::input_received). A thread that was stopped thus never handles new input under an old lease.
pub(super) struct InputClock {
    started_ns: u64,
    reading: Cell<Option<Instant>>,
}

impl InputClock {
    pub fn start() -> Self {
        Self { started_ns: boottime_ns(), reading: Cell::new(None) }
    }

    pub fn input_received(&self) {
        self.reading.set(None);
    }

    pub fn now(&self) -> Instant {
        let now = self.reading.get().unwrap_or_else(|| self.instant_at(boottime_ns()));
        self.reading.set(Some(now));
        now
    }

    /// Converts nanoseconds of `CLOCK_BOOTTIME`.
    pub fn instant_at(&self, boottime_ns: u64) -> Instant {
        Instant(boottime_ns.saturating_sub(self.started_ns))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::InputClock;

    #[test]
    fn the_time_advances_with_input_only() {
        let clock = InputClock::start();
        let pause = Duration::from_millis(2);
        let first = clock.now();
        std::thread::sleep(pause);
        assert_eq!(clock.now(), first);
        clock.input_received();
        assert!(clock.now().since(first) >= pause);
    }
}
