//! The port on which other nodes' consoles fetch this node's snapshot.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use http_server::{Bytes, Config, Reply, Request, Response, Status, Timeout};
use tls::NodeTls;

use super::Collector;
use crate::gzip;

pub const PATH: &str = "/v1/snapshot";

/// The tag that matches every snapshot, for a mere heartbeat.
pub const ANY_TAG: &str = "any";

const HTTP: Config = Config {
    head_bytes_max: 1024,
    headers_max: 16,
    body_bytes_max: 0,
    connections_max: 256,
    timeout: Timeout::Total(Duration::from_secs(15)),
    response_headers: &[],
};

/// Answers `PATH?have=TAG&watched=BOOL` with gzipped JSON, or with nothing if the snapshot still has that tag.
pub fn serve(listener: &TcpListener, collector: &Collector) -> io::Result<()> {
    let tls = Arc::new(|| NodeTls::system().console_context().ok()?.server_config().ok());
    let mut encoded: (String, Bytes) = Default::default();
    http_server::serve_tls(listener, &HTTP, tls, None, |request: Request| {
        if (request.method(), request.path()) != ("GET", PATH) {
            return Reply::Immediate(Response::error(
                Status::NotFound,
                "this port serves only other consoles",
            ));
        }
        if request.query("watched").as_deref() == Some("true") {
            collector.local.readers().note();
        }
        let report = collector.local.report();
        let tag = report.snapshot().tag();
        if encoded.0 != tag {
            let json = serde_json::to_vec(report.snapshot()).expect("all keys are strings");
            encoded = (tag.clone(), gzip::compress(&json).into());
        }
        let body = if request.query("have").is_some_and(|have| have == tag || have == ANY_TAG) {
            Bytes::new()
        } else {
            encoded.1.clone()
        };
        Reply::Immediate(Response::from_bytes(Status::Ok, "application/gzip", body).keep_alive())
    })
}
