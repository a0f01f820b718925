//! Ordered writes to a socket that never block the caller.

use std::io::{ErrorKind, Write};
use std::sync::Arc;

use threads::{Condvar, Mutex, MutexGuard};
use tls::Encryptor;

use crate::host::{Socket, SocketIo};

/// [`SendQueue::wait_for_space`] blocks while more than this many bytes are queued.
const BACKLOG_BYTES_MAX: usize = 1 << 20;

/// The sending side of a socket. Data that does not fit into the socket buffer is written by a background
/// thread.
#[derive(Clone)]
pub struct SendQueue(Arc<Shared>);

struct Shared {
    socket: Arc<dyn Socket>,
    /// Used under the lock of `backlog`, which keeps the records in order.
    encryptor: Encryptor,
    backlog: Mutex<Backlog>,
    /// Signalled when the writer thread takes the queued data, which makes room for more.
    drained: Condvar,
}

#[derive(Default)]
struct Backlog {
    bytes: Vec<u8>,
    /// A writer thread is running, so new data must be queued behind the data that it has not written yet.
    has_writer: bool,
}

impl SendQueue {
    pub fn new(socket: Arc<dyn Socket>) -> Self {
        Self::encrypting(socket, Encryptor::default())
    }

    pub fn encrypting(socket: Arc<dyn Socket>, encryptor: Encryptor) -> Self {
        Self(Arc::new(Shared { socket, encryptor, backlog: Mutex::default(), drained: Condvar::new() }))
    }

    pub fn uses_tls(&self) -> bool {
        self.0.encryptor.is_encrypting()
    }

    /// The socket, unless data is still queued for it.
    pub fn drained_socket(&self) -> Option<&dyn Socket> {
        (!self.0.backlog().has_writer).then_some(&*self.0.socket)
    }

    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Writes or queues `bytes` without blocking. Errors are ignored, because the socket's reader notices a
    /// closed connection.
    pub fn send(&self, bytes: &[u8]) {
        let mut backlog = self.0.backlog();
        let Ok(bytes) = self.0.encryptor.encrypt(bytes) else { return self.shutdown() };
        let mut sent = 0;
        if !backlog.has_writer {
            sent = match self.0.socket.send(&bytes, false) {
                Ok(sent) => sent,
                Err(why) if matches!(why.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => 0,
                Err(_) => return,
            };
        }
        if sent == bytes.len() {
            return;
        }
        backlog.bytes.extend_from_slice(&bytes[sent..]);
        if !std::mem::replace(&mut backlog.has_writer, true) {
            let shared = Arc::clone(&self.0);
            threads::spawn(move || shared.write_backlog());
        }
    }

    /// Blocks until at most `BACKLOG_BYTES_MAX` bytes are waiting to be written to the socket. This slows
    /// down a client that does not read its replies.
    pub fn wait_for_space(&self) {
        let is_full = |backlog: &mut Backlog| backlog.bytes.len() > BACKLOG_BYTES_MAX;
        drop(self.0.drained.wait_while(self.0.backlog(), is_full));
    }

    /// Shuts down both directions of the socket, which also ends its reader thread.
    pub fn shutdown(&self) {
        self.0.socket.shutdown();
    }
}

impl Shared {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock()
    }

    fn write_backlog(&self) {
        loop {
            let mut backlog = self.backlog();
            let bytes = std::mem::take(&mut backlog.bytes);
            backlog.has_writer = !bytes.is_empty();
            self.drained.notify_all();
            if bytes.is_empty() {
                return;
            }
            drop(backlog);
            let _ = SocketIo(Arc::clone(&self.socket)).write_all(&bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn sending_to_a_slow_reader_neither_blocks_nor_loses_data() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let queue = SendQueue::new(crate::host::SystemSocket::shared(ours));
        let sent: Vec<u8> = (0..3_000_000_u32).map(|byte| byte as u8).collect();
        sent.chunks(1000).for_each(|chunk| queue.send(chunk));
        let reader = std::thread::spawn(move || {
            let mut got = Vec::new();
            theirs.read_to_end(&mut got).map(|_| got)
        });
        queue.wait_for_space();
        queue.send(b"end");
        while queue.0.backlog().has_writer {
            std::thread::yield_now();
        }
        queue.shutdown();
        assert!(reader.join().unwrap().unwrap() == [&sent[..], b"end"].concat());
    }
}
