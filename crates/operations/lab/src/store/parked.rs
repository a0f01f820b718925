//! Delayed and hung requests, which are queued here so that they do not block the FUSE threads.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::fuse_server::Job;

/// The requests that wait for a deadline or for their volume's faults to change.
#[derive(Debug, Default)]
pub struct Parked {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The requests with a deadline, keyed by deadline and arrival number.
    timed: BTreeMap<(Instant, u64), Job>,
    hanging: BTreeMap<u64, Job>,
    arrivals: u64,
    /// The number of releases so far. It detects a release between a request's evaluation and its parking.
    releases: u64,
}

impl Parked {
    /// Returns the release count. Read it before evaluating a request, and pass it to [`Parked::park`].
    pub fn releases(&self) -> u64 {
        self.lock().releases
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a request for a retry after the delay `after` or, without one, when its volume is released.
    pub fn park(&self, job: Job, after: Option<Duration>, releases_seen: u64) {
        let mut waiting = self.lock();
        waiting.arrivals += 1;
        let arrival = waiting.arrivals;
        let released_meanwhile = waiting.releases != releases_seen;
        match after {
            Some(after) => drop(waiting.timed.insert((Instant::now() + after, arrival), job)),
            None if released_meanwhile => drop(waiting.timed.insert((Instant::now(), arrival), job)),
            None => drop(waiting.hanging.insert(arrival, job)),
        }
        self.changed.notify_one();
    }

    /// Schedules all parked requests of a volume for an immediate retry.
    pub fn release(&self, volume: Uuid) {
        let mut waiting = self.lock();
        waiting.releases += 1;
        let now = Instant::now();
        let theirs = |job: &Job| job.volume_id() == volume;
        let timed: Vec<(Instant, u64)> =
            waiting.timed.iter().filter(|(_, job)| theirs(job)).map(|(&key, _)| key).collect();
        let hanging: Vec<u64> =
            waiting.hanging.iter().filter(|(_, job)| theirs(job)).map(|(&key, _)| key).collect();
        for key in timed {
            if let Some(job) = waiting.timed.remove(&key) {
                waiting.timed.insert((now, key.1), job);
            }
        }
        for arrival in hanging {
            if let Some(job) = waiting.hanging.remove(&arrival) {
                waiting.timed.insert((now, arrival), job);
            }
        }
        self.changed.notify_one();
    }

    /// Retries requests as they become due. Returns only if the FUSE device fails.
    pub fn run(&self) -> std::io::Result<()> {
        loop {
            self.next().run(self, true)?;
        }
    }

    fn next(&self) -> Job {
        let mut waiting = self.lock();
        loop {
            let now = Instant::now();
            let first = waiting.timed.first_key_value().map(|(&(due, _), _)| due);
            waiting = match first {
                Some(due) if due <= now => {
                    if let Some((_, job)) = waiting.timed.pop_first() {
                        return job;
                    }
                    waiting
                }
                Some(due) => {
                    self.changed.wait_timeout(waiting, due - now).unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }
}
