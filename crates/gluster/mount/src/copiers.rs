//! Threads that copy and encrypt large transfers, while the reactor goes on with other requests.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use crate::sync::locked;

/// A smaller transfer takes less time than waking a thread.
const BYTES_MIN: usize = 128 << 10;

type Job = Box<dyn FnOnce() + Send>;

/// A fixed number of threads, which end when all clones of this have been dropped.
#[derive(Clone, Default)]
pub struct Copiers(Option<Sender<Job>>);

impl Copiers {
    pub fn start(count: usize) -> io::Result<Self> {
        let (sender, receiver) = channel::<Job>();
        let receiver: Arc<Mutex<Receiver<Job>>> = Arc::new(receiver.into());
        for _ in 0..count {
            let jobs: Arc<Mutex<Receiver<Job>>> = Arc::clone(&receiver);
            let work = move || std::iter::from_fn(|| locked(&jobs).recv().ok()).for_each(|job| job());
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
