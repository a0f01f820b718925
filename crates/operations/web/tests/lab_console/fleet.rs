//! Simulated nodes, which a real console asks over mutual TLS.

use std::io::Write;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::GzEncoder;
use http_server::{Config, Reply, Response, Status, Timeout};
use observe::{Kind, Subject, condition, metric};
use serde_json::{Value, json};

use crate::site::Site;

const HTTP: Config = Config {
    head_bytes_max: 1024,
    headers_max: 16,
    body_bytes_max: 0,
    connections_max: 8,
    timeout: Timeout::Total(Duration::from_secs(60)),
    response_headers: &[],
};

/// A node that answers until it is dropped.
pub struct Node {
    pub option: String,
    _running: UnixStream,
}

pub fn snapshot(host: &str, subjects: &[Subject]) -> Value {
    let status = json!({
        "schema_version": 1, "host": host, "time": "2026-01-01T00:00:00Z", "severity": "ok",
        "subjects": subjects, "daemons": [],
    });
    json!({ "status": status, "events": [], "lint": [], "losses": {} })
}

/// Serves `snapshot` as a new one every second.
pub fn node(site: &Site, name: &str, snapshot: &Value) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let option = format!(" --node {name}={}", listener.local_addr().unwrap());
    let config =
        tls::NodeTls::new(site.path("tls/localhost")).console_context().unwrap().server_config().ok();
    let (running, stop) = UnixStream::pair().unwrap();
    let run = uuid::Uuid::new_v4();
    let begun = Instant::now();
    let text = snapshot.to_string();
    std::thread::spawn(move || {
        http_server::serve_tls(
            &listener,
            &HTTP,
            Arc::new(move || config.clone()),
            Some(stop.as_fd()),
            |request| {
                let uptime_ms = begun.elapsed().as_secs() * 1000;
                let mut body = Vec::new();
                if request
                    .query("have")
                    .is_some_and(|have| have != "any" && have != format!("{run}-{uptime_ms}"))
                {
                    let json = format!(r#"{{"run":"{run}","uptime_ms":{uptime_ms},{}"#, &text[1..]);
                    GzEncoder::new(&mut body, Compression::fast()).write_all(json.as_bytes()).unwrap();
                }
                Reply::Immediate(
                    Response::from_bytes(Status::Ok, "application/gzip", body.into()).keep_alive(),
                )
            },
        )
    });
    Node { option, _running: running }
}

/// A pool whose volumes have three replicas. Every fiftieth lacks a brick.
pub fn pool(site: &Site, servers: usize, volumes: usize) -> Vec<Node> {
    let name = |number: usize| format!("node{}", number % servers + 1);
    let volume = |own: usize, number: usize| {
        let is_degraded = number % 50 == 7;
        let state = format!("Started, Replicate, {} of 3 bricks up", 3 - usize::from(is_degraded));
        let mut volume = Subject::new(Kind::Volume, format!("vol{number}"), state);
        for (key, value) in [("set_size", 3), ("quorum", 2), ("quorum_with_first", 2)] {
            volume.set(key, value);
        }
        for server in 3 * number..3 * number + 3 {
            let brick = format!("{}:/bricks/vol{number}", name(server));
            let is_up = !is_degraded || server > 3 * number;
            volume.measure_with(&metric::BRICK_UP, &[("brick", &brick)], is_up);
            if !is_up {
                volume.raise_for(&condition::VOLUME_BRICK_DOWN, &brick, format!("{brick} is not running"));
            } else if server % servers == own {
                let measured = metric::ALL.iter().filter(|known| known.name.starts_with("lockstep_brick_"));
                for known in measured.filter(|known| known.name != metric::BRICK_UP.name) {
                    volume.measure_with(known, &[("brick", &brick)], 0_u64);
                }
            }
        }
        volume
    };
    let server = |own: usize| {
        let mut pool =
            Subject::new(Kind::Pool, "gluster", format!("{servers} of {servers} servers connected"));
        for peer in (1..servers).map(|step| name(own + step)) {
            pool.measure_with(&metric::POOL_PEER_UP, &[("peer", &peer)], true);
            pool.set(&format!("link.{peer}"), "tls");
        }
        let subjects = Vec::from_iter((0..volumes).map(|number| volume(own, number)).chain([pool]));
        node(site, &name(own), &snapshot(&name(own), &subjects))
    };
    (0..servers).map(server).collect()
}
