//! Threads that copy and encrypt large transfers, while the reactor goes on with other requests.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use parking_lot::Mutex;

/// A smaller transfer takes less time than waking a thread.
const BYTES_MIN: usize = 128 << 10;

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

/// A fixed number of threads, which end when all clones of this have been dropped.
#[derive(Clone, Default)]
pub struct Copiers(Option<Sender<Job>>);

impl Copiers {
    pub fn start(count: usize) -> io::Result<Self> {
        keep_freed_memory();
        let (sender, receiver) = channel::<Job>();
        let receiver: Arc<Mutex<Receiver<Job>>> = Arc::new(receiver.into());
        for _ in 0..count {
            let jobs = Arc::clone(&receiver);
            let work = move || std::iter::from_fn(|| jobs.lock().recv().ok()).for_each(|job| job());
            std::thread::Builder::new().name("copier".to_owned()).spawn(work)?;
        }
        Ok(Self((count > 0).then_some(sender)))
    }

    /// Whether a transfer of this size is worth [`Self::run`].
    pub const fn takes(&self, bytes: usize) -> bool {
        self.0.is_some() && bytes >= BYTES_MIN
    }

    /// The job must not block.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.0.as_ref().and_then(|jobs| jobs.send(Box::new(job)).ok()).expect("the threads are running");
    }
}
