//! The writes that bypass the page cache of a mappable file, until they are answered.
//!
//! A page that was read just before such a write lacks its bytes. If a process stores to that page, its writeback
//! would undo the write.

use std::borrow::Cow;
use std::sync::Arc;

use parking_lot::Mutex;

struct DirectWrite {
    request: u64,
    ino: u64,
    offset: u64,
    bytes: Vec<u8>,
}

/// The unanswered writes, oldest first.
#[derive(Default)]
pub struct DirectWrites(Mutex<Vec<DirectWrite>>);

/// Keeps a write in [`DirectWrites`] until it is dropped.
pub struct Unanswered {
    writes: Arc<DirectWrites>,
    request: u64,
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        self.writes.0.lock().retain(|write| write.request != self.request);
    }
}

impl DirectWrites {
    pub fn add(self: &Arc<Self>, request: u64, ino: u64, offset: u64, bytes: &[u8]) -> Unanswered {
        let write = DirectWrite { request, ino, offset, bytes: bytes.to_vec() };
        self.0.lock().push(write);
        Unanswered { writes: Arc::clone(self), request }
    }

    /// The content of pages that are written back at `offset`, with the bytes of unanswered writes on top.
    pub fn overlay<'a>(&self, ino: u64, offset: u64, pages: &'a [u8]) -> Cow<'a, [u8]> {
        let mut pages = Cow::Borrowed(pages);
        for write in self.0.lock().iter().filter(|write| write.ino == ino) {
            let start = write.offset.max(offset);
            let end =
                (write.offset + write.bytes.len() as u64).min(offset.saturating_add(pages.len() as u64));
            if start < end {
                let within = |base: u64| (start - base) as usize..(end - base) as usize;
                pages.to_mut()[within(offset)].copy_from_slice(&write.bytes[within(write.offset)]);
            }
        }
        pages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writeback_keeps_the_bytes_of_unanswered_writes() {
        let writes = Arc::new(DirectWrites::default());
        let unanswered =
            [writes.add(1, 7, 8, b"abcd"), writes.add(2, 7, 15, b"ef"), writes.add(3, 8, 10, b"other")];
        assert_eq!(*writes.overlay(7, 10, b"......"), *b"cd...e");
        drop(unanswered);
        assert_eq!(*writes.overlay(7, 10, b"......"), *b"......");
    }
}
