//! HTTP requests through curl(1), which knows the machine's certificates and proxies. All parameters go
//! through its standard input, because other users can see command lines.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

/// Why no HTTP response arrived.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("curl: {0}")]
    Curl(#[from] std::io::Error),
    #[error("{url}: {message}")]
    Transfer { url: String, message: String },
    #[error("{url}: the response is not HTTP")]
    NotHttp { url: String },
}

/// The timeout and TLS settings for HTTP requests.
#[derive(Clone, Debug)]
pub struct Http {
    /// The time limit for each request.
    pub timeout: Duration,
    /// A file of CA certificates to trust instead of the system's.
    pub cacert: Option<String>,
    /// Skips verification of the server's certificate.
    pub is_insecure: bool,
}

/// An HTTP response with a JSON body.
#[derive(Debug, PartialEq)]
pub struct Response {
    pub status: u16,
    headers: String,
    /// The parsed body, or `Null` if it is not JSON.
    pub body: Value,
}

impl Response {
    /// Parses the output of `curl --include`. Of several header blocks, such as after `100 Continue`, the
    /// last one counts.
    fn parse(text: &str) -> Option<Self> {
        let (mut headers, mut body) = text.split_once("\r\n\r\n")?;
        while body.starts_with("HTTP/") {
            (headers, body) = body.split_once("\r\n\r\n")?;
        }
        let status = headers.split_whitespace().nth(1)?.parse().ok()?;
        Some(Self {
            status,
            headers: headers.to_owned(),
            body: serde_json::from_str(body).unwrap_or_default(),
        })
    }

    /// The value of the first header called `name`, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let lines = self.headers.lines().filter_map(|line| line.split_once(':'));
        lines.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim()).next()
    }
}

/// Formats one line of a curl configuration file, with the value quoted.
fn line(key: &str, value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{key} = \"{value}\"\n")
}

impl Http {
    /// Sends a request, with `body` as JSON unless it is null, and waits for the response.
    ///
    /// # Errors
    /// If curl cannot be run, or no HTTP response arrives.
    pub fn request(
        &self,
        method: &str,
        url: &str,
        token: Option<&str>,
        body: &Value,
    ) -> Result<Response, HttpError> {
        let mut config =
            line("request", method) + &line("url", url) + &line("header", "Accept: application/json");
        config += &line("max-time", &self.timeout.as_secs().to_string());
        config += "silent\nshow-error\ninclude\nsuppress-connect-headers\n";
        config += if self.is_insecure { "insecure\n" } else { "" };
        config.extend(self.cacert.as_ref().map(|file| line("cacert", file)));
        config.extend(token.map(|token| line("header", &format!("X-Auth-Token: {token}"))));
        if !body.is_null() {
            config += &line("header", "Content-Type: application/json");
            config += &line("data", &body.to_string());
        }
        let mut curl = Command::new("curl");
        curl.args(["--config", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = curl.spawn()?;
        child.stdin.take().expect("stdin is piped").write_all(config.as_bytes())?;
        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(HttpError::Transfer {
                url: url.to_owned(),
                message: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            });
        }
        let response = Response::parse(&String::from_utf8_lossy(&output.stdout));
        response.ok_or_else(|| HttpError::NotHttp { url: url.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_header_block_counts() {
        let text =
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201 CREATED\r\nX-Subject-Token: abc\r\n\r\n{\"a\": 1}";
        let response = Response::parse(text).unwrap();
        assert_eq!((response.status, response.header("x-subject-token")), (201, Some("abc")));
        assert_eq!(response.body["a"], 1);
        assert_eq!(Response::parse("no"), None);
    }
}
