//! A GET-only HTTP server: one thread, one request per connection, and no client is ever waited for.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The time limit for a whole request and response, so that a client cannot extend it by trickling bytes.
pub const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// The connection limit. A further connection displaces the oldest, so that idle clients cannot lock out a
/// scraper.
const CONNECTIONS_MAX: usize = 64;

const REQUEST_BYTES_MAX: usize = 8192;
const HEADERS_MAX: usize = 64;

/// The pause before accept(2) is retried when the process is out of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

pub struct Response {
    status: &'static str,
    content_type: &'static str,
    body: String,
}

impl Response {
    pub fn ok(content_type: &'static str, body: String) -> Self {
        Self { status: "200 OK", content_type, body }
    }

    pub fn error(status: &'static str, message: &str) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: format!("{message}\n") }
    }
}

struct Connection {
    stream: TcpStream,
    deadline: Instant,
    request: Vec<u8>,
    /// The response bytes that remain to be sent; empty until the request is complete.
    unsent: Vec<u8>,
}

/// Serves until poll(2) fails. `handle` gets the decoded path and the `Accept` header.
pub fn serve(
    listener: &TcpListener,
    timeout: Duration,
    mut handle: impl FnMut(&str, &str) -> Response,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let mut connections = VecDeque::new();
    loop {
        wait(listener, &connections)?;
        connections.retain_mut(|connection| {
            let would_block =
                connection.advance(&mut handle).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            would_block && Instant::now() < connection.deadline
        });
        match listener.accept().and_then(|(stream, _)| stream.set_nonblocking(true).map(|()| stream)) {
            Ok(stream) => {
                if connections.len() == CONNECTIONS_MAX {
                    connections.pop_front();
                }
                let deadline = Instant::now() + timeout;
                connections.push_back(Connection {
                    stream,
                    deadline,
                    request: Vec::new(),
                    unsent: Vec::new(),
                });
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {}
            Err(_) => std::thread::sleep(ACCEPT_RETRY),
        }
    }
}

fn wait(listener: &TcpListener, connections: &VecDeque<Connection>) -> io::Result<()> {
    let mut fds = vec![PollFd::new(listener, PollFlags::IN)];
    for Connection { stream, unsent, .. } in connections {
        fds.push(PollFd::new(stream, if unsent.is_empty() { PollFlags::IN } else { PollFlags::OUT }));
    }
    let timeout =
        connections.front().and_then(|oldest| Timespec::try_from(oldest.deadline - Instant::now()).ok());
    rustix::io::retry_on_intr(|| poll(&mut fds, timeout.as_ref()))?;
    Ok(())
}

impl Connection {
    /// Reads the request and writes the response, until that is done or the socket would block.
    fn advance(&mut self, handle: &mut impl FnMut(&str, &str) -> Response) -> io::Result<()> {
        let mut buffer = [0; REQUEST_BYTES_MAX];
        while self.unsent.is_empty() {
            match self.stream.read(&mut buffer[self.request.len()..])? {
                0 => return Ok(()),
                count => self.request.extend(&buffer[self.request.len()..][..count]),
            }
            self.unsent = respond(&self.request, handle).unwrap_or_default().into();
        }
        while !self.unsent.is_empty() {
            let count = self.stream.write(&self.unsent)?;
            self.unsent.drain(..count);
        }
        Ok(())
    }
}

/// Builds the HTTP response to the request in `bytes`, or returns `None` while the request is incomplete.
fn respond(bytes: &[u8], handle: &mut impl FnMut(&str, &str) -> Response) -> Option<String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let Response { status, content_type, body } = match request.parse(bytes) {
        Ok(httparse::Status::Partial) if bytes.len() < REQUEST_BYTES_MAX => return None,
        Ok(httparse::Status::Partial) => {
            Response::error("431 Request Header Fields Too Large", "request too long")
        }
        Err(error) => Response::error("400 Bad Request", &error.to_string()),
        Ok(_) if !matches!(request.method, Some("GET" | "HEAD")) => {
            Response::error("405 Method Not Allowed", "use GET")
        }
        Ok(_) => {
            let path = request.path.and_then(|target| target.split('?').next()).unwrap_or_default();
            let accept = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case("accept"));
            let accept = accept.map(|header| String::from_utf8_lossy(header.value)).unwrap_or_default();
            handle(&percent_encoding::percent_decode_str(path).decode_utf8_lossy(), &accept)
        }
    };
    Some(format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nAllow: GET, HEAD\r\n\
         Connection: close\r\n\r\n{}",
        body.len(),
        if request.method == Some("HEAD") { "" } else { &body }
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a server, and returns a function that connects and sends.
    fn server(timeout: Duration) -> impl Fn(&str) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let echo = |path: &str, accept: &str| {
            Response::ok(
                "text/plain",
                format!("{path}|{accept}").repeat(if path == "/big" { 4 << 20 } else { 1 }),
            )
        };
        std::thread::spawn(move || serve(&listener, timeout, echo));
        move |request| {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            stream
        }
    }

    #[test]
    fn requests_are_answered_among_idle_and_stalled_clients() {
        let send = server(Duration::from_secs(3600));
        let idle: Vec<_> = (0..=CONNECTIONS_MAX).map(|_| send("")).collect();
        let (not_reading, mut halfway) = (send("GET /big HTTP/1.1\r\n\r\n"), send("GET /ha"));
        for (request, status, end) in [
            ("GET /a%20b?x HTTP/1.1\r\nACCEPT: y\r\n\r\n", "200", "\r\n\r\n/a b|y"),
            ("HEAD / HTTP/1.0\r\n\r\n", "200", "\r\n\r\n"),
            ("POST / HTTP/1.1\r\n\r\n", "405", "use GET\n"),
            ("\x16\x03\x01", "400", "\n"),
            (&"A".repeat(REQUEST_BYTES_MAX), "431", "too long\n"),
        ] {
            let response = io::read_to_string(send(request)).unwrap();
            assert!(response[9..].starts_with(status) && response.ends_with(end), "{response}");
        }
        assert_eq!(io::read_to_string(&idle[0]).unwrap(), "");
        halfway.write_all(b"lf HTTP/1.1\r\n\r\n").unwrap();
        assert!(io::read_to_string(halfway).unwrap().ends_with("/half|"));
        assert!(io::read_to_string(not_reading).unwrap().len() > 20 << 20);
    }

    #[test]
    fn an_idle_connection_is_closed() {
        assert_eq!(io::read_to_string(server(Duration::from_millis(50))("")).unwrap(), "");
    }
}
