//! Orders a lock request after the closes of the same file that the kernel has sent before it.
//!
//! close(2) returns before its RELEASE is answered. Without this order, `flock -n` could fail on a lock that its
//! holder has already closed.

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{Shared, join_all};
use parking_lot::Mutex;

/// The RELEASE requests that are giving up locks, each with its node ID.
#[derive(Default)]
pub(super) struct Closing(Mutex<Vec<(u64, Shared<oneshot::Receiver<()>>)>>);

impl Closing {
    /// Runs `unlock`, which releases the locks of a closed file.
    pub async fn run(&self, node: u64, unlock: impl Future<Output = ()>) {
        let (sender, receiver): (oneshot::Sender<()>, oneshot::Receiver<()>) = oneshot::channel();
        let ended = receiver.shared();
        self.0.lock().push((node, ended.clone()));
        unlock.await;
        self.0.lock().retain(|(_, other)| !other.ptr_eq(&ended));
        drop(sender);
    }

    /// Waits for the closes of `node` that have begun.
    pub async fn wait_for(&self, node: u64) {
        let begun: Vec<Shared<oneshot::Receiver<()>>> = self
            .0
            .lock()
            .iter()
            .filter(|(other, _)| *other == node)
            .map(|(_, ended)| ended.clone())
            .collect();
        join_all(begun).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_the_closed_file_wait() {
        let closing = Closing::default();
        let (unlocked, unlock) = oneshot::channel::<()>();
        let mut close = Box::pin(closing.run(7, unlock.map(drop)));
        assert!((&mut close).now_or_never().is_none());
        assert!(closing.wait_for(8).now_or_never().is_some());
        let mut lock = Box::pin(closing.wait_for(7));
        assert!((&mut lock).now_or_never().is_none());
        drop(unlocked);
        assert!(close.now_or_never().and(lock.now_or_never()).is_some());
        assert!(closing.0.lock().is_empty());
    }
}
