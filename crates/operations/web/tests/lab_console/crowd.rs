//! Each port with 10,000 idle and slow connections.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::site::{Server, Site, eventually, free_port};

const CONNECTIONS: usize = 10_000;

/// The limit that docs/dev/benchmarks.md states.
const GROWTH_MIB_MAX: u64 = 32;

/// The first half of the connections is silent. The others send `start`, and later another byte.
fn crowd(site: &Site, server: &Server, url: &str, start: &[u8]) {
    let ask = || site.curl(url, &["--cert", "tls/localhost/console.pem"]).0;
    eventually(|| ask() == 200);
    let before = server.peak_mib();
    let mut slowest = Duration::ZERO;
    let mut streams = Vec::new();
    while streams.len() < CONNECTIONS {
        let is_slow = streams.len() >= CONNECTIONS / 2;
        let batch = Vec::from_iter((0..500).map(|_| {
            let mut stream = TcpStream::connect(url.split('/').nth(2).unwrap()).unwrap();
            stream.write_all(if is_slow { start } else { b"" }).unwrap();
            stream
        }));
        if is_slow {
            for mut stream in batch.iter() {
                // It may have been displaced.
                let _ = stream.write(b"a");
            }
        }
        streams.extend(batch);
        let begun = Instant::now();
        assert_eq!(ask(), 200, "{url} with {} connections", streams.len());
        slowest = slowest.max(begun.elapsed());
    }
    println!("{url}: peak {before} MiB before, {} MiB after, slowest request {slowest:?}", server.peak_mib());
    assert!(server.peak_mib() <= before + GROWTH_MIB_MAX);
}

#[test]
fn every_port_serves_among_ten_thousand_connections() {
    let limit = Rlimit { current: Some(CONNECTIONS as u64 + 100), ..getrlimit(Resource::Nofile) };
    if setrlimit(Resource::Nofile, limit).is_err() {
        return eprintln!("skip every_port_serves_among_ten_thousand_connections: too few descriptors");
    }
    let site = Site::certified(&[]);
    let head = |bytes: usize| format!("GET / HTTP/1.1\r\nCookie: {}", "a".repeat(bytes)).into_bytes();
    // Three full records of a ClientHello that is longer.
    let hello = [&[22, 3, 1, 0x40, 0, 1, 0, 0xff, 0][..], &[0; 0x4000 - 4]].concat().repeat(3);

    let plain = site.console("");
    crowd(&site, &plain, &format!("{}api/overview", plain.url), &head(16_000));
    let secure = site.console("--certificate tls/localhost/console.pem");
    crowd(&site, &secure, &format!("{}api/overview", secure.url), &hello);

    let sharing = site.console("--share 127.0.0.1:0");
    let watcher = site.console(&format!("--node {}", sharing.shared));
    eventually(|| site.overview(&watcher)["summary"].to_string().matches("answering").count() == 2);
    crowd(&site, &sharing, &format!("https://{}/v1/snapshot", sharing.shared), &hello);
    assert!(!site.overview(&watcher).to_string().contains("stopped answering"));

    let address = format!("127.0.0.1:{}", free_port());
    let process = site.command(&format!("metrics --listen {address}")).spawn().unwrap();
    let exporter = Server { process, url: format!("http://{address}/metrics"), shared: String::new() };
    crowd(&site, &exporter, &exporter.url, &head(8000));
}
