//! Ordered writes to a socket that never block the caller.

use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use rustix::net::{SendFlags, Shutdown, send, shutdown};

/// [`SendQueue::wait_for_space`] blocks while the backlog is larger than this.
const ROOM_BYTES: usize = 1 << 20;

/// The sending side of a socket. Data that does not fit into the socket buffer is written by a background
/// thread.
#[derive(Clone)]
pub struct Outgoing(Arc<Shared>);

struct Shared {
    socket: Arc<OwnedFd>,
    rest: Mutex<Rest>,
    /// Signalled when the writer thread takes the backlog.
    taken: Condvar,
}

#[derive(Default)]
struct Rest {
    bytes: Vec<u8>,
    /// A writer thread is running, so new data must go behind the backlog.
    has_writer: bool,
}

impl Outgoing {
    pub fn new(socket: Arc<OwnedFd>) -> Self {
        Self(Arc::new(Shared { socket, rest: Mutex::default(), taken: Condvar::new() }))
    }

    /// Writes or queues `bytes` without blocking. Errors are ignored, because the socket's reader notices a
    /// closed connection.
    pub fn send(&self, bytes: &[u8]) {
        let mut rest = self.0.rest();
        let mut sent = 0;
        if !rest.has_writer {
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            sent = match send(&*self.0.socket, bytes, flags) {
                Ok(sent) => sent,
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => 0,
                Err(_) => return,
            };
        }
        if sent == bytes.len() {
            return;
        }
        rest.bytes.extend_from_slice(&bytes[sent..]);
        if !std::mem::replace(&mut rest.has_writer, true) {
            let shared = Arc::clone(&self.0);
            std::thread::spawn(move || shared.write_rest());
        }
    }

    /// Blocks until the backlog is below its limit, to slow down a client that does not read.
    pub fn wait_for_room(&self) {
        let is_full = |rest: &mut Rest| rest.bytes.len() > ROOM_BYTES;
        drop(self.0.taken.wait_while(self.0.rest(), is_full));
    }

    /// Shuts down both directions of the socket, which also ends its reader thread.
    pub fn end(&self) {
        let _ = shutdown(&*self.0.socket, Shutdown::Both);
    }
}

impl Shared {
    fn rest(&self) -> MutexGuard<'_, Rest> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_rest(&self) {
        loop {
            let mut rest = self.rest();
            let bytes = std::mem::take(&mut rest.bytes);
            rest.has_writer = !bytes.is_empty();
            self.taken.notify_all();
            if bytes.is_empty() {
                return;
            }
            drop(rest);
            let mut left = &bytes[..];
            while !left.is_empty() {
                match send(&*self.socket, left, SendFlags::NOSIGNAL) {
                    Ok(sent) => left = &left[sent..],
                    Err(rustix::io::Errno::INTR) => {}
                    Err(_) => break,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn nobody_waits_for_who_does_not_read_and_nothing_is_lost() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let outgoing = Outgoing::new(Arc::new(ours.into()));
        let sent: Vec<u8> = (0..3_000_000_u32).map(|byte| byte as u8).collect();
        sent.chunks(1000).for_each(|chunk| outgoing.send(chunk));
        let reader = std::thread::spawn(move || {
            let mut got = Vec::new();
            theirs.read_to_end(&mut got).map(|_| got)
        });
        outgoing.wait_for_room();
        outgoing.send(b"end");
        while outgoing.0.rest().has_writer {
            std::thread::yield_now();
        }
        outgoing.end();
        assert!(reader.join().unwrap().unwrap() == [&sent[..], b"end"].concat());
    }
}
