//! Tests of request bodies, deferred replies and stopping. The metrics exporter tests the connection limits.

use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;
use std::thread::JoinHandle;

use super::*;

const CONFIG: Config = Config {
    head_bytes_max: 256,
    headers_max: 8,
    body_bytes_max: 8,
    connections_max: usize::MAX,
    timeout: Timeout::Idle(Duration::from_secs(3600)),
    response_headers: &[("Allow", "POST")],
};

/// Starts a server that stops when the returned socket is closed.
fn server(
    config: Config,
    handle: impl FnMut(Request) -> Reply + Send + 'static,
) -> (SocketAddr, UnixStream, JoinHandle<io::Result<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (keep_running, stop) = UnixStream::pair().unwrap();
    (address, keep_running, std::thread::spawn(move || serve(&listener, &config, Some(stop.as_fd()), handle)))
}

fn send(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn echo(request: Request) -> Reply {
    let body = String::from_utf8_lossy(request.body()).into_owned();
    Reply::Immediate(Response::new(Status::Created, "text/plain", body).with_header("X-Token", "t"))
}

#[test]
fn a_request_is_complete_with_its_body_or_at_the_body_limit() {
    let (address, _keep_running, _) = server(CONFIG, echo);
    let body = |text: &str| {
        let stream = send(address, text);
        stream.shutdown(Shutdown::Write).unwrap();
        let response = io::read_to_string(stream).unwrap();
        Some(response.strip_prefix("HTTP/1.1 201")?.split_once("\r\n\r\n")?.1.to_owned())
    };
    assert_eq!(body("POST / HTTP/1.1\r\nContent-Length: 4\r\n"), None);
    assert_eq!(body("POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\nabc"), None);
    assert_eq!(body("POST / HTTP/1.1\r\ncontent-length: 4\r\n\r\nabcde").unwrap(), "abcd");
    assert_eq!(body("POST / HTTP/1.1\r\nContent-Length: 99\r\n\r\n123456789").unwrap(), "12345678");
    assert_eq!(body("POST / HTTP/1.1\r\n\r\nabc").unwrap(), "");
    assert_eq!(
        body("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n").unwrap(),
        "ab"
    );
}

#[test]
fn idle_connections_do_not_displace_one_that_is_kept_alive() {
    let (address, _keep_running, _) = server(Config { connections_max: 4, ..CONFIG }, |request| {
        Reply::Immediate(match request.query("last") {
            Some(text) => Response::error(Status::Ok, &text),
            None => Response::error(Status::Ok, "first").keep_alive(),
        })
    });
    let mut kept = send(address, "GET / HTTP/1.1\r\n\r\n");
    kept.peek(&mut [0]).unwrap();
    let idle: Vec<TcpStream> = (0..20).map(|_| send(address, "")).collect();
    assert_eq!(io::read_to_string(&idle[16]).unwrap(), "");
    kept.write_all(b"GET /?x&last=a%26+b HTTP/1.1\r\n\r\n").unwrap();
    assert!(io::read_to_string(kept).unwrap().ends_with("\r\n\r\na& b\n"));
}

#[test]
fn a_deferred_reply_may_take_longer_than_the_timeout() {
    let config = Config { timeout: Timeout::Total(Duration::from_secs(1)), ..CONFIG };
    let (address, _keep_running, _) = server(config, |_| {
        Reply::Deferred(Box::new(|| {
            std::thread::sleep(Duration::from_millis(1500));
            Response::error(Status::Ok, "late")
        }))
    });
    assert!(io::read_to_string(send(address, "GET / HTTP/1.1\r\n\r\n")).unwrap().ends_with("late\n"));
}

#[test]
fn a_body_may_arrive_after_the_head() {
    let (address, _keep_running, _) = server(CONFIG, echo);
    let mut stream = send(address, "POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\nab");
    stream.write_all(b"cd").unwrap();
    assert_eq!(
        io::read_to_string(stream).unwrap(),
        "HTTP/1.1 201 Created\r\nContent-Type: text/plain\r\nContent-Length: 4\r\nAllow: POST\r\nX-Token: t\r\n\
         Connection: close\r\n\r\nabcd"
    );
}

#[test]
fn a_deferred_reply_blocks_no_other_request_and_outlives_the_server() {
    let (started, has_started) = mpsc::channel();
    let (address, keep_running, thread) = server(CONFIG, move |request| {
        if request.path() != "/slow" {
            return echo(request);
        }
        let (finish, may_finish) = mpsc::channel::<()>();
        started.send(finish).unwrap();
        Reply::Deferred(Box::new(move || {
            may_finish.recv().unwrap();
            Response::error(Status::Conflict, "late")
        }))
    });
    let slow = send(address, "GET /slow HTTP/1.1\r\n\r\n");
    let finish = has_started.recv().unwrap();
    assert!(io::read_to_string(send(address, "GET / HTTP/1.1\r\n\r\n")).unwrap().starts_with("HTTP/1.1 201"));
    drop(keep_running);
    thread.join().unwrap().unwrap();
    finish.send(()).unwrap();
    assert!(io::read_to_string(slow).unwrap().ends_with("\r\n\r\nlate\n"));
}

#[test]
fn a_silent_connection_is_closed() {
    let config = Config { timeout: Timeout::Idle(Duration::from_millis(50)), ..CONFIG };
    let (address, _keep_running, _) = server(config, echo);
    assert_eq!(io::read_to_string(send(address, "")).unwrap(), "");
}
