//! A small HTTP/1.1 server (RFC 9112) with one request per connection, for the metrics exporter and the
//! lab's cloud API.
//!
//! [`serve`] polls all connections on the calling thread and passes each complete request to a handler. It
//! never blocks on a client, and [`Config`] bounds the memory and the time that a client can use. A handler
//! whose work may block returns [`Reply::Deferred`], which moves the connection to its own thread.

#![forbid(unsafe_code)]

mod message;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

pub use message::{Request, Response, Status};

/// The pause before accept(2) is retried when the process is out of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

const READ_BYTES: usize = 8192;

/// The limits and settings of an HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The size limit of the request line and headers together. A longer head gets status 431.
    pub head_bytes_max: usize,
    /// The maximum number of request headers. A request with more gets status 400.
    pub headers_max: usize,
    /// How much of a request's body is read. The rest is ignored.
    pub body_bytes_max: usize,
    /// The maximum number of connections that the HTTP server's poll loop holds. A further one displaces the
    /// oldest, so that idle clients cannot lock others out.
    pub connections_max: usize,
    pub timeout: Timeout,
    /// The headers to add to every response.
    pub response_headers: &'static [(&'static str, &'static str)],
}

/// The timeout after which the HTTP server closes a connection. Time that a handler spends on a deferred
/// reply does not count.
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// An HTTP connection is closed this long after it was accepted, so that a client cannot keep it open by
    /// trickling bytes.
    Total(Duration),
    /// An HTTP connection is closed this long after the client last sent data.
    Idle(Duration),
}

/// A handler's answer to a request.
pub enum Reply {
    Immediate(Response),
    /// Work that may block. It runs on a new thread, which also sends the response.
    Deferred(Box<dyn FnOnce() -> Response + Send>),
}

struct Connection {
    stream: TcpStream,
    deadline: Instant,
    received: Vec<u8>,
    /// The response bytes that remain to be sent; empty until the request is complete.
    unsent: Vec<u8>,
}

/// Serves requests until `stop` becomes readable or poll(2) fails. Deferred replies continue afterwards.
pub fn serve(
    listener: &TcpListener,
    config: &Config,
    stop: Option<BorrowedFd<'_>>,
    mut handle: impl FnMut(Request) -> Reply,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let (Timeout::Total(timeout) | Timeout::Idle(timeout)) = config.timeout;
    let mut connections: VecDeque<Connection> = VecDeque::new();
    while wait(listener, &connections, stop)? {
        connections.retain_mut(|connection| {
            let would_block: bool = connection
                .advance(config, &mut handle)
                .is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            would_block && Instant::now() < connection.deadline
        });
        match listener.accept().and_then(|(stream, _)| stream.set_nonblocking(true).map(|()| stream)) {
            Ok(stream) => {
                if connections.len() == config.connections_max {
                    connections.pop_front();
                }
                let deadline: Instant = Instant::now() + timeout;
                connections.push_back(Connection {
                    stream,
                    deadline,
                    received: Vec::new(),
                    unsent: Vec::new(),
                });
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {}
            Err(_) => std::thread::sleep(ACCEPT_RETRY),
        }
    }
    Ok(())
}

/// Waits until a socket is ready or a deadline has passed. Returns false if `stop` is readable.
fn wait(
    listener: &TcpListener,
    connections: &VecDeque<Connection>,
    stop: Option<BorrowedFd<'_>>,
) -> io::Result<bool> {
    let mut fds: Vec<PollFd<'_>> =
        stop.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).into_iter().collect();
    fds.push(PollFd::new(listener, PollFlags::IN));
    for Connection { stream, unsent, .. } in connections {
        fds.push(PollFd::new(stream, if unsent.is_empty() { PollFlags::IN } else { PollFlags::OUT }));
    }
    let deadline: Option<Instant> = connections.iter().map(|connection| connection.deadline).min();
    let timeout: Option<Timespec> = deadline.and_then(|at| Timespec::try_from(at - Instant::now()).ok());
    rustix::io::retry_on_intr(|| poll(&mut fds, timeout.as_ref()))?;
    Ok(stop.is_none() || fds[0].revents().is_empty())
}

impl Connection {
    /// Reads the request and writes the response, until that is done or the socket would block.
    fn advance(&mut self, config: &Config, handle: &mut impl FnMut(Request) -> Reply) -> io::Result<()> {
        let mut buffer: [u8; READ_BYTES] = [0; READ_BYTES];
        while self.unsent.is_empty() {
            let room: usize = config.head_bytes_max + config.body_bytes_max - self.received.len();
            match self.stream.read(&mut buffer[..room.min(READ_BYTES)])? {
                0 => return Ok(()),
                count => self.received.extend(&buffer[..count]),
            }
            if let Timeout::Idle(timeout) = config.timeout {
                self.deadline = Instant::now() + timeout;
            }
            let reply: Reply = match Request::parse(&self.received, config) {
                Ok(None) => continue,
                Ok(Some(request)) => handle(request),
                Err(response) => Reply::Immediate(response),
            };
            let is_head: bool = self.received.starts_with(b"HEAD ");
            match reply {
                Reply::Immediate(response) => self.unsent = response.encode(config, is_head),
                Reply::Deferred(work) => {
                    let (mut stream, config): (TcpStream, Config) = (self.stream.try_clone()?, *config);
                    stream.set_nonblocking(false)?;
                    // If no thread can be started, the connection closes without a response.
                    let _ = std::thread::Builder::new()
                        .spawn(move || stream.write_all(&work().encode(&config, is_head)));
                    return Ok(());
                }
            }
        }
        while !self.unsent.is_empty() {
            let count: usize = self.stream.write(&self.unsent)?;
            self.unsent.drain(..count);
        }
        Ok(())
    }
}
