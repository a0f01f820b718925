//! The lab's networks: bridges in the lab's own network namespace (the fabric), with one veth pair per server
//! interface.
//!
//! Invariant: no bridge has an address, not even an IPv6 link-local one, and no veth leads to the host's
//! namespace. A lab therefore cannot reach the host's networks or another lab.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use uuid::Uuid;

use crate::bandwidth;
use crate::error::{Context, Error, Result};
use crate::layout::{Lab, NETNS_ROOT};
use crate::netns;
use crate::state::{Network, Records, Server};

/// The name of a bridge without ports. Redirecting a frame to it drops the frame.
const BLACKHOLE: &str = "void";

/// Returns the name of a network's bridge, within the 15 characters that an interface name may have.
pub fn bridge(network: Uuid) -> String {
    format!("br{:08x}", network.as_fields().0)
}

/// Returns the name of the bridge's end of the veth pair that forms a server's interface.
pub fn port(server: Uuid, index: usize) -> String {
    format!("v{:08x}-{index}", server.as_fields().0)
}

/// Returns the name of the ifb device that limits what a server's interface sends.
fn ifb_device(server: Uuid, index: usize) -> String {
    format!("i{:08x}-{index}", server.as_fields().0)
}

/// Returns the name of the veth through which an impaired link's frames are relayed. Its peer takes the place
/// of the server's port on the bridge (see [`crate::link_emulation`]).
pub fn relay_end(server: Uuid, index: usize) -> String {
    format!("w{:08x}-{index}", server.as_fields().0)
}

/// Returns the names of all interfaces in the network namespace of the lab's bridges. Empty if the namespace
/// does not exist.
pub fn interface_names(lab: &Lab) -> Result<BTreeSet<String>> {
    links(lab, &[])
}

