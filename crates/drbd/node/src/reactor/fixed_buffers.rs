//! The table of an io_uring's registered buffers. A transfer from such a buffer need not pin its pages.
//!
//! Only the pool's permanent buffers are registered, each when it is first used. A freed buffer would stay pinned, and
//! its slot would not follow another allocation at the same address.

use block::{Buffer, PERMANENT_BUFFERS, PermanentMemory};
use io_uring::Submitter;

/// Registering makes a whole buffer resident, which a smaller transfer does not justify.
const TRANSFER_BYTES_MIN: usize = 64 << 10;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Slot {
    Empty,
    Registered,
    /// For example by `RLIMIT_MEMLOCK`. The buffer then works as an ordinary one.
    Refused,
}

pub(super) struct FixedBuffers {
    slots: [Slot; PERMANENT_BUFFERS as usize],
}

impl FixedBuffers {
    pub fn new(ring: &Submitter<'_>) -> Self {
        // Without the table, registering a buffer fails.
        let _ = ring.register_buffers_sparse(PERMANENT_BUFFERS.into());
        Self { slots: [Slot::Empty; _] }
    }

    /// The slot through which `buffer` can be transferred, if there is one.
    pub fn slot_of(&mut self, ring: &Submitter<'_>, buffer: &Buffer) -> Option<u16> {
        if buffer.len() < TRANSFER_BYTES_MIN {
            return None;
        }
        let PermanentMemory { number: slot, start, len } = buffer.permanent_memory()?;
        let state = &mut self.slots[usize::from(slot)];
        if *state == Slot::Empty {
            let memory = libc::iovec { iov_base: start.cast(), iov_len: len };
            // SAFETY: the memory is never freed, and the kernel accesses it only for transfers of a buffer's owner.
            let outcome = unsafe { ring.register_buffers_update(slot.into(), &[memory], None) };
            *state = if outcome.is_ok() { Slot::Registered } else { Slot::Refused };
        }
        (*state == Slot::Registered).then_some(slot)
    }
}
