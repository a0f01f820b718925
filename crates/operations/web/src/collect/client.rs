//! A connection to another node's console.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tls::{Context, Stream};

use super::share::{ANY_TAG, PATH};
use super::snapshot::Snapshot;
use crate::gzip;

/// With the interval between requests, this decides how soon a power cut shows.
pub const SILENCE_MAX: Duration = Duration::from_millis(800);

const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const SNAPSHOT_BYTES_MAX: usize = 16 << 20;

/// After a snapshot, only heartbeats are requested for this many times as long as it took to decode. A console that is
/// short of processor time thus updates less often, and still notices a lost node.
const REST_FACTOR: u32 = 64;
const REST_MAX: Duration = Duration::from_secs(5);

pub struct Client {
    rests_until: Instant,
    stream: Stream,
    context: Arc<Context>,
}

impl Client {
    pub fn connect(addresses: &[SocketAddr], context: Arc<Context>) -> io::Result<Self> {
        let mut socket = Err(io::Error::other("the name has no address"));
        for address in addresses {
            socket = socket.or_else(|_| TcpStream::connect_timeout(address, SILENCE_MAX));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        // The first answer may take longer, or an overloaded node would never be seen at all.
        socket.set_read_timeout(Some(TRANSFER_TIME_MAX))?;
        socket.set_write_timeout(Some(SILENCE_MAX))?;
        Ok(Self { stream: Stream::new(socket, Some(&context))?, context, rests_until: Instant::now() })
    }

    /// Whether the connection was authenticated with these certificates.
    pub fn uses(&self, context: &Arc<Context>) -> bool {
        Arc::ptr_eq(&self.context, context)
    }

    /// Returns `None` if the node's snapshot still has `tag`, or none is due.
    pub fn fetch(&mut self, tag: &str, is_watched: bool) -> io::Result<Option<Snapshot>> {
        let tag = if Instant::now() < self.rests_until { ANY_TAG } else { tag };
        let request =
            format!("GET {PATH}?have={tag}&watched={is_watched} HTTP/1.1\r\nHost: lockstep\r\n\r\n");
        self.stream.write_all(request.as_bytes())?;
        let body = read_body(&mut self.stream)?;
        self.stream.socket().set_read_timeout(Some(SILENCE_MAX))?;
        if body.is_empty() && !tag.is_empty() {
            return Ok(None);
        }
        let begun = Instant::now();
        let snapshot: Snapshot = serde_json::from_slice(&gzip::expand(&body, SNAPSHOT_BYTES_MAX)?)
            .map_err(|why| io::Error::other(format!("its report is not understood: {why}")))?;
        self.rests_until = begun + (begun.elapsed() * REST_FACTOR).min(REST_MAX);
        Ok(Some(snapshot))
    }
}

fn read_body(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut received, begun) = (Vec::new(), Instant::now());
    let mut buffer: [u8; 16 << 10] = [0; 16 << 10];
    while received.len() < RESPONSE_BYTES_MAX && begun.elapsed() < TRANSFER_TIME_MAX {
        match stream.read(&mut buffer)? {
            0 => return Err(io::Error::new(ErrorKind::UnexpectedEof, "it closed the connection")),
            count => received.extend(&buffer[..count]),
        }
        let mut headers = [httparse::EMPTY_HEADER; 16];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(start) = head.parse(&received).map_err(io::Error::other)? else {
            continue;
        };
        let length: usize =
            (head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("Content-Length")))
                .and_then(|header| str::from_utf8(header.value).ok()?.parse().ok())
                .filter(|_| head.code == Some(200))
                .ok_or_else(|| io::Error::other("this is not the port of `lockstep web --share`"))?;
        if let Some(body) = received[start..].get(..length) {
            return Ok(body.to_vec());
        }
    }
    Err(io::Error::other("its report is too large or arrives too slowly"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_response_of_limited_size_is_taken() {
        let read = |text: &str| read_body(&mut text.as_bytes()).ok();
        assert_eq!(read("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab").unwrap(), b"ab");
        assert_eq!(read("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nab"), None);
        assert_eq!(read("HTTP/1.1 404 No\r\ncontent-length: 0\r\n\r\n"), None);
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", usize::MAX);
        assert!(read_body(&mut head.as_bytes().chain(io::repeat(0))).is_err());
    }
}
