//! `lockstep lab forward`: forwards a port on the host's loopback interface to a port of a server.
//!
//! This is the only route from the host into a lab's networks. Each forward is a separate process, which
//! registers itself in a file below /run and runs a [`relay`].

mod relay;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::error::{Context, Error, Result};
use crate::layout::{Lab, LabLock, read_json, write_json};
use crate::process::Process;
use crate::state::Records;
use crate::supervisor::log_file;

/// How long to wait for a port forward's process to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of `lockstep lab forward`.
#[derive(Args, Debug)]
pub struct ForwardArgs {
    /// Port on the host, bound on 127.0.0.1 and ::1 only
    #[arg(required_unless_present = "stop", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// A server and its port, such as web0:80
    #[arg(required_unless_present = "stop", value_name = "NAME:PORT")]
    target: Option<String>,
    /// Keep running in the background until --stop or `lockstep lab down`
    #[arg(long)]
    background: bool,
    /// Stop forwarding this port
    #[arg(long, value_name = "PORT", conflicts_with_all = ["port", "target", "background"])]
    stop: Option<u16>,
    /// Internal: marks the child process that --background starts
    #[arg(long, hide = true)]
    detached: bool,
}

/// The record of a running port forward from the host to a lab server.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Forward {
    /// The port on the host's loopback interface.
    pub port: u16,
    /// The name of the test lab's container to which the port is forwarded. The container may have been
    /// deleted since.
    pub server: String,
    pub server_port: u16,
    /// The host process that relays connections from the forwarded port to the test lab's container.
    pub process: Process,
}

/// Starts or stops a port forward. In the foreground, runs until a signal arrives.
pub fn run(lab: &Lab, args: &ForwardArgs) -> Result<()> {
    let (port, target) = match (args.stop, args.port, &args.target) {
        (Some(port), ..) => return stop(lab, port),
        (None, Some(port), Some(target)) => (port, target),
        _ => return Err(Error::refused("forward: the arguments PORT and NAME:PORT are required")),
    };
    let (server, server_port) = parse_target(target)?;
    let server = Records::load(lab)?.server("forward", server)?.name.clone();
    if args.background {
        return detach(lab, port, &format!("{server}:{server_port}"));
    }
    serve(lab, port, server, server_port, args.detached)
}

fn parse_target(target: &str) -> Result<(&str, u16)> {
    let port = |text: &str| text.parse().ok().filter(|&port| port != 0);
    target
        .rsplit_once(':')
        .and_then(|(server, text)| Some((server, port(text)?)))
        .filter(|(server, _)| !server.is_empty())
        .ok_or_else(|| {
            Error::refused(format!("forward: {target:?} is not of the form NAME:PORT; write it as web0:80"))
        })
}

fn directory(lab: &Lab) -> PathBuf {
    lab.run_dir().join("forwards")
}

fn record_path(lab: &Lab, port: u16) -> PathBuf {
    directory(lab).join(format!("{port}.json"))
}

/// Lists the lab's running port forwards, sorted by port.
pub fn all(lab: &Lab) -> Vec<Forward> {
    let entries = fs::read_dir(directory(lab)).into_iter().flatten().flatten();
    let mut all: Vec<Forward> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        // A forward that is just exiting may have removed its file.
        .filter_map(|path| read_json::<Forward>(&path).ok().flatten())
        .filter(|forward| forward.process.is_alive())
        .collect();
    all.sort_by_key(|forward| forward.port);
    all
}

/// Stops the port forward that listens on `port` and waits for its process to exit.
fn stop(lab: &Lab, port: u16) -> Result<()> {
    let running = all(lab);
    let Some(forward) = running.iter().find(|forward| forward.port == port) else {
        let ports: Vec<String> = running.iter().map(|forward| forward.port.to_string()).collect();
        let known = if ports.is_empty() { "none".to_owned() } else { ports.join(", ") };
        return Err(Error::refused(format!(
            "forward: port {port} is not forwarded; ports of this lab: {known}"
        )));
    };
    terminate(forward)
}

fn terminate(forward: &Forward) -> Result<()> {
    forward.process.signal(Signal::TERM);
    if forward.process.wait_for_exit(EXIT_TIMEOUT) {
        return Ok(());
    }
    Err(Error::refused(format!(
        "forward: process {} of port {} did not exit after SIGTERM",
        forward.process, forward.port
    )))
}

