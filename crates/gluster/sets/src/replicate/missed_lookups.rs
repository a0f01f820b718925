//! Tracks the bricks that did not reply to a recent lookup.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long after a lookup an operation may still rely on its result.
const LOOKUP_AGE_S: u64 = 10;

/// For each replica, when a lookup last got no reply from it, in seconds since the Unix epoch.
///
/// Such a lookup has not checked that brick's entries. If the brick reconnects before the rename or unlink
/// that follows, the name must be healed first.
pub(super) struct MissedLookups(Vec<AtomicU64>);

impl MissedLookups {
    pub fn new(replicas: usize) -> Self {
        Self((0..replicas).map(|_| AtomicU64::new(0)).collect())
    }

    pub fn record(&self, replica: usize, now: Duration) {
        self.0[replica].store(now.as_secs(), Ordering::Relaxed);
    }

    pub fn is_recent(&self, replica: usize, now: Duration) -> bool {
        self.0[replica].load(Ordering::Relaxed) + LOOKUP_AGE_S > now.as_secs()
    }
}
