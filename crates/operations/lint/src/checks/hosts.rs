//! /etc/hosts against the addresses in all other files.
//!
//! A node may well have one address for its name and another for replication, so a mere difference is only a note.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use os::host::is_same_host;

use crate::input::Location;
use crate::model::System;
use crate::model::network::{ipv4, is_address, is_loopback};
use crate::{Code, Report};

/// A node's IP address according to a file other than /etc/hosts, such as DRBD's configuration. Lint compares
/// it with /etc/hosts.
struct Stated<'a> {
    node: &'a str,
    address: Ipv4Addr,
    source: &'static str,
}

/// A host name that the storage configuration uses.
struct Name<'a> {
    at: &'a Location,
    usage: Usage,
}

/// How the configuration uses a host name.
#[derive(Clone, Copy, PartialEq)]
enum Usage {
    /// The host name only identifies a node, so it does not have to resolve to an address.
    Label,
    /// The host name is that of a server, so clients must be able to resolve it in order to connect.
    Server,
    /// The name is a node's address on the corosync link with this number. Corosync resolves it both to
    /// connect and to listen.
    Link(usize),
}

pub fn check(system: &System, report: &mut Report) {
    if system.network.hosts.is_empty() {
        return;
    }
    let stated = stated_addresses(system);
    for (name, Name { at, usage }) in names(system) {
        if usage != Usage::Label {
            resolution(name, at, usage, system, report);
        }
        for (address, at) in
            system.network.entries(name).into_iter().filter(|(address, _)| !address.is_loopback())
        {
            if let Some((conflict, meant)) = contradiction(name, address, usage, &stated, system) {
                let finding = report.add(
                    Code::HostsWrongAddress,
                    at,
                    format!("{name} is {address} here, but {conflict}"),
                );
                if let Some(meant) = meant {
                    finding.mend(format!("change {address} to {meant}"));
                }
            } else if let Some(other) = stated.iter().find(|other| is_same_host(other.node, name))
                && stated.iter().all(|other| other.address != address)
                && !networks(system).any(|network| network.contains(&address))
            {
                let reason = format!("{name} is {address} here and {} in {}", other.address, other.source);
                report.add(Code::HostsOtherNetwork, at, reason);
            }
        }
    }
}

fn names(system: &System) -> BTreeMap<&str, Name<'_>> {
    let mut names = BTreeMap::new();
    // Later uses replace earlier ones.
    let mut add = |name, at, usage| {
        names.insert(name, Name { at, usage });
    };
    for (name, entries) in &system.network.hosts {
        // A local name is checked even if no file uses it, if its address looks like a mistyped private one.
        let is_suspect =
            |address| networks(system).any(|network| corrected(address, network.addr()).is_some());
        if let Some((_, at)) = entries.iter().find(|(address, _)| ipv4(*address).is_some_and(is_suspect))
            && !name.contains('.')
        {
            add(name.as_str(), at, Usage::Label);
        }
    }
    for node in system.network.hostname.iter().chain(system.cib.iter().flat_map(|cib| &cib.nodes)) {
        add(node.text.as_str(), &node.at, Usage::Label);
    }
    for host in system.drbd.iter().flat_map(|resource| &resource.hosts) {
        add(&host.name, &host.at, Usage::Label);
    }
    for mount in &system.mounts {
        let servers = mount.gluster_source().into_iter().flat_map(|source| source.servers);
        servers.for_each(|server| add(server, &mount.at, Usage::Server));
    }
    for brick in system.gluster.volumes.iter().flat_map(|volume| &volume.bricks) {
        add(&brick.host, &brick.at, Usage::Server);
    }
    for node in system.cluster().into_iter().flat_map(|cluster| &cluster.nodes) {
        add(&node.name, &node.at, Usage::Label);
        for (link, address) in node.addresses.iter().enumerate() {
            add(&address.text, &address.at, Usage::Link(link));
        }
    }
    names.retain(|name, _| !is_address(name) && !is_loopback(name));
    names
}