/// Returns the MAC address of a server's interface. It is locally administered and stable across reboots.
pub fn mac(server: Uuid, index: usize) -> String {
    let [a, b, c, d, ..] = server.into_bytes();
    format!("02:{index:02x}:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// Runs `program` (`ip` or `tc`) in batch mode on `script`, in the named network namespace.
pub fn batch(program: &str, netns: &str, script: &str) -> Result<()> {
    if script.is_empty() {
        return Ok(());
    }
    let context = || format!("run {program}");
    let mut child = Command::new(program)
        .args(["-n", netns, "-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context(context)?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program exits early, its stderr has the reason.
        let _ = stdin.write_all(script.as_bytes());
    }
    let output = child.wait_with_output().context(context)?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(Error::refused(format!("{program} in {netns}: {}", message.trim())))
}

/// Runs `ip` with these arguments and returns its stdout.
fn ip(words: &[&str]) -> Result<String> {
    let output = Command::new("ip").args(words).stdin(Stdio::null()).output().context(|| "run ip".into())?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(Error::refused(format!("ip {}: {}", words.join(" "), message.trim())))
}

/// Lists the interfaces in the network namespace of the lab's bridges, filtered by the `ip link show`
/// arguments in `kind`. Empty if the namespace does not exist.
fn links(lab: &Lab, kind: &[&str]) -> Result<BTreeSet<String>> {
    let fabric = lab.fabric();
    if !Path::new(NETNS_ROOT).join(&fabric).exists() {
        return Ok(BTreeSet::new());
    }
    let listing = ip(&[&["-n", &fabric, "-brief", "link", "show"], kind].concat())?;
    Ok(listing
        .lines()
        .filter_map(|line| line.split_ascii_whitespace().next())
        .map(|name| name.split('@').next().unwrap_or(name).to_owned())
        .collect())
}

/// Returns the names of the bridges in the lab's network namespace.
fn bridges(lab: &Lab) -> Result<BTreeSet<String>> {
    links(lab, &["type", "bridge"])
}

/// Creates the lab's network namespace (the fabric) and in it the bridges of `networks`, unless they exist.
pub fn ensure<'a>(lab: &Lab, records: &Records, networks: impl Iterator<Item = &'a Network>) -> Result<()> {
    let fabric = lab.fabric();
    let path = Path::new(NETNS_ROOT).join(&fabric);
    if !path.exists() {
        ip(&["netns", "add", &fabric])?;
        netns::inside_path(&path, || {
            std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1")?;
            std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1")
        })
        .or_else(|error| if Path::new("/proc/sys/net/ipv6").exists() { Err(error) } else { Ok(()) })
        .context(|| format!("disable IPv6 in {fabric}"))?;
    }
    let existing = bridges(lab)?;
    let mut script = String::new();
    if !existing.contains(BLACKHOLE) {
        let _ = writeln!(script, "link add {BLACKHOLE} type bridge\nlink set {BLACKHOLE} up\nlink set lo up");
    }
    for network in networks.filter(|network| !existing.contains(&bridge(network.id))) {
        let bridge = bridge(network.id);
        let state = bridge_state(records, network.id);
        // Without a forwarding delay a port passes frames at once. Without snooping, multicast reaches all
        // ports.
        let _ = writeln!(
            script,
            "link add {bridge} type bridge stp_state 0 forward_delay 0 mcast_snooping 0\n\
             link set {bridge} {state}"
        );
    }
    batch("ip", &fabric, &script)
}

/// Returns the link state for a network's bridge: `down` while the network is cut, else `up`.
fn bridge_state(records: &Records, network: Uuid) -> &'static str {
    if records.faults.cuts.contains(&network) { "down" } else { "up" }
}

/// Creates a server's interfaces as eth0, eth1, … in the network namespace of `pid`, with its bandwidth limit
/// and current network faults applied.
pub fn plug(lab: &Lab, records: &Records, server: &Server, pid: i32) -> Result<()> {
    let mut cables = String::new();
    let mut rules = String::new();
    for (index, nic) in server.nics.iter().enumerate() {
        let port = port(server.id, index);
        let bridge = bridge(nic.network);
        let mac = mac(server.id, index);
        let carrier = if nic.unplugged { "down" } else { "up" };
        let _ = writeln!(
            cables,
            "link add {port} type veth peer name eth{index} address {mac} netns {pid}\n\
             link set {port} master {bridge}\nlink set {port} {carrier}"
        );
        let _ = writeln!(rules, "qdisc add dev {port} clsact");
        if let Some(mbit_per_s) = bandwidth::limit(server, nic) {
            cables.push_str(&bandwidth::ifb_commands(&ifb_device(server.id, index)));
            rules.push_str(&bandwidth::tc_commands(&port, &ifb_device(server.id, index), mbit_per_s));
        }
        rules.push_str(&partition_filters(records, server, index));
    }
    if cables.is_empty() {
        return Ok(());
    }
    batch("ip", &lab.fabric(), &cables)?;
    batch("tc", &lab.fabric(), &rules)
}

/// Removes what remains of a server's interfaces in the network namespace of the lab's bridges.
pub fn unplug(lab: &Lab, server: &Server) -> Result<()> {
    if server.nics.is_empty() {
        return Ok(());
    }
    let existing = links(lab, &[])?;
    let script: String = (0..server.nics.len())
        .flat_map(|index| [port(server.id, index), ifb_device(server.id, index), relay_end(server.id, index)])
        .filter(|link| existing.contains(link))
        .map(|link| format!("link del {link}\n"))
        .collect();
    if script.is_empty() {
        return Ok(());
    }
    match batch("ip", &lab.fabric(), &script) {
        // The kernel removes a stopped server's veths asynchronously. Retry with those that remain.
        Err(_) if links(lab, &[])? != existing => unplug(lab, server),
        done => done,
    }
}

/// Sets the carrier of a running server's interface, as if its cable were plugged in or pulled.
pub fn set_carrier(lab: &Lab, server: Uuid, index: usize, up: bool) -> Result<()> {
    let carrier = if up { "up" } else { "down" };
    batch("ip", &lab.fabric(), &format!("link set {} {carrier}\n", port(server, index)))
}

/// Returns the `tc` filters that drop frames to this interface from servers that are partitioned from
/// `receiver`.
fn partition_filters(records: &Records, receiver: &Server, index: usize) -> String {
    let port = port(receiver.id, index);
    let network = receiver.nics[index].network;
    let mut rules = String::new();
    for silence in records.faults.partitions.iter().filter(|silence| silence.to == receiver.id) {
        let Some(sender) = records.server_by_id(silence.from) else { continue };
        for (index, _) in sender.nics.iter().enumerate().filter(|(_, nic)| nic.network == network) {
            let _ = writeln!(
                rules,
                "filter add dev {port} egress protocol all u32 match ether src {} \
                 action mirred egress redirect dev {BLACKHOLE}",
                mac(sender.id, index)
            );
        }
    }
    rules
}

/// Replaces the partition filters of all running servers with those that the records call for.
pub fn apply_partitions(lab: &Lab, records: &Records) -> Result<()> {
    let existing = links(lab, &["type", "veth"])?;
    let mut rules = String::new();
    for receiver in &records.servers {
        for index in 0..receiver.nics.len() {
            let port = port(receiver.id, index);
            if existing.contains(&port) {
                let _ = writeln!(rules, "filter del dev {port} egress");
                rules.push_str(&partition_filters(records, receiver, index));
            }
        }
    }
    match batch("tc", &lab.fabric(), &rules) {
        // The kernel removed a stopped server's veths in the meantime.
        Err(_) if links(lab, &["type", "veth"])? != existing => apply_partitions(lab, records),
        done => done,
    }
}

/// Sets the bridges of cut networks down and all others up.
pub fn apply_cuts(lab: &Lab, records: &Records) -> Result<()> {
    let existing = bridges(lab)?;
    let script: String = records
        .networks
        .iter()
        .map(|network| (bridge(network.id), bridge_state(records, network.id)))
        .filter(|(bridge, _)| existing.contains(bridge))
        .map(|(bridge, state)| format!("link set {bridge} {state}\n"))
        .collect();
    batch("ip", &lab.fabric(), &script)
}

/// Removes a network's bridge, if it exists.
pub fn remove_bridge(lab: &Lab, network: Uuid) -> Result<()> {
    let bridge = bridge(network);
    if bridges(lab)?.contains(&bridge) {
        batch("ip", &lab.fabric(), &format!("link del {bridge}\n"))?;
    }
    Ok(())
}

/// Removes the network namespace that holds the lab's bridges, and with it all interfaces in it.
pub fn remove(lab: &Lab) -> Result<()> {
    let fabric = lab.fabric();
    if Path::new(NETNS_ROOT).join(&fabric).exists() {
        ip(&["netns", "del", &fabric])?;
    }
    Ok(())
}
