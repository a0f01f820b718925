//! Decides how long a node keeps a glock in active use despite other nodes' requests.

use std::cell::Cell;
use std::time::Duration;

use threads::Instant;

/// A handover costs as much as many operations.
const HOLD_TIME_MIN: Duration = Duration::from_millis(10);

/// Half of the time for which a kernel node keeps a busy glock (`GL_GLOCK_MAX_HOLD`).
const HOLD_TIME_MAX: Duration = Duration::from_millis(100);

/// With the shortest hold time, a glock that has not been used for this long no longer counts as in active use.
const USE_INTERVAL_MIN: Duration = Duration::from_micros(100);

/// The use of a glock since the lock manager granted its current mode.
#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// The end of the hold time, or `None` if the glock is given up at once.
    end: Option<Instant>,
    use_interval: Duration,
    /// The time of the last check for active use. Set only while another node wants the glock.
    checked_at: Option<Instant>,
    /// An operation has used the glock since `checked_at`.
    is_used: Cell<bool>,
}

impl Tenure {
    /// Begins the tenure of a glock for which this node has `waited`. A node that returned it as quickly to a peer
    /// that keeps it for long would get almost nothing done.
    pub fn new(now: Instant, waited: Duration) -> Self {
        let hold_time = (waited / 2).clamp(HOLD_TIME_MIN, HOLD_TIME_MAX);
        let use_interval = USE_INTERVAL_MIN + (hold_time - HOLD_TIME_MIN) / 20;
        Self { end: Some(now + hold_time), use_interval, ..Self::default() }
    }

    pub fn mark_used(&self) {
        self.is_used.set(true);
    }

    /// Records that another node wants the glock.
    pub fn note_request(&mut self, now: Instant) {
        if self.checked_at.is_none() {
            self.checked_at = Some(now);
            self.is_used = Cell::new(false);
        }
    }

    /// If a demotion should be delayed, returns when to ask again.
    pub fn poll(&mut self, now: Instant) -> Option<Duration> {
        let (end, checked_at) = self.end.zip(self.checked_at)?;
        if now >= checked_at + self.use_interval {
            if !self.is_used.replace(false) {
                self.end = None;
                return None;
            }
            self.checked_at = Some(now);
        }
        (now < end).then_some(self.use_interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a glock is kept if it is used every `pause_us` microseconds.
    fn kept_ms(waited_ms: u64, pause_us: u64) -> u128 {
        let start = Instant::now();
        let mut tenure = Tenure::new(start, Duration::from_millis(waited_ms));
        assert_eq!(tenure.poll(start), None, "no other node wants the glock");
        tenure.note_request(start);
        let mut elapsed_us = 0;
        while tenure.poll(start + Duration::from_micros(elapsed_us)).is_some() {
            elapsed_us += 50;
            if elapsed_us % pause_us == 0 {
                tenure.mark_used();
            }
        }
        Duration::from_micros(elapsed_us).as_millis()
    }

    #[test]
    fn a_glock_is_kept_while_it_is_busy_and_longer_after_a_long_wait() {
        assert_eq!([kept_ms(0, 50), kept_ms(0, 2000)], [10, 0]);
        assert_eq!([kept_ms(900, 50), kept_ms(900, 2000), kept_ms(900, 30_000)], [100, 100, 4]);
    }
}
