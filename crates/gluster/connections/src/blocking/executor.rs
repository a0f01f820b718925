//! Runs the client's operations on the threads that want their results.

use std::io;
use std::sync::Arc;

use gluster_client::BackgroundTasks;
use parking_lot::Mutex;

/// *Invariant:* only one operation is polled at a time, as on a mount's reactor.
#[derive(Clone, Default)]
pub struct Executor(Arc<Mutex<()>>);

impl Executor {
    /// Also runs `background`, until its last spawner is gone.
    pub fn start(&self, background: BackgroundTasks) -> io::Result<()> {
        let shared = self.clone();
        std::thread::Builder::new()
            .name("background".to_owned())
            .spawn(move || shared.run(background.run()))
            .map(drop)
    }

    pub fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        let mut operation = Box::pin(operation);
        futures_executor::block_on(std::future::poll_fn(|context| {
            let _turn = self.0.lock();
            operation.as_mut().poll(context)
        }))
    }
}
