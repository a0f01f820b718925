//! The send buffer for RPC records on a non-blocking socket.

use std::collections::VecDeque;
use std::io::{self, PipeReader, Read};

use bytes::Bytes;
use gluster_format::record::{self, MARK_BYTES};

use crate::socket::Socket;

/// The most segments that one system call sends.
const SEGMENTS_PER_SEND: usize = 8;

#[derive(Debug)]
enum Segment {
    Own(Vec<u8>),
    /// Data that other outboxes may be sending too.
    Shared(Bytes),
}

impl Segment {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Own(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// Queues the bytes of records that a non-blocking socket could not take yet.
///
/// *Invariant:* every segment has unsent bytes.
#[derive(Debug, Default)]
pub struct Outbox {
    segments: VecDeque<Segment>,
    /// How much of the first segment has been sent.
    sent: usize,
    unsent: usize,
    /// Bytes that count as sent still wait in the TLS session.
    has_ciphertext: bool,
}

impl Outbox {
    /// The number of unsent bytes.
    pub fn len(&self) -> usize {
        self.unsent
    }

    /// Whether the socket has taken everything.
    pub fn is_empty(&self) -> bool {
        self.unsent == 0 && !self.has_ciphertext
    }

    /// Queues one record, the concatenation of `parts`, for the next [`Self::flush`].
    pub fn queue(&mut self, parts: &[&[u8]]) {
        self.queue_unsent(parts, 0);
    }

    /// Like [`Self::queue`], but keeps a reference to `payload` instead of copying it.
    pub fn queue_shared(&mut self, header: &[u8], payload: Bytes) {
        self.copy_in(&mark(&[header, &payload]));
        self.copy_in(header);
        self.unsent += payload.len();
        self.segments.extend((!payload.is_empty()).then_some(Segment::Shared(payload)));
    }

    /// Queues the records of an outbox that has sent nothing.
    pub fn append(&mut self, later: Self) {
        self.segments.extend(later.segments);
        self.unsent += later.unsent;
    }

    fn copy_in(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        // A segment that kept growing while it is being sent would never be freed.
        let is_mostly_sent = self.segments.len() == 1 && self.sent > self.unsent;
        match self.segments.back_mut() {
            Some(Segment::Own(last)) if !is_mostly_sent => last.extend_from_slice(bytes),
            _ => self.segments.push_back(Segment::Own(bytes.to_vec())),
        }
        self.unsent += bytes.len();
    }

    fn queue_unsent(&mut self, parts: &[&[u8]], mut sent: usize) {
        for part in [&mark(parts)[..]].iter().chain(parts) {
            self.copy_in(&part[sent.min(part.len())..]);
            sent = sent.saturating_sub(part.len());
        }
    }

    /// The unsent bytes of a segment, or none if there is no such segment.
    fn segment(&self, index: usize) -> &[u8] {
        let start = if index == 0 { self.sent } else { 0 };
        self.segments.get(index).map_or(&[], |segment| &segment.bytes()[start..])
    }

    /// Sends the queued bytes and then a record of at most three parts. Queues whatever the socket does not
    /// take.
    ///
    /// # Errors
    /// Any socket error other than `EAGAIN`.
    pub fn send(&mut self, socket: &Socket, parts: &[&[u8]]) -> io::Result<()> {
        if self.segments.len() > 1 {
            self.queue(parts);
            return self.flush(socket);
        }
        let part = |at: usize| parts.get(at).copied().unwrap_or_default();
        let sent: usize;
        (sent, self.has_ciphertext) =
            socket.send([self.segment(0), &mark(parts), part(0), part(1), part(2)])?;
        let of_waiting = sent.min(self.unsent);
        self.advance(of_waiting);
        self.queue_unsent(parts, sent - of_waiting);
        Ok(())
    }

    /// Sends a record that ends with `length` bytes from a pipe. Only those that the socket does not take are copied.
    pub(crate) fn send_spliced(
        &mut self,
        socket: &Socket,
        [first, second]: [&[u8]; 2],
        pipe: &PipeReader,
        mut length: usize,
    ) -> io::Result<()> {
        // Otherwise the next writability event flushes the queue.
        let may_send = self.is_empty();
        self.copy_in(&[&record::mark(first.len() + second.len() + length), first, second].concat());
        if may_send && !socket.is_encrypted() {
            self.flush(socket)?;
            if self.is_empty() {
                length -= socket.splice(pipe, length)?;
            }
        }
        let mut rest = Vec::with_capacity(length);
        if pipe.take(length as u64).read_to_end(&mut rest)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.unsent += length;
        self.segments.extend((length > 0).then_some(Segment::Own(rest)));
        if may_send { self.flush(socket) } else { Ok(()) }
    }

    /// Sends queued bytes until none are left or the socket is full.
    ///
    /// # Errors
    /// Any socket error other than `EAGAIN`.
    pub fn flush(&mut self, socket: &Socket) -> io::Result<()> {
        // A TLS session also has output of its own, such as the rest of a handshake.
        while self.unsent > 0 || socket.is_encrypted() {
            let sent: usize;
            (sent, self.has_ciphertext) =
                socket.send::<SEGMENTS_PER_SEND>(std::array::from_fn(|index| self.segment(index)))?;
            self.advance(sent);
            if sent == 0 || self.has_ciphertext || self.unsent == 0 {
                break;
            }
        }
        Ok(())
    }

    fn advance(&mut self, sent: usize) {
        (self.sent, self.unsent) = (self.sent + sent, self.unsent - sent);
        while let Some(done) = self.segments.pop_front_if(|first| first.bytes().len() <= self.sent) {
            self.sent -= done.bytes().len();
        }
    }
}

fn mark(parts: &[&[u8]]) -> [u8; MARK_BYTES] {
    record::mark(parts.iter().map(|part| part.len()).sum())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    fn connect() -> (Socket, UnixStream) {
        let (near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        (Socket::new(near.into(), None), far)
    }

    fn receive(mut far: &UnixStream, received: &mut Vec<u8>, bytes_max: usize) {
        let mut buffer = vec![0; bytes_max];
        let length = far.read(&mut buffer).unwrap_or(0);
        received.extend(&buffer[..length]);
    }

    #[test]
    fn records_arrive_whole_and_in_order_however_they_are_queued() {
        let (socket, far) = connect();
        let mut outbox = Outbox::default();
        let mut expected = Vec::new();
        let mut received = Vec::new();
        for number in 0..420 {
            let header = [number as u8; 9];
            let payload = vec![!number as u8; [0, 1, 70_000, 300, 250_000][number % 5]];
            expected.extend([&mark(&[&header, &payload])[..], &header, &payload].concat());
            match number % 4 {
                0 => outbox.queue(&[&header, &payload]),
                1 => outbox.queue_shared(&header, payload.into()),
                2 => outbox.send(&socket, &[&header, &payload]).unwrap(),
                _ => {
                    let mut later = Outbox::default();
                    later.queue_shared(&header, payload.into());
                    outbox.append(later);
                }
            }
            if number % 3 == 0 {
                outbox.flush(&socket).unwrap();
            }
            receive(&far, &mut received, [40_000, 1 << 20][number / 60 % 2]);
        }
        while received.len() < expected.len() {
            outbox.flush(&socket).unwrap();
            receive(&far, &mut received, 1 << 20);
        }
        assert!(outbox.is_empty() && outbox.segments.is_empty() && received == expected);
    }

    #[test]
    fn a_shared_payload_is_referenced_until_it_is_sent() {
        let (socket, _far) = connect();
        let mut outbox = Outbox::default();
        let payload = Bytes::from(vec![7; 100]);
        outbox.queue_shared(b"header", payload.clone());
        assert_eq!((outbox.len(), payload.is_unique()), (110, false));
        outbox.flush(&socket).unwrap();
        assert_eq!((outbox.len(), payload.is_unique()), (0, true));
    }

    #[test]
    fn a_backlog_that_never_empties_keeps_little_that_is_sent() {
        let mut outbox = Outbox::default();
        outbox.queue(&[&[0; 996]]);
        for _ in 0..1000 {
            outbox.queue(&[&[0; 96]]);
            outbox.advance(100);
            assert!(outbox.segments.iter().map(|segment| segment.bytes().len()).sum::<usize>() < 4000);
        }
    }
}
