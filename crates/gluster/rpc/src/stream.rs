//! Records on a socket that is never waited for.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;

use gluster_format::Malformed;
use gluster_format::record::{self, MARK_BYTES};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags};

/// Bytes that are read beyond the record that is being received: most calls come whole, with one system call.
const AHEAD_BYTES: usize = 8 << 10;

/// What has come: a record without its marks, and behind it whatever came with it.
#[derive(Debug, Default)]
pub struct Inbox {
    bytes: Vec<u8>,
    /// Where the fragment that is being received ends.
    end: usize,
    /// Whether the record ends with it; none if its mark is still to come.
    is_last: Option<bool>,
}

impl Inbox {
    /// Receives once, without waiting; whether that has drained the socket.
    ///
    /// # Errors
    /// From the socket; `UnexpectedEof` at its end.
    pub fn receive(&mut self, socket: impl AsFd) -> io::Result<bool> {
        let Self { bytes, end, .. } = self;
        // Memory grows with what has come, not with what is announced.
        let room = end.saturating_sub(bytes.len()).min(1 << 20) + AHEAD_BYTES;
        bytes.reserve(room);
        match rustix::net::recv(socket, &mut bytes.spare_capacity_mut()[..room], RecvFlags::DONTWAIT) {
            Ok((_, 0)) => {
                Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the other side has closed the connection"))
            }
            Ok(((read, _), _)) => {
                let length = read.len();
                // SAFETY: the kernel has written `length` bytes behind those that were there.
                unsafe { bytes.set_len(bytes.len() + length) };
                Ok(length < room)
            }
            Err(Errno::AGAIN) => Ok(true),
            Err(Errno::INTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Bytes of the record that is being received, as far as its marks have told.
    pub(crate) fn announced(&self) -> usize {
        self.end
    }

    /// The next record, if it is whole; what has come behind it goes to `spare`.
    ///
    /// # Errors
    /// If a mark announces more than a record may have.
    pub fn take_record(&mut self, spare: &mut Vec<u8>) -> Result<Option<Vec<u8>>, Malformed> {
        loop {
            let Some(is_last) = self.is_last else {
                let Some(mark) = self.bytes[self.end..].first_chunk() else { return Ok(None) };
                let (length, is_last) = record::unmark(*mark, self.end)?;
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

    /// Whether another record may be taken without anything more to come.
    pub(crate) fn has_record(&self) -> bool {
        self.bytes.first_chunk().is_some_and(|mark| {
            record::unmark(*mark, 0).map_or(true, |(length, _)| self.bytes.len() >= MARK_BYTES + length)
        })
    }
}

/// Bytes that have not gone out yet.
#[derive(Debug, Default)]
pub struct Outbox {
    bytes: Vec<u8>,
    sent: usize,
}

impl Outbox {
    /// Bytes that wait.
    pub fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Keeps a record of several parts for the next `flush`.
    pub fn queue(&mut self, parts: &[&[u8]]) {
        self.keep(parts, 0);
    }

    fn keep(&mut self, parts: &[&[u8]], mut sent: usize) {
        if self.sent > self.len() {
            self.bytes.drain(..std::mem::take(&mut self.sent));
        }
        for part in [&mark(parts)[..]].iter().chain(parts) {
            self.bytes.extend_from_slice(&part[sent.min(part.len())..]);
            sent = sent.saturating_sub(part.len());
        }
    }

    /// Sends what waits and a record of at most three parts, and keeps what the socket has no room for.
    ///
    /// # Errors
    /// From the socket.
    pub fn send(&mut self, socket: impl AsFd, parts: &[&[u8]]) -> Result<(), Errno> {
        let part = |at: usize| parts.get(at).copied().unwrap_or_default();
        let sent = send(socket, [&self.bytes[self.sent..], &mark(parts), part(0), part(1), part(2)])?;
        let of_waiting = sent.min(self.len());
        self.advance(of_waiting);
        self.keep(parts, sent - of_waiting);
        Ok(())
    }

    /// Sends as much of what waits as the socket has room for.
    ///
    /// # Errors
    /// From the socket.
    pub fn flush(&mut self, socket: impl AsFd) -> Result<(), Errno> {
        while !self.is_empty() {
            match send(&socket, [&self.bytes[self.sent..]])? {
                0 => break,
                sent => self.advance(sent),
            }
        }
        Ok(())
    }

    fn advance(&mut self, sent: usize) {
        self.sent += sent;
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

fn mark(parts: &[&[u8]]) -> [u8; MARK_BYTES] {
    record::mark(parts.iter().map(|part| part.len()).sum())
}

fn send<const N: usize>(socket: impl AsFd, parts: [&[u8]; N]) -> Result<usize, Errno> {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    match rustix::net::sendmsg(socket, &parts.map(IoSlice::new), &mut SendAncillaryBuffer::default(), flags) {
        Err(Errno::AGAIN) => Ok(0),
        sent => sent,
    }
}

#[cfg(test)]
mod tests {
    use super::Inbox;

    /// Two fragments of one record, then another record, in pieces of every size.
    #[test]
    fn records_come_in_any_pieces() {
        let stream = [&[0, 0, 0, 3][..], b"abc", &[0x80, 0, 0, 2], b"de", &[0x80, 0, 0, 1], b"f"].concat();
        for size in 1..=stream.len() {
            let (mut inbox, mut spare, mut records) = (Inbox::default(), b"old".to_vec(), Vec::new());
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
