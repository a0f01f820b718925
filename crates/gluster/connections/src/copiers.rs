//! Threads that copy and encrypt transfers, while the reactor goes on with other requests.
//!
//! They always take the large transfers. While the reactor is overloaded, they make all its system calls for sockets and
//! /dev/fuse. They never decide anything, so the client's code sees one order of events, as in the simulation.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};

use parking_lot::Mutex;

/// A smaller transfer takes less time than waking a thread.
const BYTES_MIN: usize = 128 << 10;

/// With fewer threads, they would compete with the reactor and the applications for the processors.
const THREADS_FOR_ALL_MIN: usize = 3;

/// How many small jobs share the cost of waking a thread.
const BATCH_MAX: usize = 16;

type Job = Box<dyn FnOnce() + Send>;

/// Keeps malloc from returning the buffer of each transfer to the kernel. Its page faults cost as much as the copy.
fn keep_freed_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the calls take only numbers.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 4 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 16 << 20);
    }
}

struct Pool {
    jobs: Sender<Job>,
    threads: usize,
    takes_all: AtomicBool,
    batch: Mutex<Vec<Job>>,
}

/// A fixed number of threads, which end when all clones of this have been dropped. A job must not block.
#[derive(Clone, Default)]
pub struct Copiers(Option<Arc<Pool>>);

impl Copiers {
    pub fn start(threads: usize) -> io::Result<Self> {
        keep_freed_memory();
        let (jobs, receiver) = channel::<Job>();
        let receiver: Arc<Mutex<Receiver<Job>>> = Arc::new(receiver.into());
        for _ in 0..threads {
            let jobs = Arc::clone(&receiver);
            let work = move || std::iter::from_fn(|| jobs.lock().recv().ok()).for_each(|job| job());
            std::thread::Builder::new().name("copier".to_owned()).spawn(work)?;
        }
        let pool = Pool { jobs, threads, takes_all: AtomicBool::new(false), batch: Mutex::default() };
        Ok(Self((threads > 0).then(|| Arc::new(pool))))
    }

    fn pool(&self) -> &Pool {
        self.0.as_ref().expect("only jobs that the threads take are run")
    }

    pub fn set_overloaded(&self, is_overloaded: bool) {
        if let Some(pool) = &self.0 {
            pool.takes_all.store(is_overloaded && pool.threads >= THREADS_FOR_ALL_MIN, Relaxed);
        }
    }

    /// Whether the threads take transfers of any size.
    pub fn take_all(&self) -> bool {
        self.0.as_ref().is_some_and(|pool| pool.takes_all.load(Relaxed))
    }

    /// Whether the threads take a transfer of this size.
    pub fn take(&self, bytes: usize) -> bool {
        self.0.is_some() && bytes >= BYTES_MIN || self.take_all()
    }

    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.pool().jobs.send(Box::new(job)).expect("the threads are running");
    }

    /// Like [`Self::run`], but a small job waits for others, until the reactor has polled its tasks.
    pub fn run_soon(&self, bytes: usize, job: impl FnOnce() + Send + 'static) {
        if bytes >= BYTES_MIN {
            return self.run(job);
        }
        let mut batch = self.pool().batch.lock();
        batch.push(Box::new(job));
        if batch.len() >= BATCH_MAX {
            drop(batch);
            self.submit();
        }
    }

    /// Starts the jobs that wait for others.
    pub fn submit(&self) {
        let batch = self.0.as_ref().map(|pool| std::mem::take(&mut *pool.batch.lock())).unwrap_or_default();
        if !batch.is_empty() {
            self.run(move || batch.into_iter().for_each(|job| job()));
        }
    }
}
