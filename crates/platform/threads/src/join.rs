//! Threads that can be awaited.

use std::sync::Arc;

use crate::mpsc::{Receiver, channel};

/// Like [`std::thread::JoinHandle`]. Dropping it detaches the thread.
pub struct JoinHandle<T> {
    result: Receiver<T>,
    /// The thread has the other reference.
    running: Arc<()>,
}

/// Starts a thread with a name.
///
/// # Panics
/// If the system cannot create a thread.
pub fn spawn_joinable<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let (done, result) = channel();
    let running = Arc::new(());
    let held = Arc::clone(&running);
    let run = move || {
        let _running = held;
        let _ = done.send(work());
    };
    crate::spawn_named(name, run).expect("the system can start a thread");
    JoinHandle { result, running }
}

impl<T> JoinHandle<T> {
    /// # Panics
    /// If the thread has.
    #[track_caller]
    pub fn join(self) -> T {
        self.result.recv().expect("the thread does not panic")
    }

    pub fn is_finished(&self) -> bool {
        Arc::strong_count(&self.running) == 1
    }
}
