//! Limits the messages that remote callers can cause.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const PERIOD: Duration = Duration::from_secs(60);

const MESSAGES_MAX: usize = 20;

/// Admits a few messages of one kind in each minute, and each only once.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<Vec<(Instant, u64)>>);

impl LogLimit {
    pub const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    /// Whether to log `reason` about a caller. Its port does not make a message different.
    pub fn admits(&self, caller: Option<SocketAddr>, reason: impl ToString) -> bool {
        let mut hasher = DefaultHasher::new();
        (caller.map(|caller| caller.ip()), reason.to_string()).hash(&mut hasher);
        self.admits_at(Instant::now(), hasher.finish())
    }

    fn admits_at(&self, now: Instant, message: u64) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|(at, _)| now.duration_since(*at) < PERIOD);
        let is_admitted = recent.len() < MESSAGES_MAX && recent.iter().all(|(_, other)| *other != message);
        if is_admitted {
            recent.push((now, message));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_and_excess_wait_for_the_next_period() {
        let limit = LogLimit::new();
        let now = Instant::now();
        assert_eq!([0, 0].map(|message| limit.admits_at(now, message)), [true, false]);
        assert_eq!((1..100).filter(|message| limit.admits_at(now, *message)).count(), MESSAGES_MAX - 1);
        assert!(limit.admits_at(now + PERIOD, 0));
    }
}
