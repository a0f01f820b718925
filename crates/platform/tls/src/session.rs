//! The TLS state of one connection, without its socket.

use std::io::{self, BufRead, IoSlice, Write};
use std::sync::Arc;

use rustls::Connection;

use crate::certificate::Certificate;
use crate::context::Context;
use crate::error::Error;
use crate::verifier::Verifier;

/// A value that both ends of one connection share, and no other connection has: RFC 9266's `tls-exporter`.
pub type ChannelBinding = [u8; 32];

/// Whether `bytes` begin like a TLS alert or handshake record, as far as they go.
pub fn is_tls_record(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16] | [0x15 | 0x16, 3] | [0x15 | 0x16, 3, 0..=4, ..])
}

/// Encrypts and decrypts the bytes of one connection. It never waits: the caller moves ciphertext to and from the
/// socket.
#[derive(Debug)]
pub struct Session {
    connection: Connection,
    context: Arc<Context>,
    verifier: Arc<Verifier>,
    has_received: bool,
}

impl Session {
    /// The fatal alert `internal_error`, with which a server that has no [`Context`] answers a client. The client
    /// reports it as [`Error::PeerNotReady`].
    pub const NOT_READY_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 80];

    /// The fatal alert `unexpected_message`, with which one side tells the other that only one of them uses TLS.
    pub const MISMATCH_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 10];

    pub(crate) fn new(mut connection: Connection, context: Arc<Context>, verifier: Arc<Verifier>) -> Self {
        // Callers limit what they encrypt before they send it.
        connection.set_buffer_limit(None);
        Self { connection, context, verifier, has_received: false }
    }

    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The common name in the peer's certificate, which may be empty. `None` until the peer has proved that it
    /// holds the key.
    pub fn peer_name(&self) -> Option<String> {
        let der = self.connection.peer_certificates().filter(|_| !self.is_handshaking())?.first()?;
        Some(Certificate::parse(der).ok()?.common_name())
    }

    /// `None` during the handshake, and before TLS 1.3, where a relay can give two connections the same keys.
    pub fn channel_binding(&self) -> Option<ChannelBinding> {
        if self.is_handshaking() || self.connection.protocol_version()? != rustls::ProtocolVersion::TLSv1_3 {
            return None;
        }
        self.connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(&[])).ok()
    }

    /// Consumes bytes from the socket, and appends the plaintext that they complete.
    ///
    /// # Errors
    /// If the connection must be closed. [`Self::send`] then delivers the alert, if there is one.
    pub fn decrypt(&mut self, mut ciphertext: &[u8], plaintext: &mut Vec<u8>) -> Result<(), Error> {
        if !ciphertext.is_empty()
            && !std::mem::replace(&mut self.has_received, true)
            && !is_tls_record(ciphertext)
        {
            return Err(Error::PeerInClear);
        }
        while !ciphertext.is_empty() {
            match self.connection.read_tls(&mut ciphertext) {
                // The peer has sent `close_notify`, and end of file follows.
                Ok(0) => break,
                Ok(_) => {}
                Err(why) => return Err(Error::Protocol(rustls::Error::General(why.to_string()))),
            }
            let state = self.connection.process_new_packets().map_err(|why| self.explain(why))?;
            if state.plaintext_bytes_to_read() > 0 {
                let mut reader = self.connection.reader();
                while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                    let length = chunk.len();
                    plaintext.extend_from_slice(chunk);
                    reader.consume(length);
                }
            }
        }
        Ok(())
    }

    /// Encrypts the concatenation of `parts`, and queues it for [`Self::send`].
    ///
    /// # Errors
    /// If rustls accepts only some of it.
    pub fn encrypt(&mut self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let accepted = self.connection.writer().write_vectored(parts)?;
        let is_whole = accepted == parts.iter().map(|part| part.len()).sum::<usize>();
        if is_whole { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }

    /// Queues `close_notify`. OpenSSL logs an error for a connection that ends without it.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether ciphertext waits for [`Self::send`].
    pub fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }

    /// Writes all queued ciphertext.
    ///
    /// # Errors
    /// The socket's error. After `WouldBlock` the rest stays queued.
    pub fn send(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.has_unsent() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(why) if why.kind() != io::ErrorKind::Interrupted => return Err(why),
                _ => {}
            }
        }
        Ok(())
    }

    fn explain(&self, why: rustls::Error) -> Error {
        self.verifier.rejection().unwrap_or_else(|| match why {
            rustls::Error::NoCertificatesPresented => Error::NoPeerCertificate,
            rustls::Error::AlertReceived(rustls::AlertDescription::UnexpectedMessage)
                if self.connection.protocol_version().is_none() =>
            {
                Error::PeerInClear
            }
            rustls::Error::AlertReceived(alert) => self.context.explain(alert),
            why => Error::Protocol(why),
        })
    }
}
