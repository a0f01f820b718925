//! A blocking connection that one thread reads while others write.

use std::borrow::Cow;
use std::io::{self, Cursor, IoSlice, Read};
use std::net::TcpStream;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::session::Session;
use crate::stream::{CHUNK_BYTES, Stream};

/// Turns plaintext into the bytes to send, which must reach the socket in the order of the calls. The default
/// leaves them as they are.
#[derive(Debug, Default)]
pub struct Encryptor(Option<Arc<Mutex<Session>>>);

/// Reads a connection's plaintext. It never writes: an answer to a key update leaves with the next data.
#[derive(Debug)]
pub struct Reader {
    socket: TcpStream,
    session: Option<Arc<Mutex<Session>>>,
    unread: Cursor<Vec<u8>>,
}

fn lock(session: &Mutex<Session>) -> MutexGuard<'_, Session> {
    session.lock()
}

impl Stream {
    /// Separates the two directions. Neither holds a lock while it waits for the socket.
    ///
    /// # Errors
    /// If no descriptor is left.
    pub fn split(self) -> io::Result<(Encryptor, Reader)> {
        let (socket, session, unread) = self.into_parts()?;
        let session = session.map(|session| Arc::new(Mutex::new(session)));
        Ok((Encryptor(session.clone()), Reader { socket, session, unread: Cursor::new(unread) }))
    }
}

impl Encryptor {
    pub const fn is_encrypting(&self) -> bool {
        self.0.is_some()
    }

    /// # Errors
    /// If the session has failed.
    pub fn encrypt<'a>(&self, plaintext: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        let Some(mut session) = self.0.as_deref().map(lock) else { return Ok(plaintext.into()) };
        let mut ciphertext: Vec<u8> = Vec::new();
        session.encrypt(&[IoSlice::new(plaintext)])?;
        session.send(&mut ciphertext)?;
        Ok(ciphertext.into())
    }
}

impl Reader {
    pub const fn socket(&self) -> &TcpStream {
        &self.socket
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &self.session else { return self.socket.read(buffer) };
        while self.unread.position() == self.unread.get_ref().len() as u64 {
            let mut ciphertext: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
            let length = self.socket.read(&mut ciphertext)?;
            if length == 0 {
                break;
            }
            self.unread.set_position(0);
            self.unread.get_mut().clear();
            lock(session).decrypt(&ciphertext[..length], self.unread.get_mut())?;
        }
        self.unread.read(buffer)
    }
}
