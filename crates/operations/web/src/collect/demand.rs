//! Slows collection down while no browser is looking, because every node may run a console.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const LINGER: Duration = Duration::from_secs(60);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(50);

/// When the data was last asked for.
#[derive(Default)]
pub struct Demand(Mutex<Option<Instant>>);

impl Demand {
    pub fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub fn is_active(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < LINGER)
    }

    /// Sleeps until `interval` after `begun`, or longer without demand.
    pub fn pause(&self, begun: Instant, interval: Duration) {
        self.pause_unless(begun, interval, || false);
    }

    pub fn pause_unless(&self, begun: Instant, interval: Duration, is_urgent: impl Fn() -> bool) {
        loop {
            std::thread::sleep(if self.is_active() { STEP } else { 4 * STEP });
            let wanted = if self.is_active() { interval } else { interval.max(IDLE_INTERVAL) };
            if begun.elapsed() >= wanted || is_urgent() {
                return;
            }
        }
    }
}
