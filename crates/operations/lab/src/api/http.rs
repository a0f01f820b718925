//! A minimal HTTP/1.1 server side (RFC 9112) for one request per connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

const HEAD_BYTES_MAX: u64 = 64 << 10;
const BODY_BYTES_MAX: u64 = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A parsed HTTP request.
pub struct Request {
    pub method: String,
    /// The request's path, without the query string.
    pub path: String,
    head: Vec<(String, String)>,
    /// The JSON body, or null if the body is not JSON.
    pub body: Value,
}

/// An HTTP response with a JSON body.
pub struct Response {
    pub status: u16,
    /// The value of the `X-Subject-Token` header, if one is sent.
    pub token: Option<&'static str>,
    /// The body. Null is sent as an empty body.
    pub body: Value,
}

impl Request {
    /// Reads one request, with limits on its size and on the time per read.
    pub fn read(caller: &TcpStream) -> io::Result<Self> {
        caller.set_read_timeout(Some(READ_TIMEOUT))?;
        let mut from = BufReader::new(caller);
        let mut lines = Vec::new();
        let mut head = (&mut from).take(HEAD_BYTES_MAX);
        loop {
            let mut line = String::new();
            head.read_line(&mut line)?;
            match line.trim_end() {
                "" => break,
                line => lines.push(line.to_owned()),
            }
        }
        let first = lines.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut words = first.split_whitespace();
        let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let pair = |line: &String| {
            let (name, value) = line.split_once(':')?;
            Some((name.to_owned(), value.trim().to_owned()))
        };
        let mut request = Self {
            method: method.to_owned(),
            path: path.split('?').next().unwrap_or_default().to_owned(),
            head: lines[1..].iter().filter_map(pair).collect(),
            body: Value::Null,
        };
        let len: u64 = request.header("Content-Length").and_then(|len| len.parse().ok()).unwrap_or_default();
        let mut body = Vec::new();
        from.take(len.min(BODY_BYTES_MAX)).read_to_end(&mut body)?;
        request.body = serde_json::from_slice(&body).unwrap_or_default();
        Ok(request)
    }

    /// Returns the value of a header, whose name is compared case-insensitively.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.head.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

impl Response {
    /// Sends the response with `Connection: close`.
    pub fn write(&self, caller: &mut TcpStream) -> io::Result<()> {
        let body = if self.body.is_null() { String::new() } else { self.body.to_string() };
        let token = self.token.map(|token| format!("X-Subject-Token: {token}\r\n")).unwrap_or_default();
        // Clients ignore the reason phrase.
        let head = format!(
            "HTTP/1.1 {} -\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n{token}\r\n",
            self.status,
            body.len()
        );
        caller.write_all((head + &body).as_bytes())
    }
}
