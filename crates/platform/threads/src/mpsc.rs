//! An unbounded channel like that of [`std::sync::mpsc`].

use std::collections::VecDeque;
use std::sync::Arc;
pub use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError};
use std::time::Duration;

use crate::{Condvar, Mutex, MutexGuard};

pub struct Sender<T>(Arc<Shared<T>>);

pub struct Receiver<T>(Arc<Shared<T>>);

struct Shared<T> {
    queue: Mutex<Queue<T>>,
    changed: Condvar,
}

struct Queue<T> {
    values: VecDeque<T>,
    senders: usize,
    has_receiver: bool,
}

pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let queue = Mutex::new(Queue { values: VecDeque::new(), senders: 1, has_receiver: true });
    let shared = Arc::new(Shared { queue, changed: Condvar::new() });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

impl<T> Shared<T> {
    #[track_caller]
    fn queue(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock()
    }
}

impl<T> Queue<T> {
    fn is_awaited(&mut self) -> bool {
        self.values.is_empty() && self.senders > 0
    }
}

impl<T> Sender<T> {
    /// # Errors
    /// If the receiver has been dropped.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        let mut queue = self.0.queue();
        if !queue.has_receiver {
            return Err(SendError(value));
        }
        queue.values.push_back(value);
        self.0.changed.notify_one();
        Ok(())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.queue().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.queue().senders -= 1;
        self.0.changed.notify_one();
    }
}

impl<T> Receiver<T> {
    /// # Errors
    /// If nothing is queued, and all senders have been dropped.
    #[track_caller]
    pub fn recv(&self) -> Result<T, RecvError> {
        let mut queue = self.0.changed.wait_while(self.0.queue(), Queue::is_awaited);
        queue.values.pop_front().ok_or(RecvError)
    }

    /// # Errors
    /// As for [`recv`](Self::recv), or after `timeout`.
    #[track_caller]
    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let waited = self.0.changed.wait_timeout_while(self.0.queue(), timeout, Queue::is_awaited);
        let (mut queue, _) = waited;
        let error =
            if queue.senders == 0 { RecvTimeoutError::Disconnected } else { RecvTimeoutError::Timeout };
        queue.values.pop_front().ok_or(error)
    }

    /// Takes values for as long as some are queued.
    pub fn try_iter(&self) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.0.queue().values.pop_front())
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.has_receiver = false;
        // A value may own a sender of this channel.
        let unread = std::mem::take(&mut queue.values);
        drop(queue);
        drop(unread);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_arrive_in_order_until_either_side_is_gone() {
        let (sender, receiver) = channel();
        assert_eq!(receiver.recv_timeout(Duration::from_millis(1)), Err(RecvTimeoutError::Timeout));
        let second = sender.clone();
        let thread = crate::spawn_joinable("test", move || (1..=3).try_for_each(|value| second.send(value)));
        assert_eq!((receiver.recv(), thread.join()), (Ok(1), Ok(())));
        drop(sender);
        assert_eq!(Vec::from_iter(receiver.try_iter()), [2, 3]);
        assert_eq!(receiver.recv_timeout(Duration::MAX), Err(RecvTimeoutError::Disconnected));
        let (sender, _) = channel();
        assert_eq!(sender.send(1), Err(SendError(1)));
    }
}
