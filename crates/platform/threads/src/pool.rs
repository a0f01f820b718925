//! A thread pool for jobs that may block for any time.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::{Condvar, Mutex, MutexGuard};

/// A small stack suffices, because jobs keep their buffers on the heap.
const STACK_BYTES: usize = 256 << 10;

/// A thread exits after this time without a job.
const IDLE_MAX: Duration = Duration::from_secs(10);

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    started: usize,
    idle: usize,
    is_closed: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn work(&self) {
        let mut queue = self.queue();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                job();
                queue = self.queue();
            } else {
                queue.idle += 1;
                let is_idle = |queue: &mut Queue| queue.jobs.is_empty() && !queue.is_closed;
                queue = self.changed.wait_timeout_while(queue, IDLE_MAX, is_idle).0;
                queue.idle -= 1;
                if queue.jobs.is_empty() {
                    queue.started -= 1;
                    return;
                }
            }
        }
    }
}

/// A pool that starts threads on demand. When it is dropped, the threads finish the queued jobs and exit.
pub struct ThreadPool {
    shared: Arc<Shared>,
    name: &'static str,
    count_max: usize,
    on_start: Arc<dyn Fn() + Send + Sync>,
}

impl ThreadPool {
    /// Creates an empty pool that grows to at most `count_max` threads called `name`.
    pub fn new(name: &'static str, count_max: usize) -> Self {
        Self { shared: Arc::default(), name, count_max, on_start: Arc::new(|| {}) }
    }

    /// Makes each thread call `on_start` before its first job.
    #[must_use]
    pub fn on_start(mut self, on_start: impl Fn() + Send + Sync + 'static) -> Self {
        self.on_start = Arc::new(on_start);
        self
    }

    /// Queues a job, starting another thread if none is idle.
    ///
    /// # Errors
    /// If no thread can be started, and the pool has none or is unlimited, which means that its jobs may wait for
    /// each other. The job is dropped.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut queue = self.shared.queue();
        if queue.jobs.len() >= queue.idle && queue.started < self.count_max {
            let shared = Arc::clone(&self.shared);
            let on_start = Arc::clone(&self.on_start);
            let work = move || {
                on_start();
                shared.work();
            };
            match crate::spawn_with(std::thread::Builder::new().stack_size(STACK_BYTES), self.name, work) {
                Ok(()) => queue.started += 1,
                Err(error) if queue.started == 0 || self.count_max == usize::MAX => return Err(error),
                Err(_) => {}
            }
        }
        queue.jobs.push_back(Box::new(job));
        drop(queue);
        self.shared.changed.notify_one();
        Ok(())
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.shared.queue().is_closed = true;
        self.shared.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn blocked_jobs_get_a_thread_each_and_later_jobs_reuse_them() {
        let (started, starts) = std::sync::mpsc::channel();
        let barrier = Arc::new(Barrier::new(5));
        let pool = ThreadPool::new("test", usize::MAX).on_start(move || started.send(()).unwrap());
        for _ in 0..3 {
            for _ in 0..4 {
                let barrier = Arc::clone(&barrier);
                pool.run(move || _ = barrier.wait()).unwrap();
            }
            barrier.wait();
            while pool.shared.queue().idle < 4 {
                std::thread::yield_now();
            }
        }
        assert_eq!(starts.try_iter().count(), 4);
    }
}
