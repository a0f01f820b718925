//! Asks a server's systemd whether it is shutting down.
//!
//! `reboot` returns as soon as the shutdown is queued, and until the first unit stops only process 1 knows of
//! it. This module speaks just enough D-Bus (D-Bus specification, "Message Protocol") on systemd's private
//! socket: the authentication handshake and one method call.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use crate::incarnation::Incarnation;

/// The path of systemd's private D-Bus socket inside a container of the test lab.
const SOCKET: &str = "/run/systemd/private";

/// How long to wait for systemd's reply over D-Bus. systemd does not answer while it reloads its units.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The size limit for the header fields and for the body of a received message.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The D-Bus message type of a method call.
const METHOD_CALL: u8 = 1;
const METHOD_RETURN: u8 = 2;
const ERROR: u8 = 3;

/// The code of the D-Bus header field that holds the object path.
const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const SIGNATURE: u8 = 8;

/// Whether a shutdown or reboot is queued or in progress. The caller must be in the server's PID namespace,
/// because systemd ignores other peers.
///
/// # Errors
/// systemd does not answer: it is still starting, has almost stopped, or is frozen.
pub fn is_stopping(incarnation: &Incarnation) -> io::Result<bool> {
    let mut stream = UnixStream::connect(incarnation.host_path(SOCKET))?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    // `30` is uid 0 as hex-encoded ASCII. systemd checks it against the socket's peer credentials.
    stream.write_all(b"\0AUTH EXTERNAL 30\r\nBEGIN\r\n")?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut line = String::new();
    reader.by_ref().take(256).read_line(&mut line)?;
    if !line.starts_with("OK ") {
        return Err(io::Error::other(format!("systemd rejected the authentication: {}", line.trim())));
    }
    // Send the call only now: systemd leaves a message that arrives with the handshake unprocessed until more
    // data follows.
    stream.write_all(&call())?;
    let deadline = Instant::now() + REPLY_TIMEOUT;
    // Skip broadcast signals, which may precede the reply.
    while Instant::now() < deadline {
        let (kind, body) = receive(&mut reader)?;
        match kind {
            METHOD_RETURN => return Ok(text_of(&body).ok_or_else(malformed)? == b"stopping"),
            ERROR => return Err(io::Error::other("systemd returned an error for SystemState")),
            _ => {}
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed reply from systemd")
}

/// Encodes a `Get` call for `SystemState`, the property that `systemctl is-system-running` prints.
fn call() -> Vec<u8> {
    let mut body = Vec::new();
    put_text(&mut body, "org.freedesktop.systemd1.Manager");
    put_text(&mut body, "SystemState");
    let mut fields = Vec::new();
    for (code, kind, text) in [
        (PATH, b'o', "/org/freedesktop/systemd1"),
        (INTERFACE, b's', "org.freedesktop.DBus.Properties"),
        (MEMBER, b's', "Get"),
    ] {
        align(&mut fields, 8);
        fields.extend([code, 1, kind, 0]);
        put_text(&mut fields, text);
    }
    align(&mut fields, 8);
    // The signature `ss`, whose length prefix is a single byte.
    fields.extend([SIGNATURE, 1, b'g', 0, 2, b's', b's', 0]);
    let order = if cfg!(target_endian = "little") { b'l' } else { b'B' };
    let mut message = vec![order, METHOD_CALL, 0, 1];
    for number in [body.len() as u32, 1, fields.len() as u32] {
        message.extend(number.to_ne_bytes());
    }
    message.extend(fields);
    align(&mut message, 8);
    message.extend(body);
    message
}

fn align(bytes: &mut Vec<u8>, to: usize) {
    bytes.resize(bytes.len().next_multiple_of(to), 0);
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    align(bytes, 4);
    bytes.extend((text.len() as u32).to_ne_bytes());
    bytes.extend(text.as_bytes());
    bytes.push(0);
}

/// Reads a message and returns its type and body. The peer is local, so it uses native byte order.
fn receive(reader: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 16];
    reader.read_exact(&mut head)?;
    let number =
        |at: usize| u32::from_ne_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize;
    let body_bytes = number(4);
    let field_bytes = number(12);
    if body_bytes > MESSAGE_BYTES_MAX || field_bytes > MESSAGE_BYTES_MAX {
        return Err(malformed());
    }
    let mut fields = vec![0; field_bytes.next_multiple_of(8)];
    reader.read_exact(&mut fields)?;
    let mut body = vec![0; body_bytes];
    reader.read_exact(&mut body)?;
    Ok((head[1], body))
}

/// Extracts the string from a body that is a single variant of type `s`.
fn text_of(body: &[u8]) -> Option<&[u8]> {
    let rest = body.strip_prefix(&[1, b's', 0, 0])?;
    let (length, text) = rest.split_first_chunk()?;
    text.get(..u32::from_ne_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::{call, receive, text_of};

    #[test]
    fn the_call_has_consistent_lengths() {
        let message = call();
        let (kind, body) = receive(&mut message.as_slice()).expect("a whole message");
        assert_eq!((kind, body.len()), (super::METHOD_CALL, 4 + 33 + 3 + 4 + 12));
    }

    #[test]
    fn hostile_answers_are_refused() {
        let text = |length: u32| [&[1, b's', 0, 0][..], &length.to_ne_bytes(), b"stopping\0"].concat();
        assert_eq!(text_of(&text(8)), Some(&b"stopping"[..]));
        assert_eq!(text_of(&text(u32::MAX)), None);
        assert_eq!(text_of(&[1, b'u', 0, 0, 1, 0, 0, 0]), None);
        assert!(receive(&mut [0xff; 64].as_slice()).is_err());
        assert!(receive(&mut [0; 3].as_slice()).is_err());
    }
}
