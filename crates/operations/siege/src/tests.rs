//! Tests against a scripted server on the loopback interface, compared with upstream siege.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;

use crate::Bench;
use crate::report::Report;
use crate::run::{StopReason, run};

const ORIGINAL: &str = "/usr/bin/siege";

/// Starts a test HTTP server in which the requested path selects the kind of response, and returns its URL.
fn server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("its address"));
    std::thread::spawn(move || listener.incoming().flatten().for_each(respond));
    url
}

fn respond(mut stream: TcpStream) {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let request = lines.take_while(|line| !line.is_empty()).collect::<String>().to_lowercase();
    let body = "x".repeat(0x40000);
    let sized = |status: &str| {
        format!("{status} X\r\nLocation: /200\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let response = match request.split(['/', ' ']).nth(2).unwrap_or_default() {
        "drop" => return,
        "hang" => return drop(stream.read(&mut [0])),
        "chunked" => format!(
            "200 X\r\nTransfer-Encoding: chunked\r\n\r\n{}0\r\n\r\n",
            format!("400\r\n{}\r\n", &body[..0x400]).repeat(256)
        ),
        "unsized" => format!("200 X\r\nConnection: close\r\n\r\n{body}"),
        "truncated" => sized("200")[..1000].to_owned(),
        "endless-header" => format!("200 X\r\nName: {body}"),
        "loop" => "302 X\r\nLocation: /loop\r\nContent-Length: 0\r\n\r\n".to_owned(),
        "headers" => sized(if request.contains("x-test:") && request.contains("agent: tester") {
            "200"
        } else {
            "500"
        }),
        status => sized(status),
    };
    let _ = stream.write_all(format!("HTTP/1.1 {response}").as_bytes());
}

fn ours(words: &str) -> Result<(Report, StopReason), String> {
    let words = ["bench", "siege"].into_iter().chain(words.split(' '));
    let Bench::Siege(options) = Bench::try_parse_from(words).map_err(|why| why.to_string())?;
    Ok(run(&options, options.urls().map_err(|why| why.to_string())?, Arc::default()).expect("threads"))
}

#[test]
fn reports_equal_the_originals_but_for_times() {
    if !Path::new(ORIGINAL).exists() {
        return eprintln!("skip reports_equal_the_originals_but_for_times: no siege");
    }
    let url = server();
    let home = tempfile::tempdir().expect("a directory");
    let list = home.path().join("urls");
    std::fs::write(&list, format!("# three\n{url}/200\n{url}/404\n{url}/500\n")).expect("a file");
    std::fs::create_dir(home.path().join(".siege")).expect("a directory");
    std::fs::write(home.path().join(".siege/siege.conf"), "protocol = HTTP/1.1\nchunked = true\n")
        .expect("a file");
    let original = |words: &str| {
        let mut siege = Command::new("timeout");
        siege.args(["-sKILL", "20", ORIGINAL]).args(words.split(' ')).env("HOME", home.path());
        let output = siege.output().expect("siege starts");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let without_times = |text: &str| -> Vec<String> {
        let lines = text.lines().skip_while(|line| !line.starts_with("Transactions:")).take(12).enumerate();
        let blank = |line: &str| line.replace(|c: char| c.is_ascii_digit(), " ");
        lines
            .map(|(at, line)| if [0, 1, 3, 8, 9].contains(&at) { line.to_owned() } else { blank(line) })
            .collect()
    };
    let paths = [
        "200",
        "302",
        "302 --no-follow",
        "403",
        "404",
        "408",
        "503",
        "drop",
        "chunked",
        "unsized",
        "headers -A tester -H X-Test:1",
    ];
    let lists = ["-r2", "--reps=once"].map(|reps| format!("-c2 {reps} -f {}", list.display()));
    for words in paths.map(|path| format!("-c2 -r2 {url}/{path}")).iter().chain(&lists) {
        let text = ours(words).expect("a run").0.text();
        assert_eq!(without_times(&text), without_times(&original(words)), "{words}");
    }
    let keys = |json: String| json.replace(|c: char| c.is_ascii_digit() || c.is_whitespace(), "");
    let words = format!("-c1 -r1 -j {url}/200");
    assert_eq!(keys(ours(&words).expect("a run").0.json()), keys(original(&words)));
}

#[test]
fn rates_are_those_of_the_tutorials_first_run() {
    let mut report = Report::default();
    (0..89).for_each(|_| report.count(200, 2 << 20, Duration::from_millis(7377)));
    report.elapsed = Duration::from_millis(29_050);
    for figure in ["178.00 MB", "7.38 secs", "3.06 trans/sec", "6.13 MB/sec", "22.60\n"] {
        assert!(report.text().contains(figure), "{figure}: {}", report.text());
    }
}

#[test]
fn broken_responses_fail() {
    let url = server();
    for path in ["truncated", "endless-header", "loop", "garbage"] {
        assert_eq!(ours(&format!("-c1 -r1 {url}/{path}")).expect("a run").0.failed, 1, "{path}");
    }
    assert_eq!(ours(&format!("-c1 {url}/drop")).expect("a run").1, StopReason::Aborted);
}

#[test]
fn the_time_ends_a_run_whose_server_hangs() {
    let (report, end) = ours(&format!("-c2 --time=1S {}/hang", server())).expect("a run");
    assert_eq!((end, report.transactions, report.failed), (StopReason::Lifted, 0, 0));
    assert!((1..20).contains(&report.elapsed.as_secs()), "{report:?}");
}

#[test]
fn mistakes_are_named() {
    for (words, message) in [
        ("-c0 localhost", "1..=1000"),
        ("-t3D localhost", "S, M or H"),
        ("-t0S localhost", "positive"),
        ("-r0 localhost", "once"),
        ("-dNaN localhost", "expected seconds"),
        ("-Hname localhost", "expected a header"),
        ("https://localhost", "only http://"),
        ("localhost:99999", "port"),
        ("-f /dev/null", "contains no URL"),
        ("-f /dev/zero", "larger than"),
    ] {
        let output = ours(words).expect_err(words);
        assert!(output.contains(message), "{words}: {output}");
    }
}