fn stated_addresses(system: &System) -> Vec<Stated<'_>> {
    let mut stated = Vec::new();
    let mut add = |node, address: Option<_>, source| {
        stated.extend(address.map(|address| Stated { node, address, source }))
    };
    for host in system.drbd.iter().flat_map(|resource| &resource.hosts).filter(|host| host.is_fixed) {
        add(
            &host.name,
            host.address.as_ref().and_then(|(address, _)| ipv4(address.ip())),
            "DRBD's configuration",
        );
    }
    for node in
        system.corosync.iter().flat_map(|cluster| &cluster.nodes).filter(|node| !is_address(&node.name))
    {
        node.addresses.iter().for_each(|address| add(&node.name, address.text.parse().ok(), "corosync.conf"));
    }
    if let Some(own) = &system.network.hostname {
        for interface in &system.network.interfaces {
            add(&own.text, Some(interface.address.addr()), "the network configuration");
        }
    }
    stated
}

fn resolution(name: &str, at: &Location, usage: Usage, system: &System, report: &mut Report) {
    if !system.network.hosts.contains_key(&name.to_ascii_lowercase()) {
        report.add(
            Code::HostsMissingName,
            at,
            format!("{name} is not in /etc/hosts, so reaching it depends on DNS"),
        );
    }
    let entries = system.network.entries(name);
    let Some(&(first, first_at)) = entries.first().filter(|_| matches!(usage, Usage::Link(_))) else {
        return;
    };
    if first.is_loopback() && system.node_names().len() > 1 {
        let reason = format!("cluster node {name} resolves to {first}, where no other node can reach it");
        report.add(Code::HostsLoopback, first_at, reason);
    } else if let Some((other, at)) = entries.iter().find(|(other, _)| *other != first && !system.is_excerpt)
    {
        let reason = format!("cluster node {name} is {other} here and {first} on line {}", first_at.line);
        report.add(Code::HostsAmbiguous, at, reason);
    }
}

/// The widest network that corosync's `bindnetaddr` can stand for. The setting has no netmask, and may be a
/// host's address.
fn bound_network(system: &System) -> Option<Ipv4Net> {
    let address: Ipv4Addr = system.corosync.as_ref()?.get("bindnetaddr")?.text.parse().ok()?;
    let zeros = address.to_bits().trailing_zeros() as u8;
    Ipv4Net::new(address, if zeros < 8 { 16 } else { 32 - zeros }).ok()
}

fn networks(system: &System) -> impl Iterator<Item = Ipv4Net> {
    let of_interfaces = system.network.interfaces.iter().map(|interface| interface.address.trunc());
    of_interfaces.chain(system.network.subnets.iter().copied()).chain(bound_network(system))
}

/// Guesses the private address that was meant if `address` is public only through a typo. That is assumed if
/// its first three octets differ from those of the private address `model` in just the first or the second.
pub fn corrected(address: Ipv4Addr, model: Ipv4Addr) -> Option<Ipv4Addr> {
    let [a, b, c, host] = address.octets();
    let [x, y, z, _] = model.octets();
    let is_public = !address.is_private() && !address.is_documentation() && !address.is_loopback();
    (is_public && model.is_private() && (a == x || b == y) && c == z).then(|| Ipv4Addr::new(x, y, z, host))
}

/// If other files contradict a line of /etc/hosts, returns the contradiction and the address that was
/// probably meant.
fn contradiction(
    name: &str,
    address: Ipv4Addr,
    usage: Usage,
    stated: &[Stated<'_>],
    system: &System,
) -> Option<(String, Option<Ipv4Addr>)> {
    let mut own = stated.iter().filter(|other| is_same_host(other.node, name));
    if own.clone().any(|other| other.address == address) {
        return None;
    }
    let is_on_known_network = networks(system).any(|network| network.contains(&address));
    let typo = |model| corrected(address, model).filter(|_| !is_on_known_network);
    let is_same_subnet = |other: Ipv4Addr| match system.network.interface_to(other) {
        Some(interface) => interface.address.contains(&address),
        None => other.octets()[..3] == address.octets()[..3],
    };
    if let Some(other) = own.find(|other| is_same_subnet(other.address) || typo(other.address).is_some()) {
        return Some((format!("{} in {}", other.address, other.source), Some(other.address)));
    }
    if let Some((network, meant)) = networks(system).find_map(|net| Some((net.addr(), typo(net.addr())?))) {
        return Some((format!("that is a public address, and the network is {network}"), Some(meant)));
    }
    let bound =
        bound_network(system).filter(|network| usage == Usage::Link(0) && !network.contains(&address))?;
    Some((format!("corosync.conf puts the cluster on the network {}", bound.addr()), None))
}
