//! A connection to another node's console.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tls::{Context, Stream};
use ureq_proto::BodyMode;
use ureq_proto::client::state::RecvResponse;
use ureq_proto::client::{Call, RecvResponseResult, SendRequestResult};
use ureq_proto::http::{Request, StatusCode};

use super::share::{ANY_TAG, PATH};
use super::snapshot::Snapshot;
use crate::gzip;

/// With the interval between requests, this decides how soon a power cut shows.
pub const SILENCE_MAX: Duration = Duration::from_millis(800);

const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const SNAPSHOT_BYTES_MAX: usize = 16 << 20;
const BUFFER_BYTES: usize = 16 << 10;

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
        let call = send_request(&mut self.stream, &format!("{PATH}?have={tag}&watched={is_watched}"))?;
        let body = read_body(&mut self.stream, call)?;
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

fn send_request(stream: &mut impl Write, target: &str) -> io::Result<Call<RecvResponse>> {
    let request = Request::get(format!("https://lockstep{target}")).body(()).map_err(io::Error::other)?;
    let mut call = Call::new(request).map_err(io::Error::other)?.proceed();
    let mut buffer = [0; BUFFER_BYTES];
    while !call.can_proceed() {
        let length = call.write(&mut buffer).map_err(io::Error::other)?;
        stream.write_all(&buffer[..length])?;
    }
    match call.proceed().map_err(io::Error::other)? {
        Some(SendRequestResult::RecvResponse(call)) => Ok(call),
        _ => unreachable!("a GET request has no body"),
    }
}

fn read_body(stream: &mut impl Read, mut call: Call<RecvResponse>) -> io::Result<Vec<u8>> {
    let not_a_console = || io::Error::other("this is not the port of `lockstep web --share`");
    let mut input = Input { stream, unparsed: Vec::new(), received_bytes: 0, begun: Instant::now() };
    let head = loop {
        input.receive()?;
        match call.try_response(&input.unparsed, false).map_err(io::Error::other)? {
            (0, None) => {}
            (used, head) => {
                input.unparsed.drain(..used);
                break head;
            }
        }
    };
    head.filter(|head| head.status() == StatusCode::OK).ok_or_else(not_a_console)?;
    let Some(RecvResponseResult::RecvBody(mut call)) = call.proceed() else { return Ok(Vec::new()) };
    if call.body_mode() == BodyMode::CloseDelimited {
        return Err(not_a_console());
    }
    let mut body = Vec::new();
    let mut buffer = [0; BUFFER_BYTES];
    while !call.can_proceed() {
        let (used, decoded) = call.read(&input.unparsed, &mut buffer).map_err(io::Error::other)?;
        input.unparsed.drain(..used);
        body.extend(&buffer[..decoded]);
        if used == 0 {
            input.receive()?;
        }
    }
    Ok(body)
}

/// Reads the bytes of one response, within the limits on its size and duration.
struct Input<'a, R> {
    stream: &'a mut R,
    unparsed: Vec<u8>,
    received_bytes: usize,
    begun: Instant,
}

impl<R: Read> Input<'_, R> {
    fn receive(&mut self) -> io::Result<()> {
        if self.received_bytes >= RESPONSE_BYTES_MAX || self.begun.elapsed() >= TRANSFER_TIME_MAX {
            return Err(io::Error::other("its report is too large or arrives too slowly"));
        }
        let mut buffer = [0; BUFFER_BYTES];
        let count = self.stream.read(&mut buffer)?;
        if count == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "it closed the connection"));
        }
        self.unparsed.extend(&buffer[..count]);
        self.received_bytes += count;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut response: impl Read) -> Result<Vec<u8>, String> {
        let call = send_request(&mut io::sink(), PATH).unwrap();
        read_body(&mut response, call).map_err(|why| why.to_string())
    }

    #[test]
    fn the_request_has_only_a_host_header() {
        let mut sent = Vec::new();
        send_request(&mut sent, "/v1/snapshot?have=&watched=true").unwrap();
        assert_eq!(sent, b"GET /v1/snapshot?have=&watched=true HTTP/1.1\r\nhost: lockstep\r\n\r\n");
    }

    #[test]
    fn a_response_ends_with_its_body_however_it_is_split() {
        for body in ["", "ab"] {
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            for at in 0..response.len() {
                let (first, second) = response.as_bytes().split_at(at);
                assert_eq!(read(first.chain(second)).unwrap(), body.as_bytes());
                assert_eq!(read(first).unwrap_err(), "it closed the connection");
            }
        }
    }

    #[test]
    fn another_server_is_recognised() {
        for head in ["404 No\r\ncontent-length: 0", "200 OK", "100 Continue"] {
            let why = read(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).unwrap_err();
            assert!(why.contains("not the port"), "{head}: {why}");
        }
    }

    #[test]
    fn size_and_duration_are_limited() {
        for framing in
            [format!("content-length: {}\r\n", u64::MAX), "transfer-encoding: chunked\r\n\r\nfffffff".into()]
        {
            let head = format!("HTTP/1.1 200 OK\r\n{framing}\r\n");
            assert!(
                read(head.as_bytes().chain(io::repeat(0))).unwrap_err().contains("too large"),
                "{framing}"
            );
        }
        let begun = Instant::now() - TRANSFER_TIME_MAX;
        let mut input = Input { stream: &mut io::repeat(0), unparsed: Vec::new(), received_bytes: 0, begun };
        assert!(input.receive().unwrap_err().to_string().contains("too slowly"));
    }
}
