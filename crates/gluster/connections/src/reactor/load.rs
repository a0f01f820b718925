//! Decides when the reactor gains by leaving its system calls to other threads.
//!
//! That adds two wake-ups to every round trip. It pays only if the reactor has much work in each turn, because many
//! requests are in flight or large ones.

use std::time::{Duration, Instant};

/// About ten wake-ups.
const LONG_TURN: Duration = Duration::from_micros(100);

/// The reactor is overloaded if long turns fill half of this time.
const WINDOW: Duration = Duration::from_millis(10);

/// The turns are short while other threads help, so the load can be measured again only without them.
const OVERLOAD_TERM: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Load {
    /// In the future during an overload.
    window_start: Instant,
    long_turns: Duration,
}

impl Load {
    pub const fn new(now: Instant) -> Self {
        Self { window_start: now, long_turns: Duration::ZERO }
    }

    /// Records the time between two waits.
    pub fn record_turn(&mut self, began: Instant, ended: Instant) {
        if self.is_overloaded(began) {
            return;
        }
        if began > self.window_start + WINDOW {
            *self = Self::new(began);
        }
        // One turn that was preempted must not suffice.
        self.long_turns +=
            Some(ended - began).filter(|turn| *turn >= LONG_TURN).unwrap_or_default().min(WINDOW / 4);
        if self.long_turns >= WINDOW / 2 {
            *self = Self::new(ended + OVERLOAD_TERM);
        }
    }

    pub fn is_overloaded(&self, now: Instant) -> bool {
        now < self.window_start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of three seconds in overload, in percent.
    fn overload(turn_us: u64, wait_us: u64) -> u64 {
        let start = Instant::now();
        let mut load = Load::new(start);
        let period = turn_us + wait_us;
        let turns = 3_000_000 / period;
        let is_overloaded = |number: &u64| {
            let began = start + Duration::from_micros(number * period);
            load.record_turn(began, began + Duration::from_micros(turn_us));
            load.is_overloaded(began + Duration::from_micros(period))
        };
        (0..turns).filter(is_overloaded).count() as u64 * 100 / turns
    }

    #[test]
    fn only_frequent_long_turns_are_an_overload() {
        assert_eq!([overload(50, 1), overload(1000, 3000), overload(50_000, 50_000)], [0; 3]);
        assert!(overload(150, 50) >= 98 && overload(3000, 0) >= 98);
    }
}
