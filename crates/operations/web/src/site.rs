//! The port for browsers: its limits, its headers and its routes.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use http_server::{Config, Reply, Request, Response, Status, Timeout, TlsSource};

use crate::access::{Gate, PASSWORD_BYTES_MAX};
use crate::board::Board;
use crate::{api, assets};

/// With Trusted Types and no policy, the browser refuses every way of turning a string into markup.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HTTP: Config = Config {
    // Browsers send the cookies of every other service on the same host.
    head_bytes_max: 16 << 10,
    headers_max: 64,
    body_bytes_max: PASSWORD_BYTES_MAX + 1,
    connections_max: 256,
    timeout: Timeout::Total(Duration::from_secs(15)),
    response_headers: &[
        ("Content-Security-Policy", CONTENT_POLICY),
        ("X-Content-Type-Options", "nosniff"),
        ("Cross-Origin-Resource-Policy", "same-origin"),
        ("Referrer-Policy", "no-referrer"),
        ("Cache-Control", "no-store"),
    ],
};

pub fn serve(
    listener: &TcpListener,
    tls: Option<TlsSource>,
    gate: Gate,
    board: &Arc<Board>,
) -> io::Result<()> {
    let gate = Arc::new(gate);
    let handle = |request: Request| route(request, &gate, board);
    match tls {
        Some(tls) => http_server::serve_tls(listener, &HTTP, tls, None, handle),
        None => http_server::serve(listener, &HTTP, None, handle),
    }
}

fn route(request: Request, gate: &Arc<Gate>, board: &Arc<Board>) -> Reply {
    if let Some(refusal) = gate.refuse_foreign(&request) {
        return Reply::Immediate(refusal);
    }
    Reply::Immediate(match (request.method(), request.path()) {
        // On this thread, so that only one hash at a time takes memory.
        ("POST" | "DELETE", "/session") => gate.change_session(&request),
        ("GET" | "HEAD", path) if path.starts_with("/api/") => {
            let gate = Arc::clone(gate);
            let board = Arc::clone(board);
            return Reply::Deferred(Box::new(move || {
                gate.refuse(&request).unwrap_or_else(|| api::answer(&request, &board).keep_alive())
            }));
        }
        ("GET" | "HEAD", path) => {
            assets::find(path).unwrap_or_else(|| Response::error(Status::NotFound, "the console is at /"))
        }
        _ => Response::error(Status::MethodNotAllowed, "the console is read-only")
            .with_header("Allow", "GET, HEAD"),
    })
}
