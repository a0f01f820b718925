//! The timeouts in force, which follow the members' settings. They can be read while the node's state is locked.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Pace {
    token_us: AtomicU64,
    heartbeat_interval_us: AtomicU64,
}

impl Pace {
    pub(super) fn set(&self, (token, heartbeat_interval): (Duration, Duration)) {
        self.token_us.store(token.as_micros() as u64, Relaxed);
        self.heartbeat_interval_us.store(heartbeat_interval.as_micros() as u64, Relaxed);
    }

    pub(super) fn token(&self) -> Duration {
        Duration::from_micros(self.token_us.load(Relaxed))
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        Duration::from_micros(self.heartbeat_interval_us.load(Relaxed))
    }
}
