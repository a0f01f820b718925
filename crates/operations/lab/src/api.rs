//! `lockstep lab api`: the part of OpenStack's identity and compute APIs that fence agents need to power
//! servers off and on.
//!
//! The API listens on each server's loopback interface, so network faults do not affect it, like a separate
//! management network.

mod http;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use clap::Args;
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::fault::server::{Crash, crash};
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::netns;
use crate::process::Process;
use crate::servers;
use crate::state::{Records, Server};
use http::{Request, Response};

/// Interval between scans for newly booted servers.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// The token that every login receives. A lab has one user, so credentials are not checked.
const TOKEN: &str = "lab";

/// The arguments of `lockstep lab api`.
#[derive(Args, Debug)]
pub struct ApiArgs {
    /// Port on 127.0.0.1 of every server
    #[arg(long, default_value_t = 5000)]
    port: u16,
}

/// Serves the API in every running server until the lab's last server is deleted.
pub fn run(lab: &Lab, args: &ApiArgs) -> Result<()> {
    println!("every server reaches the cloud at http://127.0.0.1:{}/v3; press Ctrl-C to stop", args.port);
    let mut served: BTreeMap<Uuid, Process> = BTreeMap::new();
    loop {
        let servers = Records::load(lab)?.servers;
        if servers.is_empty() && !served.is_empty() {
            return Ok(());
        }
        for server in servers {
            let Some(incarnation) = Incarnation::running(lab, server.id)? else { continue };
            if served.get(&server.id) != Some(&incarnation.init)
                && listen(lab, incarnation.init, args.port).is_ok()
            {
                served.insert(server.id, incarnation.init);
            }
        }
        thread::sleep(SCAN_INTERVAL);
    }
}

/// Listens inside a server until its init exits. The socket must close then, or it would keep the server's
/// network namespace alive.
fn listen(lab: &Lab, init: Process, port: u16) -> io::Result<()> {
    let pidfd = init.pidfd().ok_or(io::ErrorKind::NotFound)?;
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = netns::inside(pidfd.as_fd(), bind)?;
    let lab = lab.clone();
    thread::Builder::new().spawn(move || {
        loop {
            let mut events = [PollFd::new(&pidfd, PollFlags::IN), PollFd::new(&listener, PollFlags::IN)];
            if poll(&mut events, None).is_err() {
                continue;
            }
            if !events[0].revents().is_empty() {
                return;
            }
            if let Ok((client, _)) = listener.accept() {
                let lab = lab.clone();
                // If no thread can be started, the connection closes and the client retries.
                let _ = thread::Builder::new().spawn(move || serve(&lab, client, port));
            }
        }
    })?;
    Ok(())
}

fn serve(lab: &Lab, mut client: TcpStream, port: u16) {
    let Ok(request) = Request::read(&client) else { return };
    let response = route(lab, &request, port);
    let _ = response.write(&mut client);
}

fn error_response(status: u16, message: &str) -> Response {
    Response { status, token: None, body: json!({ "error": { "code": status, "message": message } }) }
}

fn route(lab: &Lab, request: &Request, port: u16) -> Response {
    let path: Vec<&str> = request.path.split('/').filter(|part| !part.is_empty()).collect();
    let done = |body| Response { status: 200, token: None, body };
    match (request.method.as_str(), &path[..]) {
        ("POST", ["v3", "auth", "tokens"]) => {
            let endpoint = json!({ "interface": "public", "region": "lab", "url": format!("http://127.0.0.1:{port}/v2.1") });
            let body = json!({ "token": { "catalog": [{ "type": "compute", "endpoints": [endpoint] }] } });
            Response { status: 201, token: Some(TOKEN), body }
        }
        (_, ["v2.1", ..]) if request.header("X-Auth-Token") != Some(TOKEN) => {
            error_response(401, "missing or invalid X-Auth-Token; get one from POST /v3/auth/tokens")
        }
        ("GET", ["v2.1", "servers", "detail"]) => match list_servers(lab) {
            Ok(servers) => done(json!({ "servers": servers })),
            Err(why) => error_response(500, &why.to_string()),
        },
        ("POST", ["v2.1", "servers", id, "action"]) => match server_action(lab, id, &request.body) {
            Ok(()) => Response { status: 202, token: None, body: Value::Null },
            Err(why) => error_response(409, &why.to_string()),
        },
        _ => error_response(404, "the lab does not implement this method and path"),
    }
}

fn list_servers(lab: &Lab) -> Result<Vec<Value>> {
    let describe = |server: &Server| {
        let status = match Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) {
            Status::Shutoff => "SHUTOFF",
            Status::Reboot => "REBOOT",
            _ => "ACTIVE",
        };
        Ok(json!({ "id": server.id, "name": server.name, "status": status }))
    };
    Records::load(lab)?.servers.iter().map(describe).collect()
}

fn server_action(lab: &Lab, id: &str, body: &Value) -> Result<()> {
    let verbs: Vec<&String> = body.as_object().into_iter().flat_map(|body| body.keys()).collect();
    match verbs[..] {
        [verb] if verb == "os-stop" => crash(lab, Crash::PowerCut, verb, id),
        [verb] if verb == "os-start" => servers::start(lab, verb, id),
        _ => Err(Error::refused("unsupported action; the lab supports `os-start` and `os-stop`".to_owned())),
    }
}
