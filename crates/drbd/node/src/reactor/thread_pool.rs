//! A thread pool for the blocking calls on one disk, so that a hung disk delays nothing else.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

/// Stack size of a disk I/O thread. A small stack suffices, because jobs keep their buffers on the heap.
const STACK_BYTES: usize = 256 << 10;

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
        self.queue.lock().expect("no job runs under this lock")
    }

    fn work(&self) {
        let mut queue = self.queue();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                job();
                queue = self.queue();
            } else if queue.is_closed {
                return;
            } else {
                queue.idle += 1;
                queue = self.changed.wait(queue).expect("no job runs under this lock");
                queue.idle -= 1;
            }
        }
    }
}

/// A pool that starts threads on demand. When it is dropped, the threads finish the queued jobs and exit.
pub struct ThreadPool {
    shared: Arc<Shared>,
    count_max: usize,
}

impl ThreadPool {
    /// Creates an empty pool that grows to at most `count_max` threads.
    pub fn new(count_max: usize) -> Self {
        Self { shared: Arc::default(), count_max }
    }

    /// Queues a job, starting another thread if none is idle.
    ///
    /// # Errors
    /// If the pool has no thread and none can be started. The job is dropped.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut queue = self.shared.queue();
        if queue.jobs.len() >= queue.idle && queue.started < self.count_max {
            let shared = Arc::clone(&self.shared);
            let thread = std::thread::Builder::new().name("drbd-disk".to_owned()).stack_size(STACK_BYTES);
            match thread.spawn(move || shared.work()) {
                Ok(_) => queue.started += 1,
                Err(error) if queue.started == 0 => return Err(error),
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
