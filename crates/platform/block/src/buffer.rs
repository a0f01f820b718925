//! Page-aligned buffers that carry a request's data from the frontend to the disk and the network without
//! copying.
//!
//! Dropped buffers are kept for reuse, because the page faults of fresh memory cost three times as much as a
//! copy. All threads share one pool, so its size does not depend on their number.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Alignment of a buffer's first byte, sufficient for direct I/O on any disk.
pub const ALIGNMENT_BYTES: usize = 4096;

/// Space reserved in front of the payload. A protocol header can be read into it together with the payload,
/// which then is aligned without a copy.
pub const HEADROOM_BYTES: usize = 4096;

/// The capacities of the I/O buffers that are pooled for reuse. A larger buffer is allocated anew each time.
const CLASS_BYTES: [usize; 4] = [4 << 10, 32 << 10, 256 << 10, 1 << 20];

/// Maximum number of free buffers in each size class.
const CLASS_POOLED_MAX: [usize; 4] = [1024, 256, 64, 96];

/// The memory of a dropped buffer.
struct Unused(NonNull<u8>);

// SAFETY: nothing else refers to the memory.
unsafe impl Send for Unused {}

fn pool(class: usize) -> MutexGuard<'static, Vec<Unused>> {
    static POOLS: [Mutex<Vec<Unused>>; CLASS_BYTES.len()] = [const { Mutex::new(Vec::new()) }; _];
    POOLS[class].lock().unwrap_or_else(PoisonError::into_inner)
}

/// An owned, page-aligned byte buffer with headroom in front. A new buffer may contain data from an earlier
/// use.
pub struct Buffer {
    base: NonNull<u8>,
    capacity: usize,
    len: usize,
}

// SAFETY: a Buffer owns its memory exclusively.
unsafe impl Send for Buffer {}
// SAFETY: shared access only reads.
unsafe impl Sync for Buffer {}

fn class_of(len: usize) -> Option<usize> {
    CLASS_BYTES.iter().position(|&c| len <= c)
}

fn layout(capacity: usize) -> Layout {
    Layout::from_size_align(HEADROOM_BYTES + capacity, ALIGNMENT_BYTES)
        .expect("buffer size is bounded by the caller")
}

impl Buffer {
    /// A buffer of `len` bytes whose content is unspecified but initialised.
    pub fn new(len: usize) -> Self {
        let class = class_of(len);
        if let Some(Unused(base)) = class.and_then(|class| pool(class).pop()) {
            return Self { base, capacity: CLASS_BYTES[class.unwrap_or_default()], len };
        }
        let capacity = class.map_or(len.next_multiple_of(ALIGNMENT_BYTES), |c| CLASS_BYTES[c]);
        let layout = layout(capacity);
        // SAFETY: the layout's size is not zero (it includes the headroom).
        let memory = unsafe { alloc_zeroed(layout) };
        let Some(base) = NonNull::new(memory) else { handle_alloc_error(layout) };
        Self { base, capacity, len }
    }

    /// A buffer of `len` zero bytes.
    pub fn zeroed(len: usize) -> Self {
        let mut buffer = Self::new(len);
        buffer.fill(0);
        buffer
    }

    /// A buffer with a copy of `bytes`.
    pub fn copy_of(bytes: &[u8]) -> Self {
        let mut buffer = Self::new(bytes.len());
        buffer.copy_from_slice(bytes);
        buffer
    }

    /// The largest length that `set_len` accepts.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Changes the length; bytes that become visible have unspecified (initialised) content.
    ///
    /// # Panics
    /// If `len` is beyond the capacity.
    pub fn set_len(&mut self, len: usize) {
        assert!(len <= self.capacity, "length {len} beyond the buffer's capacity {}", self.capacity);
        self.len = len;
    }

    /// The last `headroom` bytes in front of the payload, followed by the whole capacity.
    ///
    /// # Panics
    /// If `headroom` exceeds `HEADROOM_BYTES`.
    pub fn with_headroom(&self, headroom: usize) -> &[u8] {
        assert!(headroom <= HEADROOM_BYTES);
        // SAFETY: the range lies inside the allocation, which is initialised.
        unsafe {
            let start = self.base.as_ptr().add(HEADROOM_BYTES - headroom);
            std::slice::from_raw_parts(start, headroom + self.capacity)
        }
    }

    /// The mutable form of [`with_headroom`](Self::with_headroom), for reading a fixed-size header and its
    /// payload in one call.
    ///
    /// # Panics
    /// If `headroom` exceeds `HEADROOM_BYTES`.
    pub fn with_headroom_mut(&mut self, headroom: usize) -> &mut [u8] {
        assert!(headroom <= HEADROOM_BYTES);
        // SAFETY: the range lies inside the allocation, which is initialised and exclusively ours.
        unsafe {
            let start = self.base.as_ptr().add(HEADROOM_BYTES - headroom);
            std::slice::from_raw_parts_mut(start, headroom + self.capacity)
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: payload starts after the headroom; len <= capacity; the memory is initialised.
        unsafe { std::slice::from_raw_parts(self.base.as_ptr().add(HEADROOM_BYTES), self.len) }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes the access exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.base.as_ptr().add(HEADROOM_BYTES), self.len) }
    }
}

impl std::fmt::Debug for Buffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Buffer({} bytes)", self.len)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(class) = class_of(self.capacity) {
            let mut pool: MutexGuard<'_, Vec<Unused>> = pool(class);
            if pool.len() < CLASS_POOLED_MAX[class] {
                return pool.push(Unused(self.base));
            }
        }
        // SAFETY: allocated in `new` with this layout, and no other reference to it exists.
        unsafe { dealloc(self.base.as_ptr(), layout(self.capacity)) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Buffer;

    #[test]
    fn a_thread_that_exits_leaves_its_buffers_to_the_next() {
        let in_a_thread = |_| std::thread::spawn(|| Buffer::new(1 << 20).as_ptr().addr()).join().unwrap();
        assert_eq!((0..20).map(in_a_thread).collect::<BTreeSet<usize>>().len(), 1);
    }
}
