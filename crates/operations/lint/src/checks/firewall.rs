//! Firewall rules against the ports that the configuration needs.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use crate::model::System;
use crate::model::firewall::{Dialect, Packet};
use crate::{Code, Report};

const DLM_PORT: u16 = 21064;
const DLM_TLS_PORT: u16 = 21065;

/// The ports on which bricks listened before GlusterFS 3.4.
const OLD_BRICK_PORTS: RangeInclusive<u16> = 24009..=24108;

/// A network service on the checked server that other servers connect to, so the firewall must let it
/// through.
struct Service {
    name: String,
    protocol: &'static str,
    /// The network service counts as reachable if the firewall leaves any of these ports open.
    ports: Vec<RangeInclusive<u16>>,
    /// The name and address of each server that uses this network service, including the checked server.
    members: Vec<(String, String)>,
    /// Whether the configuration proves that this network service is needed. If not, a blocked port is only a
    /// note.
    is_certain: bool,
}

impl Service {
    fn new(name: &str, protocol: &'static str, port: u16, members: &[(String, String)]) -> Self {
        Self {
            name: name.into(),
            protocol,
            ports: std::iter::once(port..=port).collect(),
            members: members.into(),
            is_certain: true,
        }
    }
}

pub fn check(system: &System, report: &mut Report) {
    // Loopback, containers, virtual machines and VPNs.
    let internal =
        regex!("^(lo$|docker|br-|veth|virbr|lx[cd]br|cni|cali|flannel|podman|tun|tap|wg|tailscale|[$@])");
    for (interface, at) in system.firewalls.iter().flat_map(|firewall| firewall.open_interfaces()) {
        if !internal.is_match(interface) {
            let reason = format!(
                "all traffic on {interface} is accepted: every host on that network can reach every port"
            );
            report.add(Code::FirewallOpenInterface, at, reason);
        }
    }
    if !system.is_excerpt {
        let services = [drbd_services(system), cluster_services(system), gluster_services(system)];
        services.iter().flatten().for_each(|service| reachability(service, system, report));
    }
}

fn drbd_services(system: &System) -> Vec<Service> {
    let network = &system.network;
    let services = system.drbd.iter().filter_map(|resource| {
        let hosts = resource.hosts.iter().filter_map(|host| Some((&host.name, host.address.as_ref()?.0)));
        let members: Vec<_> =
            hosts.clone().map(|(name, address)| (name.clone(), address.ip().to_string())).collect();
        let own = hosts.filter(|(name, _)| network.hostname.is_none() || network.is_this_host(name));
        let ports: Vec<_> = own.map(|(_, address)| address.port()..=address.port()).collect();
        let service = Service::new(
            &format!("DRBD resource {}", resource.name),
            "tcp",
            *ports.first()?.start(),
            &members,
        );
        Some(Service { ports, ..service })
    });
    services.collect()
}

fn cluster_services(system: &System) -> Vec<Service> {
    let Some(cluster) = system.cluster().filter(|cluster| cluster.nodes.len() != 1) else {
        return Vec::new();
    };
    let nodes = cluster
        .nodes
        .iter()
        .filter_map(|node| Some((node.name.clone(), node.addresses.first()?.text.clone())));
    let members: Vec<_> = nodes.collect();
    let port = cluster.get("mcastport").and_then(|port| port.text.parse().ok()).unwrap_or(cluster_conf::PORT);
    let protocol =
        if cluster.get("knet_transport").is_some_and(|t| t.text == "sctp") { "sctp" } else { "udp" };
    let mut services = vec![Service::new("corosync", protocol, port, &members)];
    if system.uses_dlm() {
        // With several links the DLM may use SCTP.
        let is_certain = cluster.nodes.iter().all(|node| node.addresses.len() < 2);
        services.push(Service {
            is_certain,
            ..Service::new("the lock manager (DLM)", "tcp", DLM_PORT, &members)
        });
        if system.has_node_certificate {
            services.push(Service::new("the lock manager (DLM) with TLS", "tcp", DLM_TLS_PORT, &members));
        }
    }
    if system.uses_lockstep() {
        // Lockstep's agents also run under Pacemaker.
        services.push(Service {
            is_certain: false,
            ..Service::new("Lockstep's cluster daemon", "tcp", port, &members)
        });
    }
    services
}

