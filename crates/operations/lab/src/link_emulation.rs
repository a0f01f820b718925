//! Link emulation in user space (loss, delay, jitter and rate limits), because not every kernel has netem.
//!
//! The port of an impaired link is removed from its bridge. The lab's [`relay`] process forwards frames
//! between the port and a second veth pair, which takes the port's place:
//!
//! ```text
//! server eth0 == port v…  <relay>  w… == x… | bridge
//! ```
//!
//! Frames pass unchanged, with offloaded checksums still unfilled. Segmentation offload is disabled, so each
//! loss affects one frame. VLAN tags are not forwarded. This module is the client side, which configures the
//! relay.

mod delay_queue;
pub mod quality;
pub mod relay;
mod socket;

use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use control::{Client, ControlError};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::bandwidth;
use crate::error::{Context, Error, Result};
use crate::fabric;
use crate::incarnation::Incarnation;
use crate::layout::{Lab, read_json, write_json};
use crate::netns;
use crate::process::Process;
use crate::state::Records;
use crate::supervisor::log_file;
use quality::{ImpairedLink, LinkQuality};

/// The name, in the lab's runtime directory, of the control socket of the process that emulates impaired
/// links.
const SOCKET: &str = "wires.sock";

/// How long to wait for the process that emulates impaired links to accept a connection, or to exit after
/// SIGKILL.
const RELAY_TIMEOUT: Duration = Duration::from_secs(5);

/// The `gso_max_segs` of an impaired link, which disables segmentation offload.
const GSO_SEGMENTS_IMPAIRED: u32 = 1;

/// The kernel's default `gso_max_segs`.
const GSO_SEGMENTS: u32 = 65535;

/// The configuration of one impaired link, as sent to the process that emulates its loss, delay and rate
/// limit.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct LinkConfig {
    /// The name of the impaired link's interface that faces the lab server.
    pub port: String,
    /// The name of the impaired link's interface that faces the bridge.
    pub end: String,
    /// The seed that selects which frames are lost.
    pub seed: u64,
    /// The impairments of frames that the server receives.
    pub inbound: LinkQuality,
    /// The impairments of frames that the server sends.
    pub outbound: LinkQuality,
}

/// The reply of the process that emulates impaired links to a new link configuration. An error is a message
/// for the user.
pub type Reply = std::result::Result<(), String>;

fn process_file(lab: &Lab) -> PathBuf {
    lab.run_dir().join("wires.json")
}

/// Returns the process that emulates the lab's impaired links, if it is running.
pub fn process(lab: &Lab) -> Option<Process> {
    read_json::<Process>(&process_file(lab)).ok().flatten().filter(|process| process.is_alive())
}

/// Applies the configured loss, delay and rate limits to the network links of the test lab's running
/// containers, and starts or stops the process that emulates them as needed. The caller must hold the lab's
/// lock.
pub fn apply(lab: &Lab, records: &Records) -> Result<()> {
    if records.faults.impaired_links.is_empty() && !process_file(lab).exists() {
        return Ok(());
    }
    let existing = fabric::interface_names(lab)?;
    let here = |wire: &&ImpairedLink| existing.contains(&fabric::port(wire.server, wire.index));
    let wires: Vec<&ImpairedLink> = records.faults.impaired_links.iter().filter(here).collect();
    if !wires.is_empty() {
        start(lab)?;
    }
    let mut script = String::new();
    for server in &records.servers {
        for (index, nic) in server.nics.iter().enumerate() {
            let port = fabric::port(server.id, index);
            let end = fabric::relay_end(server.id, index);
            let wanted = wires.iter().any(|wire| (wire.server, wire.index) == (server.id, index));
            if existing.contains(&port) && wanted != existing.contains(&end) {
                let bridge = fabric::bridge(nic.network);
                if wanted {
                    script += &insert_relay_commands(&port, &end, &bridge);
                } else {
                    let _ = writeln!(script, "link del {end}\nlink set {port} master {bridge}");
                }
                set_offload(lab, server.id, index, !wanted);
            }
        }
    }
    fabric::batch("ip", &lab.fabric(), &script)?;
    if wires.is_empty() {
        stop(lab);
        return Ok(());
    }
    configure_relay(lab, &wires.into_iter().filter_map(|wire| link_config(records, wire)).collect::<Vec<_>>())
}

