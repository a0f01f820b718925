//! [`Payloads`]: the data buffers that the engine knows only by handle.

use std::rc::Rc;

use block::Buffer;
use drbd_engine::event::{Payload, Slice};
use rustc_hash::FxHashMap;

use super::Chunk;

/// The buffers of one resource.
///
/// Invariant: the engine uses a handle only between its creation and its release. Any other use is a panic, because
/// the alternative is wrong data on a disk, on the peer or in an application.
#[derive(Debug, Default)]
pub(super) struct Payloads {
    buffers: FxHashMap<Payload, Rc<Buffer>>,
    counter: u64,
}

impl Payloads {
    /// Stores a buffer under a new handle.
    pub fn store(&mut self, buffer: Buffer) -> Payload {
        self.counter += 1;
        let payload = Payload(Payload::FROM_DRIVER | self.counter);
        self.insert(payload, buffer);
        payload
    }

    /// Stores a buffer under a handle that the engine has chosen.
    pub fn insert(&mut self, payload: Payload, buffer: Buffer) {
        self.buffers.insert(payload, Rc::new(buffer));
    }

    /// Frees a buffer. The handle of a failed or completed read has none.
    pub fn release(&mut self, payload: Payload) {
        self.buffers.remove(&payload);
    }

    pub fn count(&self) -> usize {
        self.buffers.len()
    }

    pub fn buffer(&self, payload: Payload) -> &Rc<Buffer> {
        self.buffers.get(&payload).unwrap_or_else(|| panic!("{payload:?} has no buffer"))
    }

    pub fn chunk(&self, slice: Slice) -> Chunk {
        let buffer = Rc::clone(self.buffer(slice.payload));
        Chunk { buffer, offset: slice.offset as usize, len: slice.len as usize }
    }

    /// Removes the data of a completed read, so that the frontend can own it without a copy.
    pub fn take_read(&mut self, slice: Slice) -> Chunk {
        let chunk = self.chunk(slice);
        self.release(slice.payload);
        chunk
    }

    /// Stores the concatenation of `slices`, which have `len` bytes in all, as `payload`.
    pub fn gather(&mut self, payload: Payload, len: u32, slices: &[Slice]) {
        let mut buffer = Buffer::new(len as usize);
        let mut filled = 0;
        for &slice in slices {
            let chunk = self.chunk(slice);
            buffer[filled..filled + chunk.len].copy_from_slice(chunk.bytes());
            filled += chunk.len;
        }
        assert_eq!(filled, len as usize, "the pieces of a read cover all of it");
        self.insert(payload, buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(payloads: &mut Payloads, byte: u8) -> Slice {
        Slice { payload: payloads.store(Buffer::copy_of(&[byte; 512])), offset: 0, len: 512 }
    }

    #[test]
    fn pieces_are_gathered_in_order() {
        let mut payloads = Payloads::default();
        let slices = [stored(&mut payloads, 1), stored(&mut payloads, 2)];
        payloads.gather(Payload(7), 1024, &slices);
        assert_eq!(payloads.buffer(Payload(7))[510..514], [1, 1, 2, 2]);
    }

    #[test]
    #[should_panic(expected = "has no buffer")]
    fn a_released_piece_is_not_replaced_with_zeroes() {
        let mut payloads = Payloads::default();
        let slices = [stored(&mut payloads, 1), stored(&mut payloads, 2)];
        payloads.release(slices[1].payload);
        payloads.gather(Payload(7), 1024, &slices);
    }

    #[test]
    #[should_panic(expected = "cover all of it")]
    fn a_short_read_is_not_padded() {
        let mut payloads = Payloads::default();
        let slices = [stored(&mut payloads, 1)];
        payloads.gather(Payload(7), 1024, &slices);
    }

    #[test]
    #[should_panic(expected = "Payload(8) has no buffer")]
    fn no_read_completes_without_a_buffer() {
        Payloads::default().take_read(Slice { payload: Payload(8), offset: 0, len: 512 });
    }
}
