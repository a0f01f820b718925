//! Pauses a client's applications between their calls, as a mount does while the volume's bricks change.

use std::cell::{Cell, RefCell};

use futures_channel::oneshot;

#[derive(Default)]
pub struct Gate {
    /// The number of jobs that are neither asleep nor kept out.
    running: Cell<u32>,
    is_closed: Cell<bool>,
    /// Dropped whenever the gate closes or opens.
    listeners: RefCell<Vec<oneshot::Sender<()>>>,
}

impl Gate {
    pub async fn enter(&self) {
        while self.is_closed.get() {
            let _ = self.next_change().await;
        }
        self.running.set(self.running.get() + 1);
    }

    pub fn leave(&self) {
        self.running.set(self.running.get() - 1);
    }

    /// Completes when the gate closes or opens.
    pub fn next_change(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.listeners.borrow_mut().push(sender);
        receiver
    }

    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.set(is_closed);
        self.listeners.take();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    pub fn is_drained(&self) -> bool {
        self.running.get() == 0
    }
}
