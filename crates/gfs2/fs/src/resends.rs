//! Finds out when a restarted daemon has answered the requests that its predecessor left unanswered.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use rustc_hash::FxHashSet;

use crate::handover::HandoverStore;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often to poll for a resent request that no predecessor has begun. One that takes longer is waiting for
/// another node, which may be waiting for this one.
const POLLS_MAX: u32 = 100;

/// What has happened to a request before this daemon read it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Delivery {
    New,
    /// A previous daemon has read the request, but has changed nothing for it.
    Resent,
    /// A previous daemon has executed all or part of the request, so this daemon has inherited its inodes' glocks.
    Begun,
}

impl Delivery {
    /// Classifies the resent request with the ID `request`. `completed` has the requests in the redo log.
    pub fn of_resent(request: u64, completed: &FxHashSet<u64>, handover: Option<&dyn HandoverStore>) -> Self {
        let is_begun =
            completed.contains(&request) || handover.is_some_and(|handover| handover.has_write(request));
        if is_begun { Self::Begun } else { Self::Resent }
    }
}

/// Counts the resent requests that are in progress. The kernel delivers them before all others.
#[derive(Debug, Default)]
pub struct Resends {
    resent: AtomicU32,
    begun: AtomicU32,
    has_seen_new_request: AtomicBool,
}

/// Counts a resent request as in progress until dropped.
#[derive(Debug)]
pub struct ResendGuard<'a>(&'a AtomicU32);

impl Drop for ResendGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Resends {
    /// Records that a request has been read. Drop the result after the reply.
    pub fn begin(&self, delivery: Delivery) -> Option<ResendGuard<'_>> {
        let count = match delivery {
            Delivery::Resent => &self.resent,
            Delivery::Begun => &self.begun,
            Delivery::New => {
                if !self.has_seen_new_request.load(SeqCst) {
                    self.has_seen_new_request.store(true, SeqCst);
                }
                return None;
            }
        };
        count.fetch_add(1, SeqCst);
        Some(ResendGuard(count))
    }

    /// Blocks until `FileSystem::end_resends` may be called. `has_requests` returns whether the kernel has queued
    /// requests that no thread has read.
    pub fn wait(&self, has_requests: impl Fn() -> bool) {
        let mut polls: u32 = 0;
        let mut times_idle: u32 = 0;
        // Twice in a row, because a thread counts a request only after it has read it.
        while times_idle < 2 {
            threads::sleep(POLL_INTERVAL);
            polls = polls.saturating_add(1);
            let is_idle = (self.has_seen_new_request.load(SeqCst) || !has_requests())
                && self.begun.load(SeqCst) == 0
                && (self.resent.load(SeqCst) == 0 || polls > POLLS_MAX);
            times_idle = if is_idle { times_idle + 1 } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use threads::simulation::{Scheduler, Timing, now_ns, spawn};

    use super::*;

    #[test]
    fn only_a_request_that_was_not_begun_times_out() {
        for (delivery, seconds) in [(Delivery::New, 0), (Delivery::Resent, 2), (Delivery::Begun, 60)] {
            let scheduler = Scheduler::new(0, Timing { preemptions_permille: 0, switch_ns: 0, stall_ns: 0 });
            scheduler.start("daemon", 1000, move || {
                let resends = Rc::new(Resends::default());
                let waiting = Rc::clone(&resends);
                spawn("waiter", move || {
                    waiting.wait(|| false);
                    assert_eq!(now_ns() / 1_000_000_000, seconds);
                });
                let _request = resends.begin(delivery);
                threads::sleep(Duration::from_secs(60));
            });
            while scheduler.next_due().is_some() {
                scheduler.run_next().unwrap();
            }
        }
    }
}
