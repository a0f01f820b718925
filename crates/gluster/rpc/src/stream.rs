//! The receive buffer for RPC records on a non-blocking socket.

use std::io;

use gluster_format::Malformed;
use gluster_format::record::{self, MARK_BYTES};

use crate::socket::{Progress, Socket};

/// How far to read beyond the current fragment, so that most calls arrive with one system call.
const AHEAD_BYTES: usize = 8 << 10;

/// glibc gives an allocation of this size a mapping of its own (mallopt(3), `DEFAULT_MMAP_THRESHOLD_MAX`).
const MAPPED_BYTES: usize = 32 << 20;

/// Reassembles ONC RPC records from a socket. Holds the incomplete record without its fragment headers
/// (record marks), followed by any bytes read ahead.
#[derive(Debug, Default)]
pub struct Inbox {
    bytes: Vec<u8>,
    /// The offset in `bytes` at which the RPC record fragment that is being received ends.
    end: usize,
    /// Whether the fragment that is being received is the last of its RPC record. `None` until the fragment's
    /// header has arrived.
    is_last: Option<bool>,
}

impl Inbox {
    pub(crate) fn holding(bytes: Vec<u8>) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// Does one non-blocking read.
    ///
    /// # Errors
    /// Any socket or TLS error, or `UnexpectedEof` if the peer has closed the connection.
    pub fn receive(&mut self, socket: &Socket) -> io::Result<Progress> {
        // Grow the buffer with the data received, not with the length that the peer announces.
        let room = self.end.saturating_sub(self.bytes.len()).min(1 << 20) + AHEAD_BYTES;
        socket.receive(&mut self.bytes, room)
    }

    /// Makes the memory of a large record return to the system when it is freed, instead of staying in one arena
    /// after another. Only the pages that receive data are resident.
    pub(crate) fn isolate_large_record(&mut self) {
        if self.end > 16 * AHEAD_BYTES {
            self.bytes.reserve_exact(MAPPED_BYTES.saturating_sub(self.bytes.len()));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.is_last.is_none()
    }

    /// Whether the buffer starts with a TLS record instead of a record mark.
    pub(crate) fn holds_tls(&self) -> bool {
        self.end == 0 && tls::is_tls_record(&self.bytes)
    }

    /// The length of the current record, according to the marks received so far.
    pub(crate) fn announced(&self) -> usize {
        self.end
    }

    /// Removes the next RPC record from the receive buffer if it is complete. `spare` becomes the new buffer
    /// and receives any bytes that follow the record.
    ///
    /// # Errors
    /// If a fragment header announces a record above the size limit.
    pub fn take_record(&mut self, spare: &mut Vec<u8>) -> Result<Option<Vec<u8>>, Malformed> {
        loop {
            let Some(is_last) = self.is_last else {
                let Some(mark) = self.bytes[self.end..].first_chunk() else { return Ok(None) };
                let (length, is_last) = record::decode_mark(*mark, self.end)?;
                self.bytes.drain(self.end..self.end + MARK_BYTES);
                self.end += length;
                self.is_last = Some(is_last);
                continue;
            };
            if self.bytes.len() < self.end {
                return Ok(None);
            }
            self.is_last = None;
            if is_last {
                let mut next = std::mem::take(spare);
                next.clear();
                next.extend_from_slice(&self.bytes[self.end..]);
                self.bytes.truncate(self.end);
                self.end = 0;
                return Ok(Some(std::mem::replace(&mut self.bytes, next)));
            }
        }
    }

    /// Whether the buffer already holds another complete fragment, or an invalid mark.
    pub(crate) fn has_record(&self) -> bool {
        self.bytes.first_chunk().is_some_and(|mark| {
            record::decode_mark(*mark, 0).map_or(true, |(length, _)| self.bytes.len() >= MARK_BYTES + length)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Inbox;

    /// Feeds a two-fragment record and a second record to the inbox, in chunks of every size.
    #[test]
    fn records_are_reassembled_from_any_chunk_size() {
        let stream = [&[0, 0, 0, 3][..], b"abc", &[0x80, 0, 0, 2], b"de", &[0x80, 0, 0, 1], b"f"].concat();
        for size in 1..=stream.len() {
            let mut inbox = Inbox::default();
            let mut spare = b"old".to_vec();
            let mut records = Vec::new();
            for piece in stream.chunks(size) {
                inbox.bytes.extend_from_slice(piece);
                while let Some(record) = inbox.take_record(&mut spare).expect("records") {
                    records.push(record);
                    if inbox.has_record() {
                        records.extend(inbox.take_record(&mut spare).expect("a record that is there"));
                        assert_eq!(records.len(), 2);
                    }
                }
            }
            assert_eq!(records, [&b"abcde"[..], b"f"], "pieces of {size}");
        }
    }
}
