//! Parsing of requests and encoding of responses. Does no I/O.

use crate::Config;

/// The status codes that Lockstep's servers send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Status {
    Ok = 200,
    Created = 201,
    Accepted = 202,
    BadRequest = 400,
    Unauthorized = 401,
    NotFound = 404,
    MethodNotAllowed = 405,
    Conflict = 409,
    HeaderFieldsTooLarge = 431,
    InternalServerError = 500,
}

impl Status {
    pub fn code(self) -> u16 {
        self as u16
    }

    fn reason(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Created => "Created",
            Self::Accepted => "Accepted",
            Self::BadRequest => "Bad Request",
            Self::Unauthorized => "Unauthorized",
            Self::NotFound => "Not Found",
            Self::MethodNotAllowed => "Method Not Allowed",
            Self::Conflict => "Conflict",
            Self::HeaderFieldsTooLarge => "Request Header Fields Too Large",
            Self::InternalServerError => "Internal Server Error",
        }
    }
}

/// A completely received request.
#[derive(Debug)]
pub struct Request {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// Parses the bytes received so far. Returns `None` while the request is incomplete, and the response to
    /// send if it is invalid.
    pub(crate) fn parse(bytes: &[u8], config: &Config) -> Result<Option<Self>, Response> {
        let mut headers: Vec<httparse::Header<'_>> = vec![httparse::EMPTY_HEADER; config.headers_max];
        let mut head: httparse::Request<'_, '_> = httparse::Request::new(&mut headers);
        let head_bytes: usize = match head.parse(&bytes[..bytes.len().min(config.head_bytes_max)]) {
            Ok(httparse::Status::Complete(count)) => count,
            Ok(httparse::Status::Partial) if bytes.len() < config.head_bytes_max => return Ok(None),
            Ok(httparse::Status::Partial) => {
                return Err(Response::error(Status::HeaderFieldsTooLarge, "request too long"));
            }
            Err(error) => return Err(Response::error(Status::BadRequest, &error.to_string())),
        };
        let path: &str = head.path.and_then(|target| target.split('?').next()).unwrap_or_default();
        let mut request: Self = Self {
            method: head.method.unwrap_or_default().to_owned(),
            path: percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned(),
            headers: (head.headers.iter())
                .map(|header| (header.name.to_owned(), String::from_utf8_lossy(header.value).into_owned()))
                .collect(),
            body: Vec::new(),
        };
        let announced: usize =
            request.header("Content-Length").and_then(|length| length.parse().ok()).unwrap_or_default();
        let Some(body) = bytes[head_bytes..].get(..announced.min(config.body_bytes_max)) else {
            return Ok(None);
        };
        request.body = body.to_vec();
        Ok(Some(request))
    }

    pub fn method(&self) -> &str {
        &self.method
    }

    /// Returns the percent-decoded path, without the query string.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the value of the first header with this name, which is compared case-insensitively.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Returns the body, truncated to [`Config::body_bytes_max`].
    pub fn body(&self) -> &[u8] {
        &self.body
    }
}

/// A response with a text body.
#[derive(Debug)]
pub struct Response {
    status: Status,
    content_type: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: String,
}

impl Response {
    pub fn new(status: Status, content_type: &'static str, body: String) -> Self {
        Self { status, content_type, headers: Vec::new(), body }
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

    /// Encodes the response with `Connection: close`. The response to a HEAD request omits the body.
    pub(crate) fn encode(&self, config: &Config, is_head: bool) -> Vec<u8> {
        let mut text: String = format!(
            "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nContent-Length: {}\r\n",
            self.status.code(),
            self.status.reason(),
            self.content_type,
            self.body.len()
        );
        for (name, value) in config.response_headers.iter().chain(&self.headers) {
            text += &format!("{name}: {value}\r\n");
        }
        text += "Connection: close\r\n\r\n";
        if !is_head {
            text += &self.body;
        }
        text.into_bytes()
    }
}
