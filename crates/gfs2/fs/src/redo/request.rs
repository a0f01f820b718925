//! Assigns requests the slots in which the redo log keeps their IDs.

use std::cell::OnceCell;

use parking_lot::Mutex;

/// Number of request IDs that fit into one 4 KiB page of the redo log.
pub(super) const REQUEST_SLOTS: usize = 4096 / size_of::<u64>();

/// Invariant: a slot is reused only after its request has ended, unless more than `REQUEST_SLOTS` are in progress.
#[derive(Debug, Default)]
pub(crate) struct RequestSlots(Mutex<Slots>);

#[derive(Debug, Default)]
struct Slots {
    free: Vec<usize>,
    used: usize,
}

impl RequestSlots {
    pub fn tag(&self, id: u64) -> RedoTag<'_> {
        RedoTag { slots: self, id, slot: OnceCell::new() }
    }

    fn take(&self) -> usize {
        let mut slots = self.0.lock();
        slots.free.pop().unwrap_or_else(|| {
            slots.used += 1;
            (slots.used - 1) % REQUEST_SLOTS
        })
    }
}

/// Identifies a request in its redo records. It has a slot from its first record until it is dropped.
#[derive(Debug)]
pub(crate) struct RedoTag<'a> {
    slots: &'a RequestSlots,
    id: u64,
    slot: OnceCell<usize>,
}

impl RedoTag<'_> {
    pub fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn slot(&self) -> u64 {
        *self.slot.get_or_init(|| self.slots.take()) as u64
    }
}

impl Drop for RedoTag<'_> {
    fn drop(&mut self) {
        if let Some(slot) = self.slot.take() {
            self.slots.0.lock().free.push(slot);
        }
    }
}
