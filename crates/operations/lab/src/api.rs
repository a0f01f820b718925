//! `lockstep lab api`: the part of OpenStack's identity and compute APIs that fence agents need to power
//! servers off and on.
//!
//! The API listens on each server's loopback interface, so network faults do not affect it, like a separate
//! management network.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use clap::Args;
use http_server::{Config, Reply, Request, Response, Status, Timeout};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::fault::server::{Crash, crash};
use crate::incarnation::{self, Incarnation};
use crate::layout::Lab;
use crate::netns;
use crate::process::Process;
use crate::servers;
use crate::state::{Records, Server};

/// Interval between scans for newly booted lab servers.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// The token that every login receives. A lab has one user, so credentials are not checked.
const TOKEN: &str = "lab";

const JSON: &str = "application/json";

/// The HTTP limits of the lab's OpenStack API. They are generous, because only the lab's own servers can
/// connect.
const HTTP: Config = Config {
    head_bytes_max: 64 << 10,
    headers_max: 1024,
    body_bytes_max: 1 << 20,
    connections_max: usize::MAX,
    timeout: Timeout::Idle(Duration::from_secs(10)),
    response_headers: &[],
};

/// The arguments of `lockstep lab api`.
#[derive(Args, Debug)]
pub struct ApiArgs {
    /// TCP port on which the API listens, on 127.0.0.1 in each server
    #[arg(long, default_value_t = 5000)]
    port: u16,
}

/// Runs `lockstep lab api`, which offers fence agents an OpenStack API inside every running server
/// (container) of the test lab, until the lab's last server is deleted.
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

/// Serves the OpenStack API on the loopback interface of a lab server until its init exits. The socket must
/// close then, or it would keep the server's network namespace alive.
fn listen(lab: &Lab, init: Process, port: u16) -> io::Result<()> {
    let pidfd = init.pidfd().ok_or(io::ErrorKind::NotFound)?;
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = netns::inside(pidfd.as_fd(), bind)?;
    let lab = lab.clone();
    let handle = move |request: Request| -> Reply {
        let lab = lab.clone();
        // Starting a server takes seconds, during which clients must still be able to poll its status.
        Reply::Deferred(Box::new(move || route(&lab, &request, port)))
    };
    thread::Builder::new()
        .spawn(move || http_server::serve(&listener, &HTTP, Some(pidfd.as_fd()), handle))?;
    Ok(())
}

fn json_response(status: Status, body: &Value) -> Response {
    Response::new(status, JSON, body.to_string())
}

fn error_response(status: Status, message: &str) -> Response {
    json_response(status, &json!({ "error": { "code": status.code(), "message": message } }))
}

fn route(lab: &Lab, request: &Request, port: u16) -> Response {
    let path: Vec<&str> = request.path().split('/').filter(|part| !part.is_empty()).collect();
    match (request.method(), &path[..]) {
        ("POST", ["v3", "auth", "tokens"]) => {
            let url = format!("http://127.0.0.1:{port}/v2.1");
            let endpoint = json!({ "interface": "public", "region": "lab", "url": url });
            let body = json!({ "token": { "catalog": [{ "type": "compute", "endpoints": [endpoint] }] } });
            json_response(Status::Created, &body).with_header("X-Subject-Token", TOKEN)
        }
        (_, ["v2.1", ..]) if request.header("X-Auth-Token") != Some(TOKEN) => error_response(
            Status::Unauthorized,
            "missing or invalid X-Auth-Token; get one from POST /v3/auth/tokens",
        ),
        ("GET", ["v2.1", "servers", "detail"]) => match list_servers(lab) {
            Ok(servers) => json_response(Status::Ok, &json!({ "servers": servers })),
            Err(why) => error_response(Status::InternalServerError, &why.to_string()),
        },
        ("GET", ["v2.1", "servers", id]) => {
            match list_servers(lab).map(|servers| servers.into_iter().find(|server| server["id"] == *id)) {
                Ok(Some(server)) => json_response(Status::Ok, &json!({ "server": server })),
                Ok(None) => error_response(Status::NotFound, "the lab has no server with this id"),
                Err(why) => error_response(Status::InternalServerError, &why.to_string()),
            }
        }
        ("POST", ["v2.1", "servers", id, "action"]) => {
            let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
            match server_action(lab, id, &body) {
                Ok(()) => Response::new(Status::Accepted, JSON, String::new()),
                Err(why) => error_response(Status::Conflict, &why.to_string()),
            }
        }
        _ => error_response(Status::NotFound, "the lab does not implement this method and path"),
    }
}

fn list_servers(lab: &Lab) -> Result<Vec<Value>> {
    let describe = |server: &Server| {
        let status = match Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) {
            incarnation::Status::Shutoff => "SHUTOFF",
            incarnation::Status::Reboot => "REBOOT",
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
