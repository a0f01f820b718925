//! Whether DRBD's fence-peer handler can find each host among the cluster's nodes.

use drbd_conf::cluster_nodes::{ClusterNode, HOST_ATTRIBUTE, HostIdentity, address_attribute};

use crate::model::System;
use crate::model::drbd::{Host, Resource};
use crate::model::network::is_address;
use crate::text::list;
use crate::{Code, Report};

#[derive(Clone, Copy, PartialEq)]
enum Handler {
    Lockstep,
    /// crm-fence-peer.sh, which does not know the cluster's links.
    Linbit,
    Other,
}

impl Handler {
    fn of(resource: &Resource) -> Self {
        let is_pair = resource.hosts.len() == 2 && resource.hosts.iter().all(|host| host.is_fixed);
        match resource.get("fence-peer").map_or("", |handler| &handler.text) {
            text if text.contains("crm-fence-peer") => {
                if is_pair && resource.fencing().is_some() {
                    Self::Linbit
                } else {
                    Self::Other
                }
            }
            text if text.contains("lockstep") => Self::Lockstep,
            _ => Self::Other,
        }
    }
}

pub fn check(resource: &Resource, system: &System, report: &mut Report) {
    let names = node_names(system);
    let handler = Handler::of(resource);
    if names.is_empty() {
        return;
    }
    let nodes = nodes(&names, resource, system, handler);
    for host in resource.hosts.iter().filter(|host| host.is_fixed || handler == Handler::Lockstep) {
        let address = host.address.as_ref().map(|(address, _)| address.ip());
        let identity = HostIdentity {
            resource: resource.name.clone(),
            names: host.name.split(' ').map(str::to_owned).collect(),
            address,
        };
        let (reason, advice) = match &identity.find(&nodes)[..] {
            [] => (
                format!("none of the cluster's nodes is known to be {}: {}", host.name, list(&names)),
                advice(resource, host),
            ),
            found @ [_, _, ..] if host.is_fixed && found.iter().all(|node| node.links.is_empty()) => (
                format!("several nodes may be {}: {}", host.name, list(found.iter().map(|node| &node.name))),
                format!(
                    "for each, run `crm_attribute --node NODE --name {HOST_ATTRIBUTE} --update HOST` with its `uname -n`"
                ),
            ),
            _ => continue,
        };
        if handler == Handler::Other || is_recorded_later(resource, system) {
            report.add(Code::DrbdHostNotInCluster, &host.at, reason).note_if(true);
        } else if resource.get("fence-peer").is_some_and(|it| it.text.contains("--fencing-attribute")) {
            report.add(Code::DrbdHostNotInCluster, &host.at, reason);
        } else {
            report.add(Code::DrbdPeerUnknownToCluster, &host.at, reason).mend(advice);
        }
    }
}

/// Empty without a cluster, or if its nodes take their names from DNS and no CIB lists them.
fn node_names(system: &System) -> Vec<&str> {
    let names = system.node_names();
    if system.cluster().is_some() && !names.iter().any(|name| is_address(name)) {
        return names;
    }
    let from_cib: Vec<_> = system.cib.iter().flat_map(|cib| &cib.nodes).map(|node| &*node.text).collect();
    if from_cib.iter().any(|name| is_address(name)) { Vec::new() } else { from_cib }
}

/// The nodes as `handler` sees them.
fn nodes(names: &[&str], resource: &Resource, system: &System, handler: Handler) -> Vec<ClusterNode> {
    let network = &system.network;
    let is_drbd_host =
        !system.is_excerpt && resource.hosts.iter().any(|host| network.is_this_host(&host.name));
    let mut nodes = Vec::new();
    for &name in names {
        let attributes = system.cib.as_ref().map(|cib| cib.attributes_of(name)).unwrap_or_default();
        nodes.push(ClusterNode { name: name.to_owned(), links: Vec::new(), attributes });
    }
    for configured in system.cluster().into_iter().flat_map(|cluster| &cluster.nodes) {
        let addresses = configured.addresses.iter();
        let mut local = addresses.clone().filter_map(|link| network.resolve(&link.text));
        if is_drbd_host && local.any(|link| network.interfaces.iter().any(|own| own.address.addr() == link)) {
            // This server must not be taken for the host whose name it has in the cluster.
            nodes.retain(|node| node.name != configured.name || network.is_this_host(node.host_name()));
        }
        if handler != Handler::Linbit {
            // The links stand alone, because a node without a name in corosync.conf has another one in the CIB.
            let links = addresses.filter_map(|link| link.text.parse().ok()).collect();
            nodes.push(ClusterNode { links, ..ClusterNode::default() });
        }
    }
    nodes
}

/// Whether Lockstep's agent has yet to run. It then records which host each node is.
fn is_recorded_later(resource: &Resource, system: &System) -> bool {
    system.cib.as_ref().is_some_and(|cib| {
        !cib.is_live && cib.manager_of(&resource.name).is_some_and(|agent| agent.provider == "lockstep")
    })
}

fn advice(resource: &Resource, host: &Host) -> String {
    let (attribute, value) = match &host.address {
        Some((address, _)) if host.is_floating => {
            (address_attribute(&resource.name), address.ip().to_string())
        }
        _ if host.is_fixed => (HOST_ATTRIBUTE.to_owned(), host.name.clone()),
        _ => (HOST_ATTRIBUTE.to_owned(), "HOST".to_owned()),
    };
    format!(
        "if it is a node, run `crm_attribute --node NODE --name {attribute} --update {value}`; ocf:lockstep:drbd does \
         that when it runs there"
    )
}