fn gluster_services(system: &System) -> Vec<Service> {
    let pool = &system.gluster;
    let hosts = pool
        .volumes
        .iter()
        .flat_map(|volume| &volume.bricks)
        .map(|brick| (brick.host.clone(), brick.host.clone()));
    let members = Vec::from_iter(hosts.collect::<std::collections::BTreeSet<_>>());
    if members.len() < 2 {
        return Vec::new();
    }
    let mut bricks = Service::new("GlusterFS's bricks", "tcp", 0, &members);
    bricks.ports = vec![pool.brick_ports.clone()];
    if pool.volumes.iter().all(|volume| volume.text("op-version").is_none()) {
        bricks.ports.push(OLD_BRICK_PORTS);
    }
    vec![Service::new("glusterd", "tcp", pool.port, &members), bricks]
}

fn reachability(service: &Service, system: &System, report: &mut Report) {
    let network = &system.network;
    let is_ipv6 = |address: &str| {
        address.contains(':') || network.hosts.contains_key(address) && network.resolve(address).is_none()
    };
    if service.members.iter().any(|(_, address)| is_ipv6(address)) {
        return;
    }
    let peers = service.members.iter().filter(|(name, _)| !network.is_this_host(name));
    let mut sources: Vec<_> = peers.map(|(_, address)| network.resolve(address)).collect();
    // If this host was not recognised among the members, one that is blocked may be itself.
    let tolerated = usize::from(sources.len() > 1 && sources.len() == service.members.len());
    if service.members.is_empty() {
        sources.push(None);
    }
    // Which of several rule sets is loaded is unknown, so all must agree.
    let blocker = |source: Option<Ipv4Addr>| {
        let interface = source.and_then(|source| network.interface_to(source)?.name.as_deref());
        let packets = service.ports.iter().map(|ports| Packet {
            protocol: service.protocol,
            ports: ports.clone(),
            source,
            interface,
        });
        let verdicts =
            packets.flat_map(|packet| system.firewalls.iter().map(move |firewall| firewall.blocker(&packet)));
        Some((source, *verdicts.collect::<Option<Vec<_>>>()?.first()?))
    };
    let remote = sources.into_iter().filter(|source| !source.is_some_and(|source| source.is_loopback()));
    let Some((source, at)) = remote.filter_map(blocker).nth(tolerated) else { return };
    let from = source.map_or("the other servers".into(), |source| source.to_string());
    let protocol = service.protocol;
    let ports = port_range(&service.ports[0], '-');
    let reason = format!("this blocks {protocol} port {ports} from {from}, needed by {}", service.name);
    let mend = opening(system.firewalls[0].dialect, service, source);
    report.add(Code::FirewallBlocksPort, at, reason).mend(mend).note_if(!service.is_certain);
}

fn port_range(ports: &RangeInclusive<u16>, separator: char) -> String {
    let low = ports.start();
    let high = ports.end();
    if low == high { low.to_string() } else { format!("{low}{separator}{high}") }
}

fn opening(dialect: Dialect, service: &Service, source: Option<Ipv4Addr>) -> String {
    let protocol = service.protocol;
    let source = source.map_or("PEER".into(), |source| source.to_string());
    let [colon, dash] = [':', '-'].map(|separator| port_range(&service.ports[0], separator));
    match dialect {
        Dialect::Iptables => format!(
            "add a rule like `-A INPUT -s {source} -p {protocol} --dport {colon} -j ACCEPT` for each peer, above any that rejects"
        ),
        Dialect::Ufw => format!(
            "run `ufw allow from {source} to any port {colon} proto {protocol}`, and so for each peer"
        ),
        Dialect::Nftables => {
            format!("add a rule like `ip saddr {source} {protocol} dport {dash} accept` for each peer")
        }
        Dialect::Firewalld => {
            format!("run `firewall-cmd --permanent --add-port={dash}/{protocol}` and reload")
        }
    }
}
