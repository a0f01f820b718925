//! Renders the topology as text: each network is a vertical line to which servers attach.

use std::fmt::Write as _;

use super::{Interface, ServerView, Topology, VolumeView};

/// The number of text columns between the vertical lines that represent adjacent networks in the ASCII
/// topology.
const PITCH: usize = 3;

/// Renders the topology as ASCII art.
pub fn draw(topology: &Topology) -> String {
    let mut text = format!("lab {}: {}\n", topology.lab, topology.summary());
    legend(&mut text, topology);
    for server in &topology.servers {
        draw_server(&mut text, topology, server);
    }
    section(&mut text, "volumes without a server", topology.volumes.iter().map(describe_volume));
    let forwards = topology.forwards.iter();
    section(
        &mut text,
        "forwards",
        forwards.map(|forward| {
            format!(
                "port {} of this machine's loopback -> {}:{}",
                forward.port, forward.server, forward.server_port
            )
        }),
    );
    let commands: Vec<String> = topology.faults.iter().map(|fault| fault.words.join(" ")).collect();
    let width = commands.iter().map(|words| words.chars().count()).max().unwrap_or_default();
    section(
        &mut text,
        "faults in force",
        topology
            .faults
            .iter()
            .zip(&commands)
            .map(|(fault, words)| format!("({}) {words:width$}  {}", fault.number, fault.meaning)),
    );
    text
}

/// Writes the header of the text topology: each network's name and address ranges, above the vertical line
/// that represents it.
fn legend(text: &mut String, topology: &Topology) {
    if topology.networks.is_empty() {
        return;
    }
    text.push('\n');
    let end = topology.networks.len() * PITCH;
    let width =
        topology.networks.iter().map(|network| network.label.chars().count()).max().unwrap_or_default();
    for (index, network) in topology.networks.iter().enumerate() {
        let lines = rails(topology, index);
        let lead = end - (index + 1) * PITCH + width;
        let mut line = format!("{lines}{:lead$}  {}", network.label, network.cidr);
        if let Some(v6) = network.cidr_v6 {
            let _ = write!(line, "  {v6}");
        }
        if network.cut {
            line.push_str("  CUT");
        }
        mark(&mut line, &network.faults);
        push(text, &line);
    }
}

/// Returns the ASCII art for the vertical lines of the first `count` networks: `|` normally, `:` for a cut
/// network.
fn rails(topology: &Topology, count: usize) -> String {
    let pad = " ".repeat(PITCH - 1);
    topology
        .networks
        .iter()
        .take(count)
        .map(|network| format!("{}{pad}", if network.cut { ':' } else { '|' }))
        .collect()
}

fn draw_server(text: &mut String, topology: &Topology, server: &ServerView) {
    let lines = rails(topology, topology.networks.len());
    push(text, &lines);
    let mut line = format!("{lines}{}  {}  {}", server.name, server.status, server.flavor);
    mark(&mut line, &server.faults);
    push(text, &line);
    for interface in &server.interfaces {
        let mut line = format!("{}{}", cable(topology, interface), addresses(interface));
        mark(&mut line, &interface.faults);
        push(text, &line);
    }
    for disk in &server.volumes {
        push(text, &format!("{lines}  {}", describe_volume(disk)));
    }
}

/// Returns the ASCII art that connects a network's vertical line to an interface, such as `|  o--|--`.
fn cable(topology: &Topology, interface: &Interface) -> String {
    let mut line = String::new();
    for (index, network) in topology.networks.iter().enumerate() {
        let (rail, pad) = match index.cmp(&interface.segment) {
            std::cmp::Ordering::Less => (if network.cut { ':' } else { '|' }, ' '),
            std::cmp::Ordering::Equal => ('o', '-'),
            std::cmp::Ordering::Greater => (if network.cut { ':' } else { '|' }, '-'),
        };
        line.push(rail);
        line.extend(std::iter::repeat_n(pad, PITCH - 1));
    }
    // An `x` marks a pulled cable.
    line + if interface.unplugged { "x " } else { "- " }
}

fn addresses(interface: &Interface) -> String {
    let mut text = format!("{}  {:15}", interface.name, interface.address.to_string());
    if let Some(v6) = interface.address_v6 {
        let _ = write!(text, "  {v6}");
    }
    if let Some(mbit_per_s) = interface.mbit_per_s {
        let _ = write!(text, "  {mbit_per_s} Mb/s");
    }
    if interface.unplugged {
        text.push_str("  UNPLUGGED");
    }
    text
}

fn describe_volume(disk: &VolumeView) -> String {
    let mut text = disk.device.as_ref().map_or(String::new(), |device| format!("{device}  "));
    let _ = write!(text, "{}  {} GB {}", disk.name, disk.size_gib, disk.kind);
    mark(&mut text, &disk.faults);
    text
}

/// Appends fault numbers to a line, as in `  (1) (3)`.
fn mark(line: &mut String, faults: &[usize]) {
    if !faults.is_empty() {
        line.truncate(line.trim_end().len());
        line.push(' ');
    }
    for fault in faults {
        let _ = write!(line, " ({fault})");
    }
}

fn section(text: &mut String, title: &str, lines: impl Iterator<Item = String>) {
    let mut lines = lines.peekable();
    if lines.peek().is_some() {
        let _ = write!(text, "\n{title}:\n");
    }
    for line in lines {
        push(text, &format!("  {line}"));
    }
}

fn push(text: &mut String, line: &str) {
    text.push_str(line.trim_end());
    text.push('\n');
}
