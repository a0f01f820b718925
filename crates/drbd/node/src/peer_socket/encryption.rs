//! TLS on a non-blocking socket to the peer.

use std::io::{self, Cursor, IoSlice, Read};

use socket2::Socket;
use tls::Session;

/// The most that is encrypted before it is sent, or received before it is decrypted. It fits the processor's cache.
const BATCH_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub struct Encryption {
    session: Session,
    ciphertext: Box<[u8]>,
    plaintext: Cursor<Vec<u8>>,
}

impl Encryption {
    pub fn new(session: Session) -> Self {
        Self { session, ciphertext: vec![0; BATCH_BYTES].into(), plaintext: Cursor::default() }
    }

    pub fn has_unsent(&self) -> bool {
        self.session.has_unsent()
    }

    pub fn has_unread(&self) -> bool {
        self.plaintext.position() < self.plaintext.get_ref().len() as u64
    }

    /// Sends the ciphertext that waits, or fails with `WouldBlock`.
    pub fn flush(&mut self, mut socket: &Socket) -> io::Result<()> {
        self.session.send(&mut socket)
    }

    /// Encrypts the start of `parts` once all earlier ciphertext has been sent, and returns how much that was.
    pub fn write(&mut self, socket: &Socket, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        let mut taken: usize = 0;
        let mut batch: Vec<IoSlice<'_>> = Vec::with_capacity(parts.len());
        for part in parts {
            let length = part.len().min(BATCH_BYTES - taken);
            batch.push(IoSlice::new(&part[..length]));
            taken += length;
        }
        self.session.encrypt(&batch).map(|()| taken)
    }

    /// Reads from the socket at most once, and fails with `WouldBlock` unless that completes a record with data.
    pub fn read(&mut self, mut socket: &Socket, space: &mut [u8]) -> io::Result<usize> {
        if !self.has_unread() {
            let length = socket.read(&mut self.ciphertext)?;
            self.plaintext.set_position(0);
            self.plaintext.get_mut().clear();
            if let Err(why) = self.session.decrypt(&self.ciphertext[..length], self.plaintext.get_mut()) {
                // The alert lets the peer report the reason too.
                let _ = self.flush(socket);
                return Err(why.into());
            }
            if length > 0 && !self.has_unread() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        self.plaintext.read(space)
    }
}
