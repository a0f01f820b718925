//! Reusable threads for cache invalidations.
//!
//! One job may block until another has finished, so a job never waits for a busy thread.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::sync::locked;

const IDLE_MAX: Duration = Duration::from_secs(30);

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// The number of threads that wait for a job. It is never less than the number of `jobs`.
    idle: usize,
}

pub(super) struct ThreadPool {
    name: &'static str,
    on_start: Box<dyn Fn() + Send + Sync>,
    queue: Mutex<Queue>,
    wakeup: Condvar,
}

impl ThreadPool {
    /// Each thread calls `on_start` before its first job.
    pub fn new(name: &'static str, on_start: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { name, on_start: Box::new(on_start), queue: Mutex::default(), wakeup: Condvar::new() })
    }

    /// If no thread can be started, the job is dropped. A recalled lease is then never returned, and the brick closes
    /// the connection.
    pub fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        let mut queue: MutexGuard<'_, Queue> = locked(&self.queue);
        if queue.idle > queue.jobs.len() {
            queue.jobs.push_back(Box::new(job));
            drop(queue);
            return self.wakeup.notify_one();
        }
        drop(queue);
        let pool: Arc<Self> = Arc::clone(self);
        let work = move || {
            (pool.on_start)();
            job();
            while let Some(job) = pool.next_job() {
                job();
            }
        };
        if let Err(why) = std::thread::Builder::new().name(self.name.to_owned()).spawn(work) {
            tracing::error!(%why, "cannot start a thread to invalidate the kernel's cache");
        }
    }

    fn next_job(&self) -> Option<Job> {
        let mut queue: MutexGuard<'_, Queue> = locked(&self.queue);
        queue.idle += 1;
        (queue, _) = self
            .wakeup
            .wait_timeout_while(queue, IDLE_MAX, |queue| queue.jobs.is_empty())
            .unwrap_or_else(PoisonError::into_inner);
        queue.idle -= 1;
        queue.jobs.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn jobs_may_wait_for_each_other_and_threads_are_reused() {
        let (started, starts) = channel();
        let pool = ThreadPool::new("test", move || started.send(()).unwrap());
        for _ in 0..3 {
            let barrier = Arc::new(Barrier::new(3));
            for barrier in [Arc::clone(&barrier), Arc::clone(&barrier)] {
                pool.run(move || _ = barrier.wait());
            }
            barrier.wait();
            while locked(&pool.queue).idle < 2 {
                std::thread::yield_now();
            }
        }
        assert_eq!(starts.try_iter().count(), 2);
    }
}