/// Returns the `ip -batch` commands that take `port` off its bridge and attach the peer of a new veth `end`
/// in its place, so that frames can be relayed between `port` and `end`.
fn insert_relay_commands(port: &str, end: &str, bridge: &str) -> String {
    let on_bridge = format!("x{}", &end[1..]);
    // The maximal MTU fits any frame that a server sends. The bridge drops frames that are too long for other
    // ports.
    format!(
        "link add {end} mtu 65535 type veth peer name {on_bridge} mtu 65535\n\
         link set {on_bridge} gso_max_segs {GSO_SEGMENTS_IMPAIRED}\n\
         link set {port} nomaster\nlink set {on_bridge} master {bridge}\n\
         link set {end} up\nlink set {on_bridge} up\n"
    )
}

/// Enables or disables segmentation offload on a server's interface.
fn set_offload(lab: &Lab, server: uuid::Uuid, index: usize, enabled: bool) {
    let segments = if enabled { GSO_SEGMENTS } else { GSO_SEGMENTS_IMPAIRED }.to_string();
    let Ok(Some(pidfd)) = Incarnation::load(lab, server)
        .map(|incarnation| incarnation.and_then(|incarnation| incarnation.init.pidfd()))
    else {
        return;
    };
    // This fails if the interface was renamed. The only effect is that a loss drops a whole segment.
    let _ = netns::inside(pidfd.as_fd(), || {
        Command::new("ip")
            .args(["link", "set", &format!("eth{index}"), "gso_max_segs", &segments])
            .stderr(Stdio::null())
            .status()
    });
}

/// Builds the configuration with which an impaired link is emulated. The random seed derives from the
/// server's name and the interface's index, so it is stable across reboots.
fn link_config(records: &Records, wire: &ImpairedLink) -> Option<LinkConfig> {
    let server = records.server_by_id(wire.server)?;
    let seed =
        server.name.bytes().fold(wire.index as u64, |seed, byte| seed.wrapping_mul(31) + u64::from(byte));
    let mut outbound = wire.outbound;
    // Relayed frames bypass the ifb device, so the relay must enforce the flavor's limit.
    if let Some(limit) = bandwidth::limit(server, server.nics.get(wire.index)?).map(f64::from)
        && (outbound.rate_mbit == 0.0 || outbound.rate_mbit > limit)
    {
        outbound.rate_mbit = limit;
    }
    let port = fabric::port(wire.server, wire.index);
    let end = fabric::relay_end(wire.server, wire.index);
    Some(LinkConfig { port, end, seed, inbound: wire.inbound, outbound })
}

fn configure_relay(lab: &Lab, links: &[LinkConfig]) -> Result<()> {
    let control_error =
        |error: ControlError| Error::refused(format!("link relay of lab {}: {error}", lab.name()));
    let mut client = Client::connect(&lab.run_dir().join(SOCKET), RELAY_TIMEOUT).map_err(control_error)?;
    let reply: Reply = client.call(&links).map_err(control_error)?;
    reply.map_err(|why| Error::refused(format!("link relay of lab {}: {why}", lab.name())))
}

/// Starts the link relay, the process that emulates loss, delay and rate limits on the lab's links, unless it
/// is running.
fn start(lab: &Lab) -> Result<()> {
    if process(lab).is_some() {
        return Ok(());
    }
    let mut child = Command::new("/proc/self/exe")
        .arg0("lockstep")
        .args(["lab", "wires", "--lab", lab.name()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log_file(&lab.run_dir().join("wires.log"))?)
        .spawn()
        .context(|| "start the link relay".into())?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).context(|| "read the link relay's status".into())?;
    }
    if line.trim() != "up" {
        let why = if line.trim().is_empty() { "it exited; see wires.log" } else { line.trim() };
        return Err(Error::refused(format!("the link relay of lab {} failed to start: {why}", lab.name())));
    }
    let process = Process::of(child.id() as i32).context(|| "find the link relay's process".into())?;
    write_json(&process_file(lab), &process)
}

/// Restarts the process that emulates impaired links if it has died, and returns whether it had. The caller
/// must hold the lab's lock.
pub fn revive(lab: &Lab, records: &Records) -> Result<bool> {
    let died = process_file(lab).exists() && process(lab).is_none();
    if died {
        apply(lab, records)?;
    }
    Ok(died)
}

/// Kills the process that emulates impaired links if it is running, and removes its runtime files.
pub fn stop(lab: &Lab) {
    if let Some(process) = process(lab) {
        process.signal(Signal::KILL);
        process.wait_for_exit(RELAY_TIMEOUT);
    }
    for path in [process_file(lab), lab.run_dir().join(SOCKET)] {
        // The file may not exist.
        let _ = std::fs::remove_file(path);
    }
}
