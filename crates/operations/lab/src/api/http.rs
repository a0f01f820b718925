//! As much of HTTP/1.1 (RFC 9112) as one request on a connection needs.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

const HEAD_BYTES_MAX: u64 = 64 << 10;
const BODY_BYTES_MAX: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(10);

/// What is asked.
pub struct Request {
    /// `GET` and others.
    pub method: String,
    /// Without a query.
    pub path: String,
    head: Vec<(String, String)>,
    /// Null if it was no JSON.
    pub body: Value,
}

/// What is answered.
pub struct Answer {
    /// Three digits.
    pub status: u16,
    /// `X-Subject-Token`.
    pub token: Option<&'static str>,
    /// Nothing if it is null.
    pub body: Value,
}

impl Request {
    /// Reads one.
    ///
    /// # Errors
    /// It is no HTTP, too long, or comes too slowly.
    pub fn read(caller: &TcpStream) -> io::Result<Self> {
        caller.set_read_timeout(Some(PATIENCE))?;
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

    /// A header's value.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.head.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

impl Answer {
    /// Sends it, as the last on this connection.
    ///
    /// # Errors
    /// The caller is gone.
    pub fn write(&self, caller: &mut TcpStream) -> io::Result<()> {
        let body = if self.body.is_null() { String::new() } else { self.body.to_string() };
        let token = self.token.map(|token| format!("X-Subject-Token: {token}\r\n")).unwrap_or_default();
        // What a status is called nobody reads.
        let head = format!(
            "HTTP/1.1 {} -\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n{token}\r\n",
            self.status,
            body.len()
        );
        caller.write_all((head + &body).as_bytes())
    }
}
