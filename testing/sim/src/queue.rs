//! The event queue of a discrete-event simulation.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A priority queue of events, ordered by time and then by insertion order.
#[derive(Debug)]
pub struct Queue<E> {
    /// A min-heap with each event's time, sequence number and storage index. The events themselves are stored
    /// separately, because they are too large to move around in the heap.
    planned: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<E>>,
    free: Vec<usize>,
    /// The number of events ever added, used as the sequence number.
    count: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { planned: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), count: 0 }
    }
}

impl<E> Queue<E> {
    /// Schedules `event` for `time`.
    pub fn add(&mut self, time: u64, event: E) {
        self.count += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[slot] = Some(event);
        self.planned.push(Reverse((time, self.count, slot)));
    }

    /// Returns the time of the earliest event.
    pub fn next_time(&self) -> Option<u64> {
        self.planned.peek().map(|Reverse((time, ..))| *time)
    }

    /// Removes the earliest event, and returns it with its time.
    pub fn take(&mut self) -> Option<(u64, E)> {
        let Reverse((time, _, slot)) = self.planned.pop()?;
        self.free.push(slot);
        Some((time, self.events[slot].take().expect("a scheduled slot holds its event")))
    }
}
