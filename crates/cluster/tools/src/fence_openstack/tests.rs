use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use clap::Parser;

use super::account::Account;
use super::options::arguments;
use super::*;

const TOKENS: &str = include_str!("../../tests/openstack/tokens.json");
const SERVERS: &str = include_str!("../../tests/openstack/servers.json");

/// Starts a mock OpenStack API that sends these responses (status, body) in order. Its thread returns
/// each request's method, path and body.
fn cloud(responses: Vec<(u16, String)>) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("http://{}", listener.local_addr().unwrap());
    let input = host.clone();
    let served = std::thread::spawn(move || {
        let serve = |(status, body): (u16, String)| {
            let (mut caller, _) = listener.accept().unwrap();
            let mut from = BufReader::new(caller.try_clone().unwrap());
            let mut requests = String::new();
            let mut len = 0;
            let mut line = String::new();
            while from.read_line(&mut line).unwrap() > 2 {
                match line.split_once(": ") {
                    None => requests = line.rsplit_once(' ').unwrap().0.to_owned(),
                    Some(("X-Auth-Token", token)) => assert_eq!(token.trim(), "secret"),
                    Some(("Content-Length", n)) => len = n.trim().parse().unwrap(),
                    _ => {}
                }
                line.clear();
            }
            let mut with = vec![0; len];
            from.read_exact(&mut with).unwrap();
            let body = body.replace("HOST", &input);
            let header =
                format!("HTTP/1.1 {status} X\r\nx-subject-token: secret\r\nContent-Length: {}", body.len());
            write!(caller, "{header}\r\nConnection: close\r\n\r\n{body}").unwrap();
            format!("{requests} {}", String::from_utf8(with).unwrap()).trim().to_owned()
        };
        responses.into_iter().map(serve).collect()
    });
    (host, served)
}

fn run(host: &str, input: &str) -> Result<ExitCode, String> {
    let text = format!(
        "auth_url={host}/v3\nlogin=me\npasswd=a\"b\\c\nnodename=drbd1\nregion_name=RegionTwo\n{input}"
    );
    run_action(&Options::try_parse_from(arguments(&text)).unwrap()).map_err(|why| why.to_string())
}

const ID: &str = "0e44cc9c-e052-415d-afbf-469b0d384170";

fn server(status: &str) -> (u16, String) {
    (200, format!(r#"{{"server": {{"id": "{ID}", "name": "drbd1", "status": "{status}"}}}}"#))
}

fn empty(status: u16) -> (u16, String) {
    (status, String::new())
}

#[test]
fn off_waits_for_the_shutoff_status() {
    let listed = (200, SERVERS.replace("STATUS", "ACTIVE"));
    let (host, served) =
        cloud(vec![(201, TOKENS.into()), listed, empty(202), server("ACTIVE"), server("SHUTOFF")]);
    assert_eq!(run(&host, "action=off\nport=drbd1\n").unwrap(), ExitCode::SUCCESS);
    let requests = served.join().unwrap();
    assert!(
        requests[0].starts_with("POST /v3/auth/tokens ") && requests[0].contains(r#""password":"a\"b\\c""#)
    );
    let action = format!("POST /two/servers/{ID}/action {{\"os-stop\":null}}");
    let look = format!("GET /two/servers/{ID}");
    assert_eq!(requests[1..], ["GET /two/servers/detail?name=drbd1", &action, &look, &look]);
}

#[test]
fn passing_errors_do_not_end_the_fencing() {
    let (host, served) = cloud(vec![
        empty(503),
        (201, TOKENS.into()),
        empty(429),
        server("ACTIVE"),
        empty(409),
        empty(502),
        server("SHUTOFF"),
    ]);
    assert_eq!(
        run(&host, &format!("action=off\nuuid={ID}\nplug=other\nport=b\n")).unwrap(),
        ExitCode::SUCCESS
    );
    assert_eq!(served.join().unwrap()[2], format!("GET /two/servers/{ID}"));
}

#[test]
fn a_server_that_stays_on_is_not_fenced() {
    let (host, served) =
        cloud(vec![(201, TOKENS.into()), server("ACTIVE"), empty(202), server("ERROR"), server("ERROR")]);
    let why = run(&host, &format!("plug={ID}\npower_timeout=2\nstonith_status_sleep=2")).unwrap_err();
    assert_eq!(why, "drbd1 is ERROR after 2 s, not SHUTOFF");
    served.join().unwrap();
}

#[test]
fn a_power_timeout_of_zero_is_no_limit() {
    let (host, served) =
        cloud(vec![(201, TOKENS.into()), server("ACTIVE"), empty(202), server("ACTIVE"), server("SHUTOFF")]);
    assert_eq!(run(&host, &format!("action=off\nplug={ID}\npower_timeout=0")).unwrap(), ExitCode::SUCCESS);
    served.join().unwrap();
}

#[test]
fn verify_is_a_boolean_or_a_file_of_certificates() {
    for (value, verifies, cacert) in
        [("True", true, None), ("False", false, None), ("/ca.pem", true, Some("/ca.pem"))]
    {
        let mut account = Account::default();
        account.set("verify", value);
        assert_eq!((account.verifies_certificates(), account.cacert()), (verifies, cacert), "{value}");
    }
}

#[test]
fn a_name_is_looked_for_on_all_pages() {
    let first = r#"{"servers": [{"id": "1", "name": "drbd10", "status": "ACTIVE"}], "servers_links": [{"rel": "next"}]}"#;
    let (host, served) =
        cloud(vec![(201, TOKENS.into()), (200, first.into()), (200, SERVERS.replace("STATUS", "SHUTOFF"))]);
    assert_eq!(run(&host, "action=status\nplug=drbd1").unwrap(), ExitCode::from(OFF));
    assert_eq!(served.join().unwrap()[2], "GET /two/servers/detail?name=drbd1&marker=1");
}

#[test]
fn api_errors_are_reported() {
    let refused =
        r#"{"error": {"code": 401, "message": "The request you have made requires authentication."}}"#;
    let (host, served) = cloud(vec![(401, refused.into())]);
    let why = run(&host, "action=off\nplug=drbd1").unwrap_err();
    assert!(why.ends_with("status 401: The request you have made requires authentication."), "{why}");
    served.join().unwrap();
    let (host, served) = cloud(vec![(201, TOKENS.into()), (200, SERVERS.into())]);
    let why = run(&host, "action=off\nplug=drbd2").unwrap_err();
    assert_eq!(why, "the project has no server `drbd2`");
    served.join().unwrap();
}
