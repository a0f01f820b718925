//! A channel whose sender never blocks, and whose receiver may fall only so far behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use threads::mpsc::{Receiver, Sender, channel};

pub struct BoundedQueue<T> {
    sender: Sender<T>,
    room: Arc<AtomicUsize>,
}

/// Yields the items of a queue, until that is dropped.
pub struct Items<T> {
    receiver: Receiver<T>,
    room: Arc<AtomicUsize>,
}

impl<T> BoundedQueue<T> {
    pub fn new(capacity: usize) -> (Self, Items<T>) {
        let (sender, receiver) = channel();
        let room = Arc::new(AtomicUsize::new(capacity));
        (Self { sender, room: Arc::clone(&room) }, Items { receiver, room })
    }

    /// Returns the item if the queue is full, or has no receiver.
    pub fn push(&self, item: T) -> Result<(), T> {
        if self.room.try_update(Ordering::AcqRel, Ordering::Acquire, |room| room.checked_sub(1)).is_err() {
            return Err(item);
        }
        self.sender.send(item).map_err(|unsent| unsent.0)
    }
}

impl<T> Iterator for Items<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let item = self.receiver.recv().ok()?;
        self.room.fetch_add(1, Ordering::AcqRel);
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_full_queue_has_room_again_once_an_item_is_taken() {
        let (queue, mut items) = super::BoundedQueue::new(1);
        assert_eq!([queue.push(1), queue.push(2)], [Ok(()), Err(2)]);
        assert_eq!(items.next(), Some(1));
        assert_eq!(queue.push(3), Ok(()));
        drop(queue);
        assert_eq!(Vec::from_iter(items), [3]);
    }
}
