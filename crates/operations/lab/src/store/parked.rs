//! Delayed and hung requests, which are queued here so that they do not block the FUSE threads.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use super::fuse_server::Job;

/// The I/O requests to lab volumes that a fault holds back. Each waits for a deadline or for its volume's
/// faults to change.
#[derive(Debug, Default)]
pub struct Parked {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The I/O requests that a fault delays until a deadline, keyed by deadline and arrival number.
    timed: BTreeMap<(Instant, u64), Job>,
    hanging: BTreeMap<u64, Job>,
    arrivals: u64,
    /// How often any volume's held-back requests have been released for a retry. It reveals a release that
    /// happens after a request was checked against the faults but before it was queued.
    releases: u64,
}

impl Parked {
    /// Returns how often held-back requests have been released for a retry. Read it before checking a request
    /// against the faults, and pass it to [`Parked::park`], which uses it to detect a release in between.
    pub fn releases(&self) -> u64 {
        self.lock().releases
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    /// Queues an I/O request that a fault holds back. It is retried after the delay `after` or, without one,
    /// when its volume's faults change. `releases_seen` is the release count from before the request was
    /// checked against the faults; it reveals a change in the meantime.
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

    /// Schedules an immediate retry of all of a volume's I/O requests that a fault has delayed or hung.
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

    /// Retries the I/O requests that faults have held back, as they become due. Returns only if the FUSE
    /// device fails.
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
            match first {
                Some(due) if due <= now => {
                    if let Some((_, job)) = waiting.timed.pop_first() {
                        return job;
                    }
                }
                Some(due) => _ = self.changed.wait_until(&mut waiting, due),
                None => self.changed.wait(&mut waiting),
            }
        }
    }
}
