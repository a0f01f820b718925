//! The inodes that were just looked up by a file handle.
//!
//! The kernel locks no directory for such a lookup. The inode can therefore be unlinked and forgotten before the kernel
//! has acted on the reply, and would be deleted although it is about to be used.

use std::time::Duration;

use rustc_hash::FxHashMap;
use threads::{Instant, Mutex};

/// How long the kernel gets to act on a reply.
const GRACE: Duration = Duration::from_secs(2);

/// Below this many entries, expired ones are kept.
const SWEEP_LEN_MIN: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct AnnouncedLookups(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    times: FxHashMap<u64, Instant>,
    len_after_sweep: usize,
}

impl AnnouncedLookups {
    pub(super) fn add(&self, ino: u64) {
        let mut state = self.0.lock();
        if state.times.len() >= SWEEP_LEN_MIN.max(2 * state.len_after_sweep) {
            state.times.retain(|_, time| time.elapsed() < GRACE);
            state.len_after_sweep = state.times.len();
        }
        state.times.insert(ino, Instant::now());
    }

    /// How long the inode must not be deleted yet.
    pub(super) fn time_left(&self, ino: u64) -> Option<Duration> {
        GRACE.checked_sub(self.0.lock().times.get(&ino)?.elapsed()).filter(|left| !left.is_zero())
    }
}
