//! `lockstep lab api`: the lab's servers reach the cloud that they are in, as fence agents do: the part of OpenStack's identity and compute
//! APIs that turns servers on and off. It is on each server's loopback, like a management network that no fault of the lab reaches.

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
use crate::fault::server::{Fall, fell};
use crate::life::{Life, Status};
use crate::netns;
use crate::place::Lab;
use crate::process::Process;
use crate::servers;
use crate::state::{Records, Server};
use http::{Answer, Request};

/// How often it is looked for servers that have booted.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// What is given to whoever logs in: a lab is one person's.
const TOKEN: &str = "lab";

/// As typed.
#[derive(Args, Debug)]
pub struct Order {
    /// Port on 127.0.0.1 of every server
    #[arg(long, default_value_t = 5000)]
    port: u16,
}

/// Serves until the lab is gone, or this process is.
///
/// # Errors
/// The lab's records cannot be read.
pub fn run(lab: &Lab, order: &Order) -> Result<()> {
    println!("every server reaches the cloud at http://127.0.0.1:{}/v3; Ctrl-C ends it", order.port);
    let mut served: BTreeMap<Uuid, Process> = BTreeMap::new();
    loop {
        let servers = Records::load(lab)?.servers;
        if servers.is_empty() && !served.is_empty() {
            return Ok(());
        }
        for server in servers {
            let Some(life) = Life::running(lab, server.id)? else { continue };
            if served.get(&server.id) != Some(&life.init) && listen(lab, life.init, order.port).is_ok() {
                served.insert(server.id, life.init);
            }
        }
        thread::sleep(LOOK_INTERVAL);
    }
}

/// Answers in a server until that ends: a socket that stays open would keep its network.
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
            if let Ok((caller, _)) = listener.accept() {
                let lab = lab.clone();
                // Whoever gets no answer asks again.
                let _ = thread::Builder::new().spawn(move || serve(&lab, caller, port));
            }
        }
    })?;
    Ok(())
}

fn serve(lab: &Lab, mut caller: TcpStream, port: u16) {
    let Ok(request) = Request::read(&caller) else { return };
    let answer = answer(lab, &request, port);
    let _ = answer.write(&mut caller);
}

fn refusal(status: u16, message: &str) -> Answer {
    Answer { status, token: None, body: json!({ "error": { "code": status, "message": message } }) }
}

fn answer(lab: &Lab, request: &Request, port: u16) -> Answer {
    let path: Vec<&str> = request.path.split('/').filter(|part| !part.is_empty()).collect();
    let done = |body| Answer { status: 200, token: None, body };
    match (request.method.as_str(), &path[..]) {
        ("POST", ["v3", "auth", "tokens"]) => {
            let endpoint = json!({ "interface": "public", "region": "lab", "url": format!("http://127.0.0.1:{port}/v2.1") });
            let body = json!({ "token": { "catalog": [{ "type": "compute", "endpoints": [endpoint] }] } });
            Answer { status: 201, token: Some(TOKEN), body }
        }
        (_, ["v2.1", ..]) if request.header("X-Auth-Token") != Some(TOKEN) => refusal(401, "log in first"),
        ("GET", ["v2.1", "servers", "detail"]) => match all(lab) {
            Ok(servers) => done(json!({ "servers": servers })),
            Err(why) => refusal(500, &why.to_string()),
        },
        ("POST", ["v2.1", "servers", id, "action"]) => match act(lab, id, &request.body) {
            Ok(()) => Answer { status: 202, token: None, body: Value::Null },
            Err(why) => refusal(409, &why.to_string()),
        },
        _ => refusal(404, "the lab has no such thing"),
    }
}

fn all(lab: &Lab) -> Result<Vec<Value>> {
    let describe = |server: &Server| {
        let status = match Life::status(Life::load(lab, server.id)?.as_ref()) {
            Status::Shutoff => "SHUTOFF",
            Status::Reboot => "REBOOT",
            _ => "ACTIVE",
        };
        Ok(json!({ "id": server.id, "name": server.name, "status": status }))
    };
    Records::load(lab)?.servers.iter().map(describe).collect()
}

fn act(lab: &Lab, id: &str, body: &Value) -> Result<()> {
    let verbs: Vec<&String> = body.as_object().into_iter().flat_map(|body| body.keys()).collect();
    match verbs[..] {
        [verb] if verb == "os-stop" => fell(lab, Fall::PowerCut, verb, id),
        [verb] if verb == "os-start" => servers::start(lab, verb, id),
        _ => Err(Error::refused("`os-start` and `os-stop` are what a lab can do".to_owned())),
    }
}
