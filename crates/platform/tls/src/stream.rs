//! A blocking connection.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::Context;
use crate::error::Error;
use crate::session::{ChannelBinding, Session};

/// How long a handshake may take in all, however slowly the peer sends it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most that one read takes from the socket, and one write encrypts.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;

/// A blocking TCP connection, with or without TLS. The socket's timeouts apply.
///
/// With TLS 1.3 a server verifies its client after the client's handshake has ended, so a refusal can also be the
/// error of the first read or write.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    session: Option<Session>,
    /// Plaintext that has been decrypted, but not read.
    unread: Vec<u8>,
}

impl Stream {
    /// Wraps a connected socket. With a `context`, it first completes the TLS handshake.
    ///
    /// # Errors
    /// If the handshake fails or times out. The error then wraps an [`Error`].
    pub fn new(socket: TcpStream, context: Option<&Arc<Context>>) -> io::Result<Self> {
        let server = socket.peer_addr()?.ip();
        Self::start(socket, context.map(|context| context.connect(server)).transpose()?)
    }

    /// Completes the server's side of the TLS handshake on an accepted socket.
    pub fn accept(socket: TcpStream, context: &Arc<Context>) -> io::Result<Self> {
        Self::start(socket, Some(context.accept()?))
    }

    fn start(socket: TcpStream, session: Option<Session>) -> io::Result<Self> {
        let mut stream = Self { socket, session, unread: Vec::new() };
        if stream.session.is_some() {
            let timeout = stream.socket.read_timeout()?;
            stream.handshake().map_err(|why| match why.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => Error::TimedOut.into(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                    Error::Closed.into()
                }
                _ => why,
            })?;
            stream.socket.set_read_timeout(timeout)?;
        }
        Ok(stream)
    }

    fn handshake(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        self.flush()?;
        while self.session.as_ref().is_some_and(Session::is_handshaking) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            self.socket.set_read_timeout(Some(left))?;
            if self.receive()? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.flush()?;
        }
        Ok(())
    }

    /// Reads from the socket once, and decrypts. Returns the number of bytes read.
    fn receive(&mut self) -> io::Result<usize> {
        let mut ciphertext: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
        let length = loop {
            match self.socket.read(&mut ciphertext) {
                Err(why) if why.kind() == ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        if let Some(session) = &mut self.session
            && let Err(why) = session.decrypt(&ciphertext[..length], &mut self.unread)
        {
            // The alert is a courtesy; the reason matters more than its delivery.
            let _ = session.send(&mut self.socket);
            return Err(why.into());
        }
        Ok(length)
    }

    pub const fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub const fn is_encrypted(&self) -> bool {
        self.session.is_some()
    }

    /// See [`Session::channel_binding`].
    pub fn channel_binding(&self) -> Option<ChannelBinding> {
        self.session.as_ref()?.channel_binding()
    }

    /// Takes the stream apart for non-blocking use: the socket, the session, and plaintext that was not read.
    ///
    /// # Errors
    /// If no descriptor is left.
    pub fn into_parts(mut self) -> io::Result<(TcpStream, Option<Session>, Vec<u8>)> {
        Ok((self.socket.try_clone()?, self.session.take(), std::mem::take(&mut self.unread)))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(session) = self.session.as_mut()
            && self.socket.set_nonblocking(true).is_ok()
        {
            session.close();
            let _ = session.send(&mut self.socket);
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.session.is_none() {
            return self.socket.read(buffer);
        }
        while self.unread.is_empty() && self.receive()? > 0 {}
        let length = self.unread.as_slice().read(buffer)?;
        self.unread.drain(..length);
        Ok(length)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(session) = &mut self.session else { return self.socket.write(bytes) };
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        session.encrypt(&[IoSlice::new(chunk)])?;
        self.flush().map(|()| chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.session.as_mut().map_or(Ok(()), |session| session.send(&mut self.socket)) {
            // A server that has closed the connection may have said why.
            Err(why) if matches!(why.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                Err(self.receive().err().filter(|alert| Error::within(alert).is_some()).unwrap_or(why))
            }
            sent => sent,
        }
    }
}
