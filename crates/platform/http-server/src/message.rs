//! Requests and responses as handlers see them.

use std::net::SocketAddr;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::request::Parts;
use hyper::http::response::Builder;

use crate::Config;

/// The status codes that Lockstep's servers send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Status {
    Ok = 200,
    Created = 201,
    Accepted = 202,
    BadRequest = 400,
    Unauthorized = 401,
    Forbidden = 403,
    NotFound = 404,
    MethodNotAllowed = 405,
    Conflict = 409,
    TooManyRequests = 429,
    InternalServerError = 500,
    ServiceUnavailable = 503,
}

impl Status {
    pub fn code(self) -> u16 {
        self as u16
    }
}

/// A completely received request.
#[derive(Debug)]
pub struct Request {
    head: Parts,
    path: String,
    body: Vec<u8>,
    client: SocketAddr,
}

fn decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl Request {
    pub(crate) fn new(head: Parts, body: Vec<u8>, client: SocketAddr) -> Self {
        Self { path: decode(head.uri.path()), head, body, client }
    }

    pub fn method(&self) -> &str {
        self.head.method.as_str()
    }

    /// Returns the percent-decoded path, without the query string.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the decoded value of the first query parameter with this name.
    pub fn query(&self, name: &str) -> Option<String> {
        let query = self.head.uri.query()?;
        let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
        Some(decode(&value.replace('+', " ")))
    }

    /// Returns the value of the first header with this name, which is compared case-insensitively.
    pub fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.head.headers.get(name)?.as_bytes()).ok()
    }

    /// Returns the body, truncated to [`Config::body_bytes_max`].
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    pub fn client(&self) -> SocketAddr {
        self.client
    }
}

/// A response whose body is in memory.
#[derive(Debug)]
pub struct Response {
    status: Status,
    content_type: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Bytes,
    is_kept_alive: bool,
}

impl Response {
    pub fn new(status: Status, content_type: &'static str, body: String) -> Self {
        Self::from_bytes(status, content_type, body.into())
    }

    /// Creates a response that shares its body, so that slow clients do not each hold a copy.
    pub fn from_bytes(status: Status, content_type: &'static str, body: Bytes) -> Self {
        Self { status, content_type, headers: Vec::new(), body, is_kept_alive: false }
    }

    /// Creates a response whose body is `message` as one line of plain text.
    pub fn error(status: Status, message: &str) -> Self {
        Self::new(status, "text/plain; charset=utf-8", format!("{message}\n"))
    }

    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Leaves the connection open, and protects it from displacement. Only for authenticated clients.
    #[must_use]
    pub fn keep_alive(self) -> Self {
        Self { is_kept_alive: true, ..self }
    }

    pub(crate) fn is_kept_alive(&self) -> bool {
        self.is_kept_alive
    }

    pub(crate) fn encode(self, config: &Config) -> hyper::http::Result<hyper::Response<Full<Bytes>>> {
        let mut builder = Builder::new()
            .status(self.status.code())
            .header(CONTENT_TYPE, self.content_type)
            .header(CONTENT_LENGTH, self.body.len());
        for (name, value) in config.response_headers.iter().chain(&self.headers) {
            builder = builder.header(*name, *value);
        }
        if !self.is_kept_alive {
            builder = builder.header(CONNECTION, "close");
        }
        builder.body(Full::new(self.body))
    }
}