/// Stops all of the lab's port forwards, and returns the first failure.
pub fn stop_all(lab: &Lab, _lock: &LabLock) -> Result<()> {
    all(lab).iter().map(terminate).fold(Ok(()), Result::and)
}

/// Starts a port forward as a background process and waits until it listens.
fn detach(lab: &Lab, port: u16, target: &str) -> Result<()> {
    fs::create_dir_all(directory(lab)).context(|| format!("create {}", directory(lab).display()))?;
    let log = directory(lab).join(format!("{port}.log"));
    // Discard the log of an earlier forward on this port.
    let _ = fs::remove_file(&log);
    let mut child = Command::new("/proc/self/exe")
        .arg0("lockstep")
        .args(["lab", "forward", "--lab", lab.name(), "--detached", &port.to_string(), target])
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log_file(&log)?)
        .spawn()
        .context(|| "start the forward".into())?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).context(|| "read the forward's status".into())?;
    }
    if !line.is_empty() {
        print!("{line}");
        return Ok(());
    }
    let _ = child.wait();
    let message = fs::read_to_string(&log).unwrap_or_default();
    let _ = fs::remove_file(&log);
    Err(Error::refused(message.trim().trim_start_matches("lockstep lab: ").to_owned()))
}

/// Runs a port forward: listens on the host and relays connections to the lab server until a signal arrives.
fn serve(lab: &Lab, port: u16, server: String, server_port: u16, detached: bool) -> Result<()> {
    if detached {
        // Detach from the caller's terminal, so that closing it does not stop the forward.
        let _ = rustix::process::setsid();
    }
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).context(|| "wait for signals".into())?;
    let process =
        Process::of(std::process::id() as i32).context(|| "read this process's /proc entry".into())?;
    let path = record_path(lab, port);
    let listeners = {
        // The lock keeps `down` from running before this forward is registered.
        let _lock = lab.lock()?;
        let name = &server;
        Records::load(lab)?.server("forward", name)?;
        let listeners = listen(port)?;
        write_json(&path, &Forward { port, server: server.clone(), server_port, process })?;
        listeners
    };
    let places: Vec<String> =
        listeners.iter().filter_map(|l| Some(l.local_addr().ok()?.to_string())).collect();
    announce(&format!("{} lead to {server}:{server_port}", places.join(" and ")), detached);
    relay::start(lab, listeners, server, server_port)?;
    signals.forever().next();
    // `down` may have removed the file already.
    let _ = fs::remove_file(&path);
    if detached {
        let _ = fs::remove_file(path.with_extension("log"));
    }
    Ok(())
}

/// Prints the addresses on which a port forward listens. A forward in the background then closes stdout,
/// which lets the command that started it return.
fn announce(text: &str, detached: bool) {
    let more = if detached { "" } else { "; press Ctrl-C to stop" };
    let _ = writeln!(io::stdout(), "{text}{more}");
    if let (true, Ok(null)) = (detached, File::options().write(true).open("/dev/null")) {
        let _ = rustix::stdio::dup2_stdout(&null);
    }
}

/// Listens on 127.0.0.1 and, if the host has IPv6, on ::1.
fn listen(port: u16) -> Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for address in [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)] {
        match TcpListener::bind((address, port)) {
            Ok(listener) => listeners.push(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(port_in_use(address, port)),
            Err(_) if address.is_ipv6() => {}
            Err(error) => return Err(error).context(|| format!("forward: listen on {address} port {port}")),
        }
    }
    Ok(listeners)
}

fn port_in_use(address: IpAddr, port: u16) -> Error {
    let ours = Lab::all().into_iter().find_map(|lab| {
        let forward = all(&lab).into_iter().find(|forward| forward.port == port)?;
        Some(format!(
            "; it leads to {}:{}, `lockstep lab --lab {} forward --stop {port}` stops that forward",
            forward.server,
            forward.server_port,
            lab.name()
        ))
    });
    let why = ours.unwrap_or_else(|| "; another program is using it, choose another port".to_owned());
    Error::refused(format!("forward: port {port} of {address} is in use{why}"))
}

#[cfg(test)]
mod tests {
    use super::parse_target;

    #[test]
    fn targets() {
        assert_eq!(parse_target("web0:80").expect("a target"), ("web0", 80));
        for wrong in ["web0", "web0:", ":80", "web0:0", "web0:65536", "web0:http", ""] {
            let message = parse_target(wrong).expect_err(wrong).to_string();
            assert!(message.contains("write it as web0:80"), "{wrong}: {message}");
        }
    }
}
