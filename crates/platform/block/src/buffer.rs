//! Page-aligned buffers that carry a request's data from the frontend to the disk and the network without
//! copying.

use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};

use crate::buffer_pool::Allocation;

/// Alignment of a buffer's first byte, sufficient for direct I/O on any disk.
pub const ALIGNMENT_BYTES: usize = 4096;

/// Space reserved in front of the payload. A protocol header can be read into it together with the payload,
/// which then is aligned without a copy.
pub const HEADROOM_BYTES: usize = 4096;

/// The payload memory of a buffer that is never freed, and can therefore stay registered with the kernel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PermanentMemory {
    /// Identifies the memory. It is below [`PERMANENT_BUFFERS`](crate::PERMANENT_BUFFERS).
    pub number: u16,
    pub start: *mut u8,
    pub len: usize,
}

/// An owned, page-aligned byte buffer with headroom in front. A new buffer may contain data from an earlier
/// use.
pub struct Buffer {
    memory: ManuallyDrop<Allocation>,
    len: usize,
}

// SAFETY: shared access only reads.
unsafe impl Sync for Buffer {}

impl Buffer {
    /// A buffer of `len` bytes whose content is unspecified but initialised.
    pub fn new(len: usize) -> Self {
        Self { memory: ManuallyDrop::new(Allocation::take(len)), len }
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
        self.memory.capacity
    }

    /// The whole capacity, if this is one of the large buffers that the pool keeps for ever.
    pub fn permanent_memory(&self) -> Option<PermanentMemory> {
        let Allocation { base, capacity, number } = *self.memory;
        Some(PermanentMemory {
            number: number?,
            start: base.as_ptr().wrapping_add(HEADROOM_BYTES),
            len: capacity,
        })
    }

    /// Changes the length; bytes that become visible have unspecified (initialised) content.
    ///
    /// # Panics
    /// If `len` is beyond the capacity.
    pub fn set_len(&mut self, len: usize) {
        assert!(
            len <= self.memory.capacity,
            "length {len} beyond the buffer's capacity {}",
            self.memory.capacity
        );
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
            let start = self.memory.base.as_ptr().add(HEADROOM_BYTES - headroom);
            std::slice::from_raw_parts(start, headroom + self.memory.capacity)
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
            let start = self.memory.base.as_ptr().add(HEADROOM_BYTES - headroom);
            std::slice::from_raw_parts_mut(start, headroom + self.memory.capacity)
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: payload starts after the headroom; len <= capacity; the memory is initialised.
        unsafe { std::slice::from_raw_parts(self.memory.base.as_ptr().add(HEADROOM_BYTES), self.len) }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` makes the access exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.memory.base.as_ptr().add(HEADROOM_BYTES), self.len) }
    }
}

impl std::fmt::Debug for Buffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Buffer({} bytes)", self.len)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // SAFETY: the field is not used again.
        unsafe { ManuallyDrop::take(&mut self.memory) }.release();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Buffer;

    #[test]
    fn a_number_names_the_same_memory_after_the_pool_has_overflowed() {
        let permanent = || {
            let buffers: Vec<Buffer> = (0..200).map(|_| Buffer::new(256 << 10)).collect();
            let memory = buffers.iter().filter_map(Buffer::permanent_memory);
            memory.map(|memory| (memory.number, memory.start)).collect::<BTreeSet<_>>()
        };
        let first = permanent();
        assert!(first.iter().map(|(number, _)| *number).eq(0..32));
        assert_eq!(permanent(), first);
    }

    #[test]
    fn a_thread_that_exits_leaves_its_buffers_to_the_next() {
        let in_a_thread = |_| std::thread::spawn(|| Buffer::new(1 << 20).as_ptr().addr()).join().unwrap();
        assert_eq!((0..20).map(in_a_thread).collect::<BTreeSet<usize>>().len(), 1);
    }
}
