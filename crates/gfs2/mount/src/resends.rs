//! Finds out when a restarted worker has answered the requests that its predecessor left unanswered.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A resent request that takes longer than this is waiting for another node, which may be waiting for this one.
/// The predecessor cannot have executed it, since it would have had the glocks.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The kernel delivers resent requests before all others.
#[derive(Debug, Default)]
pub struct Resends {
    in_progress: AtomicU32,
    has_seen_new_request: AtomicBool,
}

/// Counts a resent request as in progress until dropped.
pub struct ResendGuard<'a>(&'a Resends);

impl Drop for ResendGuard<'_> {
    fn drop(&mut self) {
        self.0.in_progress.fetch_sub(1, SeqCst);
    }
}

impl Resends {
    /// Records a request that may be executed for the second time.
    pub fn begin(&self, is_resent: bool) -> Option<ResendGuard<'_>> {
        if is_resent {
            self.in_progress.fetch_add(1, SeqCst);
        } else if !self.has_seen_new_request.load(SeqCst) {
            self.has_seen_new_request.store(true, SeqCst);
        }
        is_resent.then(|| ResendGuard(self))
    }

    /// Blocks until all resent requests on the FUSE connection `device` are answered, or for `TIMEOUT`.
    pub fn wait(&self, device: &OwnedFd) {
        let is_idle = || {
            let has_requests =
                || poll(&mut [PollFd::new(device, PollFlags::IN)], Some(&Timespec::default())) != Ok(0);
            (self.has_seen_new_request.load(SeqCst) || !has_requests()) && self.in_progress.load(SeqCst) == 0
        };
        let deadline: Instant = Instant::now() + TIMEOUT;
        // Twice in a row, because a thread counts a request only after it has read it.
        let mut times_idle: u32 = 0;
        while times_idle < 2 && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
            times_idle = if is_idle() { times_idle + 1 } else { 0 };
        }
    }
}
