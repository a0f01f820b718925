//! Repeats the requests that fail while `remove-brick commit` is under way.
//!
//! GlusterFS's glusterd stops the removed bricks, a second apart, before it announces the volfile without them.

use std::time::{Duration, Instant};

use fuse::{Operation, Request};
use gluster_client::Transport;
use parking_lot::Mutex;

use super::Handler;
use super::admission::Admission;

/// How long a volfile is expected after a decommissioned subvolume is lost.
const COMMIT_TIME: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// When a request first failed for lack of a decommissioned subvolume.
#[derive(Default)]
pub(super) struct Shrinking(Mutex<Option<Instant>>);

impl Shrinking {
    /// Whether to repeat a request that has failed with ENOTCONN. `is_lost` describes the current graph.
    fn allows_retry(&self, is_lost: bool, now: Instant) -> bool {
        let since = &mut self.0.lock();
        if is_lost {
            since.get_or_insert(now);
        }
        since.is_some_and(|since| now - since < COMMIT_TIME)
    }

    /// Forgets a loss that is too old to have caused the present graph switch.
    pub fn note_graph_switch(&self, now: Instant) {
        self.0.lock().take_if(|since| now - *since >= COMMIT_TIME);
    }
}

fn is_idempotent(operation: &Operation<'_>) -> bool {
    match operation {
        Operation::Write(write, _) => write.flags & libc::O_APPEND as u32 == 0,
        Operation::Lookup(_)
        | Operation::Getattr(_)
        | Operation::Setattr(_)
        | Operation::Getxattr(..)
        | Operation::Readlink
        | Operation::Readdir(_)
        | Operation::Readdirplus(_)
        | Operation::Open(_)
        | Operation::Read(_)
        | Operation::Fallocate(_)
        | Operation::Lseek(_) => true,
        _ => false,
    }
}

impl Handler {
    /// Delays an fsync while a commit may be under way. It cannot be repeated, because it reports an error only once.
    pub(super) async fn await_commit(&self) {
        while self.volume().await.health().has_lost_decommissioned()
            && self.shrinking.allows_retry(true, Instant::now())
        {
            let _ = self.connections.sleep(RETRY_PAUSE).await;
        }
    }

    /// Pauses and returns true if a request that has failed with ENOTCONN may succeed in the next graph.
    pub(super) async fn pause_for_retry(&self, request: &Request<'_>, admission: &mut Admission<'_>) -> bool {
        let is_lost = self.volume().await.health().has_lost_decommissioned();
        is_idempotent(&request.operation)
            && self.shrinking.allows_retry(is_lost, Instant::now())
            && admission.suspend_during(self.connections.sleep(RETRY_PAUSE)).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_subvolume_delays_requests_once_for_each_graph() {
        let shrinking = Shrinking::default();
        let start = Instant::now();
        assert!(!shrinking.allows_retry(false, start));
        assert!(shrinking.allows_retry(true, start));
        shrinking.note_graph_switch(start);
        assert!(shrinking.allows_retry(false, start), "an open file is still in the old graph");
        assert!(!shrinking.allows_retry(true, start + COMMIT_TIME));
        shrinking.note_graph_switch(start + COMMIT_TIME);
        assert!(shrinking.allows_retry(true, start + COMMIT_TIME));
    }
}
