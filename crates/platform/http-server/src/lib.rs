//! An HTTP/1.1 server on hyper, for the web console, the metrics exporter and the lab's cloud API.
//!
//! [`serve`] runs all connections on the calling thread and passes each complete request to a handler. It
//! never blocks on a client, and [`Config`] bounds the memory and the time that a client can use. A handler
//! whose work may block returns [`Reply::Deferred`]. A connection ends after one request, unless the handler
//! asks for [`Response::keep_alive`].

#![forbid(unsafe_code)]

mod activity;
mod connection;
mod listener;
mod message;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpListener;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

pub use hyper::body::Bytes;
pub use message::{Request, Response, Status};

/// The limits and settings of an HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The size limit of the request line and headers together. A longer head gets status 431.
    pub head_bytes_max: usize,
    /// The maximum number of request headers. A request with more gets status 431.
    pub headers_max: usize,
    /// How much of a request's body is read. The rest is ignored.
    pub body_bytes_max: usize,
    /// The maximum number of connections, and of deferred replies in progress. A further connection displaces the
    /// oldest, so that idle clients cannot lock others out.
    pub connections_max: usize,
    pub timeout: Timeout,
    /// The headers to add to every response.
    pub response_headers: &'static [(&'static str, &'static str)],
}

/// The timeout after which the HTTP server closes a connection. Time that a handler spends on a deferred
/// reply does not count, and a response with [`Response::keep_alive`] starts the timeout again.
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
    /// Work that may block. It runs on a new thread.
    Deferred(Box<dyn FnOnce() -> Response + Send>),
}

/// Supplies the configuration for each TLS handshake, so that certificates can change while the server runs.
/// `None` closes the connection.
pub type TlsSource = Arc<dyn Fn() -> Option<Arc<rustls::ServerConfig>> + Send + Sync>;

/// Serves requests until `stop` becomes readable. Deferred replies continue afterwards.
pub fn serve(
    listener: &TcpListener,
    config: &Config,
    stop: Option<BorrowedFd<'_>>,
    handle: impl FnMut(Request) -> Reply,
) -> io::Result<()> {
    listener::run(listener, config, None, stop, handle)
}

/// Like [`serve`], over TLS. The handshake counts towards the timeout.
pub fn serve_tls(
    listener: &TcpListener,
    config: &Config,
    tls: TlsSource,
    stop: Option<BorrowedFd<'_>>,
    handle: impl FnMut(Request) -> Reply,
) -> io::Result<()> {
    listener::run(listener, config, Some(tls), stop, handle)
}
