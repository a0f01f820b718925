//! The exporter's HTTP endpoint: GET and HEAD only, on one thread, with limits for an untrusted network.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use http_server::{Config, Reply, Request, Response, Status, Timeout};

/// The time limit for a whole request and response, so that a client cannot extend it by trickling bytes.
pub const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// The connection limit. A further connection displaces the oldest, so that idle clients cannot lock out a
/// scraper.
const CONNECTIONS_MAX: usize = 64;

const REQUEST_BYTES_MAX: usize = 8192;
const HEADERS_MAX: usize = 64;

/// Serves for ever. `handle` gets the decoded path and the `Accept` header.
pub fn serve(
    listener: &TcpListener,
    timeout: Duration,
    mut handle: impl FnMut(&str, &str) -> Response,
) -> io::Result<()> {
    let config = Config {
        head_bytes_max: REQUEST_BYTES_MAX,
        headers_max: HEADERS_MAX,
        body_bytes_max: 0,
        connections_max: CONNECTIONS_MAX,
        timeout: Timeout::Total(timeout),
        response_headers: &[("Allow", "GET, HEAD")],
    };
    http_server::serve(listener, &config, None, |request: Request| {
        Reply::Immediate(match request.method() {
            "GET" | "HEAD" => handle(request.path(), request.header("Accept").unwrap_or_default()),
            _ => Response::error(Status::MethodNotAllowed, "use GET"),
        })
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpStream;

    use super::*;

    /// Starts an HTTP server for a test. The returned function opens a connection to it and sends the given
    /// request.
    fn server(timeout: Duration) -> impl Fn(&str) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let echo = |path: &str, accept: &str| {
            Response::new(
                Status::Ok,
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
        let not_reading = send("GET /big HTTP/1.1\r\n\r\n");
        let mut halfway = send("GET /ha");
        for (request, status, end) in [
            ("GET /a%20b?x HTTP/1.1\r\nACCEPT: y\r\n\r\n", "200", "\r\n\r\n/a b|y"),
            ("HEAD / HTTP/1.0\r\n\r\n", "200", "\r\n\r\n"),
            ("POST / HTTP/1.1\r\n\r\n", "405", "use GET\n"),
            ("\x16\x03\x01", "400", "\n"),
            (&"A".repeat(REQUEST_BYTES_MAX), "431", "\r\n\r\n"),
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
