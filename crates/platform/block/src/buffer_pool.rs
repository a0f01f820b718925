//! Keeps the memory of dropped buffers for reuse, because the page faults of fresh memory cost three times as much as a
//! copy. All threads share one pool, so its size does not depend on their number.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::NonNull;

use parking_lot::{Mutex, MutexGuard};

use crate::buffer::{ALIGNMENT_BYTES, HEADROOM_BYTES};

/// The allocations of one capacity.
struct Class {
    capacity: usize,
    /// The numbers for this class's permanent allocations.
    numbers: std::ops::Range<u16>,
    /// How many others are kept while they are free.
    spare_max: usize,
}

/// How many allocations are never freed.
pub const PERMANENT_BUFFERS: u16 = 64;

/// A larger buffer is allocated anew each time.
const CLASSES: [Class; 4] = [
    Class { capacity: 4 << 10, numbers: 0..0, spare_max: 1024 },
    Class { capacity: 32 << 10, numbers: 0..0, spare_max: 256 },
    Class { capacity: 256 << 10, numbers: 0..32, spare_max: 32 },
    Class { capacity: 1 << 20, numbers: 32..PERMANENT_BUFFERS, spare_max: 64 },
];

/// Initialised memory for the headroom and `capacity` bytes. It leaks unless it is released.
pub(crate) struct Allocation {
    pub(crate) base: NonNull<u8>,
    pub(crate) capacity: usize,
    /// Set if the memory is never freed. No other allocation has the same number.
    pub(crate) number: Option<u16>,
}

// SAFETY: an allocation owns its memory exclusively.
unsafe impl Send for Allocation {}

/// The free allocations of one class.
struct Pool {
    permanent: Vec<Allocation>,
    spare: Vec<Allocation>,
    /// How many of the class's numbers are given out.
    numbered: usize,
}

fn pool_for(len: usize) -> Option<(&'static Class, MutexGuard<'static, Pool>)> {
    static POOLS: [Mutex<Pool>; CLASSES.len()] =
        [const { Mutex::new(Pool { permanent: Vec::new(), spare: Vec::new(), numbered: 0 }) }; _];
    let index = CLASSES.iter().position(|class| len <= class.capacity)?;
    Some((&CLASSES[index], POOLS[index].lock()))
}

fn layout(capacity: usize) -> Layout {
    Layout::from_size_align(HEADROOM_BYTES + capacity, ALIGNMENT_BYTES)
        .expect("buffer size is bounded by the caller")
}

impl Allocation {
    /// Returns memory with a capacity of at least `len`.
    pub(crate) fn take(len: usize) -> Self {
        let (capacity, number) = match pool_for(len) {
            Some((class, mut pool)) => {
                if let Some(free) = pool.permanent.pop().or_else(|| pool.spare.pop()) {
                    return free;
                }
                let number = class.numbers.clone().nth(pool.numbered);
                pool.numbered += usize::from(number.is_some());
                (class.capacity, number)
            }
            None => (len.next_multiple_of(ALIGNMENT_BYTES), None),
        };
        let layout = layout(capacity);
        // SAFETY: the layout's size is not zero, because it includes the headroom.
        let Some(base) = NonNull::new(unsafe { alloc_zeroed(layout) }) else { handle_alloc_error(layout) };
        Self { base, capacity, number }
    }

    pub(crate) fn release(self) {
        if let Some((class, mut pool)) = pool_for(self.capacity) {
            if self.number.is_some() {
                return pool.permanent.push(self);
            }
            if pool.spare.len() < class.spare_max {
                return pool.spare.push(self);
            }
        }
        // SAFETY: `take` has allocated the memory with this layout, and nothing else refers to it.
        unsafe { dealloc(self.base.as_ptr(), layout(self.capacity)) }
    }
}
