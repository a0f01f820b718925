//! Delay-based throttling of self-heal, modelled on LEDBAT (RFC 6817).
//!
//! Every heal step starts with a LOOKUP, which queues on the bricks like an application's call. While its
//! round-trip time stays near the minimum, more steps run concurrently. When it grows, fewer do, and finally
//! the healer pauses between the blocks of large files.

use std::time::Duration;

use crate::replicate::Replicate;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// Queueing delay above which healing backs off.
const TARGET_DELAY: Duration = Duration::from_millis(5);

/// The lowest concurrency limit of self-heal: this many cheap operations may run even on busy bricks, because
/// the volume lacks redundancy until they finish.
const WINDOW_MIN: usize = 8;

/// Healing must progress however busy the bricks are.
const PAUSE_MAX: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Throttle {
    /// The total weight of the operations that may run at once.
    window: usize,
    window_max: usize,
    /// The shortest round-trip time so far, taken as the time without queueing.
    base: Duration,
    /// How long self-heal sleeps before an expensive operation, such as copying a data block.
    pause: Duration,
}

impl Throttle {
    pub fn new(window_max: usize) -> Self {
        Self { window: WINDOW_MIN.min(window_max), window_max, base: Duration::MAX, pause: Duration::ZERO }
    }

    pub fn observe(&mut self, round_trip: Duration) {
        self.base = self.base.min(round_trip);
        let delay = round_trip - self.base;
        self.pause = Duration::ZERO;
        if delay <= TARGET_DELAY {
            self.window = (self.window + 1).min(self.window_max);
        } else if self.window > WINDOW_MIN {
            self.window -= 1;
        } else {
            self.pause = delay.min(PAUSE_MAX);
        }
        debug_assert!((WINDOW_MIN.min(self.window_max)..=self.window_max).contains(&self.window), "{self:?}");
        debug_assert!(self.pause.is_zero() || self.window <= WINDOW_MIN, "pausing with an open window");
    }
}

impl Replicate {
    /// Runs `steps`, each of this `weight`, as concurrently as the throttle allows. The results are unordered.
    /// No step is cancelled, because it may hold locks.
    pub(super) async fn throttled<F: Future>(&self, steps: Vec<F>, weight: usize) -> Vec<F::Output> {
        let throttle = &self.self_heal.throttle;
        let mut results = Vec::with_capacity(steps.len());
        let mut running = FuturesUnordered::new();
        for step in steps {
            while running.len() * weight >= throttle.lock().window {
                results.extend(running.next().await);
            }
            let pause = throttle.lock().pause;
            if weight >= WINDOW_MIN && running.is_empty() && !pause.is_zero() {
                let _ = self.transport.sleep(pause).await;
            }
            running.push(step);
        }
        while let Some(result) = running.next().await {
            results.push(result);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backs_off_under_queueing_delay_but_not_under_distance() {
        let mut throttle = Throttle::new(16);
        let mut after = |count, round_trip_ms| {
            (0..count).for_each(|_| throttle.observe(Duration::from_millis(round_trip_ms)));
            (throttle.window, throttle.pause.as_millis())
        };
        assert_eq!(after(20, 30), (16, 0));
        assert_eq!(after(8, 40), (8, 0));
        assert_eq!(after(1, 40), (8, 10));
        assert_eq!(after(1, 4000), (8, 50));
        assert_eq!(after(3, 31), (11, 0));
    }
}
