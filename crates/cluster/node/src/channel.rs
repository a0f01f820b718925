//! Message channels over TCP. Each frame is a big-endian `u32` length and JSON, protected with the same codec
//! as heartbeats.
//!
//! Both ends first send 16 random bytes. These, the direction and a message counter are the associated data,
//! so with a key no message can be replayed on this or another connection.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::Codec;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for the handshake and the first message, so that an idle caller cannot hold a thread.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
const GREETING_BYTES: usize = 16;

/// The TCP keepalive interval, and the time without a response after which the connection is closed.
const KEEPALIVE: Duration = Duration::from_secs(1);
const SILENCE_MS_MAX: u32 = 3000;

/// The largest message: enough for a CIB with several thousand resources.
const MESSAGE_BYTES_MAX: u32 = 16 << 20;

/// The sending or the receiving half of a TCP connection that carries JSON messages between two cluster
/// nodes.
pub struct ChannelHalf {
    clone_stream: TcpStream,
    codec: Arc<Codec>,
    /// The fixed part of the data that is authenticated with each message: both handshake greetings and the
    /// direction of travel.
    associated_data: Vec<u8>,
    count: u64,
}

/// The sending half and the receiving half of a connection, in that order.
pub type Channel = (ChannelHalf, ChannelHalf);

/// Opens a channel to another node. Without a key, it connects from a privileged port.
///
/// # Errors
/// If the connection or the handshake fails or times out.
pub fn connect(address: SocketAddr, codec: &Arc<Codec>) -> io::Result<Channel> {
    let stream = if codec.has_key() {
        TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)
    } else {
        capabilities::connect_from_privileged_port(address, CONNECT_TIMEOUT)
    };
    handshake(stream?, codec, true)
}

/// Performs the handshake on an accepted connection.
///
/// # Errors
/// If the handshake times out, or if there is no key and the caller may be an unprivileged user.
pub fn accept(stream: TcpStream, codec: &Arc<Codec>) -> io::Result<Channel> {
    // The caller can make this node run any program as root.
    if !codec.has_key() && !capabilities::is_privileged_port(stream.peer_addr()?.port()) {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "without a key, connections must come from a port below 1024",
        ));
    }
    handshake(stream, codec, false)
}

fn handshake(mut stream: TcpStream, codec: &Arc<Codec>, is_initiator: bool) -> io::Result<Channel> {
    let (mut own, mut other) = ([0; GREETING_BYTES], [0; GREETING_BYTES]);
    getrandom::fill(&mut own).expect("the kernel has random numbers");
    stream.set_nodelay(true)?;
    enable_keepalive(&stream)?;
    stream.set_write_timeout(Some(GREETING_TIMEOUT))?;
    stream.set_read_timeout(Some(GREETING_TIMEOUT))?;
    stream.write_all(&own)?;
    stream.read_exact(&mut other)?;
    let both = if is_initiator { [own, other] } else { [other, own] }.concat();
    let half = |from_caller: bool| -> io::Result<ChannelHalf> {
        let associated_data = [&both[..], &[u8::from(from_caller)]].concat();
        Ok(ChannelHalf {
            clone_stream: stream.try_clone()?,
            codec: Arc::clone(codec),
            associated_data,
            count: 0,
        })
    };
    Ok((half(is_initiator)?, half(!is_initiator)?))
}

/// Enables TCP keepalives, so that the connection closes when the peer is silent. Membership would not notice
/// this if only one of several network links has failed.
pub fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    Ok(sockopt::set_tcp_user_timeout(stream, SILENCE_MS_MAX)?)
}

impl ChannelHalf {
    fn associated_data(&mut self) -> Vec<u8> {
        self.count += 1;
        [&self.associated_data[..], &self.count.to_be_bytes()].concat()
    }

    /// Serializes, protects and writes one message.
    ///
    /// # Errors
    /// If the connection is closed or the write times out.
    pub fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let associated_data = self.associated_data();
        let sealed = self.codec.seal(&associated_data, &serde_json::to_vec(message)?);
        let mut frame = (sealed.len() as u32).to_be_bytes().to_vec();
        frame.extend_from_slice(&sealed);
        self.clone_stream.write_all(&frame)
    }

    /// Blocks until the next message arrives, then verifies and decodes it.
    ///
    /// # Errors
    /// If the connection closes, or the message is oversized, malformed or fails authentication.
    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut len = [0; 4];
        self.clone_stream.read_exact(&mut len)?;
        let len = u32::from_be_bytes(len);
        if len > MESSAGE_BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a message of {len} bytes exceeds the limit"),
            ));
        }
        let mut sealed = Vec::new();
        // Grow the buffer as data arrives, instead of trusting the announced length.
        (&self.clone_stream).take(len.into()).read_to_end(&mut sealed)?;
        let associated_data = self.associated_data();
        let plain = self.codec.unseal(&associated_data, &sealed);
        let plain = plain.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        Ok(serde_json::from_slice(&plain)?)
    }

    /// Removes the handshake's read timeout, so that the channel may stay idle.
    ///
    /// # Errors
    /// If the socket option cannot be set.
    pub fn clear_read_timeout(&self) -> io::Result<()> {
        self.clone_stream.set_read_timeout(None)
    }

    /// Shuts down both directions, which wakes any thread blocked on either half.
    pub fn shutdown(&self) {
        let _ = self.clone_stream.shutdown(Shutdown::Both);
    }

    /// Duplicates the socket, so that another thread can shut the channel down.
    pub fn clone_stream(&self) -> io::Result<TcpStream> {
        self.clone_stream.try_clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn without_a_key_an_unprivileged_caller_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        caller.write_all(&[0; GREETING_BYTES]).unwrap();
        assert!(accept(listener.accept().unwrap().0, &Arc::new(Codec::new([1; 8], None))).is_err());
    }

    #[test]
    fn only_a_peer_with_the_same_key_can_read_messages() {
        let codec = |key| Arc::new(Codec::new([1; 8], Some([key; 32])));
        for key in [1, 2] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let caller = std::thread::spawn(move || {
                let (mut to, mut from) = connect(address, &codec(1)).unwrap();
                to.send(&"first").unwrap();
                to.send(&"second").unwrap();
                from.receive::<String>().ok()
            });
            let (mut to, mut from) = accept(listener.accept().unwrap().0, &codec(key)).unwrap();
            let first = from.receive::<String>();
            if key == 1 {
                assert_eq!(
                    (first.unwrap(), from.receive::<String>().unwrap()),
                    ("first".into(), "second".into())
                );
                to.send(&"answer").unwrap();
                assert_eq!(caller.join().unwrap().as_deref(), Some("answer"));
            } else {
                assert!(first.is_err());
                to.shutdown();
                assert_eq!(caller.join().unwrap(), None);
            }
        }
    }
}
