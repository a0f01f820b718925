//! The two directions of a channel. Each frame is a big-endian `u32` length and JSON, in the codec's envelope.
//!
//! Both greetings, the direction and a message counter are the codec's associated data, so with a key no message can
//! be replayed on this or another connection.

use std::io::{self, Read, Write};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tls::Encryptor;

use crate::admission::Ticket;
use crate::host::{Socket, SocketIo};
use crate::peer_tls::{Connection, Side};
use crate::wire::Codec;

/// The largest message: enough for a CIB with several thousand resources.
const MESSAGE_BYTES_MAX: u32 = 16 << 20;

/// The largest message from a caller that is not authenticated yet. No CIB comes first.
const FIRST_MESSAGE_BYTES_MAX: u32 = 1 << 20;

struct Direction {
    codec: Arc<Codec>,
    associated_data: Vec<u8>,
    count: u64,
}

pub struct ChannelSender {
    socket: SocketIo,
    encryptor: Encryptor,
    direction: Direction,
}

pub struct ChannelReceiver {
    socket: Arc<dyn Socket>,
    reader: Box<dyn Read + Send>,
    direction: Direction,
    /// Held until the caller's first valid message.
    ticket: Option<Ticket>,
}

/// `greetings` are the client's and then the server's.
pub(super) fn split(
    Connection { socket, encryptor, reader }: Connection,
    codec: &Arc<Codec>,
    greetings: &[u8],
    side: Side,
    ticket: Option<Ticket>,
) -> (ChannelSender, ChannelReceiver) {
    let direction = |from_client: bool| Direction {
        codec: Arc::clone(codec),
        associated_data: [greetings, &[u8::from(from_client)]].concat(),
        count: 0,
    };
    (
        ChannelSender {
            socket: SocketIo(Arc::clone(&socket)),
            encryptor,
            direction: direction(side == Side::Client),
        },
        ChannelReceiver { socket, reader, direction: direction(side == Side::Server), ticket },
    )
}

impl Direction {
    fn next_associated_data(&mut self) -> Vec<u8> {
        self.count += 1;
        [&self.associated_data[..], &self.count.to_be_bytes()].concat()
    }
}

impl ChannelSender {
    /// Serializes, protects and writes one message.
    ///
    /// # Errors
    /// If the connection is closed or the write times out.
    pub fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let associated_data = self.direction.next_associated_data();
        let sealed = self.direction.codec.seal(&associated_data, &serde_json::to_vec(message)?);
        let frame = [&(sealed.len() as u32).to_be_bytes()[..], &sealed].concat();
        self.socket.write_all(&self.encryptor.encrypt(&frame)?)
    }

    pub fn uses_tls(&self) -> bool {
        self.encryptor.is_encrypting()
    }

    /// Shuts down both directions, which wakes any thread blocked on either.
    pub fn shutdown(&self) {
        self.socket.0.shutdown();
    }

    pub fn socket(&self) -> &Arc<dyn Socket> {
        &self.socket.0
    }
}

impl ChannelReceiver {
    /// Blocks until the next message arrives, then verifies and decodes it.
    ///
    /// # Errors
    /// If the connection closes, or the message is oversized, malformed or fails authentication.
    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let ticket = self.ticket.take();
        let mut length: [u8; 4] = [0; 4];
        self.reader.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length > ticket.as_ref().map_or(MESSAGE_BYTES_MAX, |_| FIRST_MESSAGE_BYTES_MAX) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a message of {length} bytes exceeds the limit"),
            ));
        }
        let mut sealed: Vec<u8> = Vec::new();
        // Grow the buffer as data arrives, instead of trusting the announced length.
        (&mut self.reader).take(length.into()).read_to_end(&mut sealed)?;
        let associated_data = self.direction.next_associated_data();
        let plain = self.direction.codec.unseal(&associated_data, &sealed);
        Ok(serde_json::from_slice(&plain.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?)?)
    }

    /// Removes the handshake's read timeout, so that the channel may stay idle.
    ///
    /// # Errors
    /// If the socket option cannot be set.
    pub fn clear_read_timeout(&self) -> io::Result<()> {
        self.socket.set_read_timeout(None)
    }
}
