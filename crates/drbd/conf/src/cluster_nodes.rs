//! Which cluster node is a host of drbd.conf. A node's name need not be its `uname -n`, and DRBD may have a network
//! of its own.
//!
//! Such a node has its identity in permanent node attributes, which outlast its failure and a restart of the cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use os::host::is_same_host;

/// The node attribute with the node's `uname -n`. Without it, the node's name counts as its host name.
pub const HOST_ATTRIBUTE: &str = "drbd-host";

/// The node attribute with the address of the `floating` section of `resource` that applies to the node.
pub fn address_attribute(resource: &str) -> String {
    format!("drbd-address-{resource}")
}

/// What identifies a host section.
#[derive(Clone, Debug, Default)]
pub struct HostIdentity {
    pub resource: String,
    pub names: Vec<String>,
    pub address: Option<IpAddr>,
}

/// What is known of a cluster node.
#[derive(Clone, Debug, Default)]
pub struct ClusterNode {
    pub name: String,
    pub links: Vec<IpAddr>,
    /// Its permanent attributes.
    pub attributes: BTreeMap<String, String>,
}

impl ClusterNode {
    pub fn host_name(&self) -> &str {
        self.attributes.get(HOST_ATTRIBUTE).filter(|name| !name.is_empty()).unwrap_or(&self.name)
    }

    fn has_address(&self, resource: &str, address: IpAddr) -> bool {
        let recorded = self.attributes.get(&address_attribute(resource));
        self.links.contains(&address) || recorded.is_some_and(|text| text.parse() == Ok(address))
    }
}

impl HostIdentity {
    pub fn of(resource: &str, host: &crate::model::Host) -> Self {
        Self {
            resource: resource.to_owned(),
            names: host.names.iter().map(|name| name.text.clone()).collect(),
            address: host.address.as_ref().map(|address| address.ip),
        }
    }

    /// The nodes that may be this host; none unless all its names are known in the cluster. An address is better evidence
    /// than a name, and an equal name is better than one that lacks or adds a domain.
    pub fn find<'a>(&self, nodes: &'a [ClusterNode]) -> Vec<&'a ClusterNode> {
        let matching = |is_it: &dyn Fn(&ClusterNode) -> bool| {
            Some(nodes.iter().filter(|node| is_it(node)).collect::<Vec<_>>())
                .filter(|found| !found.is_empty())
        };
        let named = |name: &String| {
            matching(&|node| node.host_name().eq_ignore_ascii_case(name))
                .or_else(|| matching(&|node| is_same_host(node.host_name(), name)))
        };
        self.address
            .and_then(|address| matching(&|node| node.has_address(&self.resource, address)))
            .or_else(|| Some(self.names.iter().map(named).collect::<Option<Vec<_>>>()?.concat()))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterNode, HostIdentity};

    /// Each node is `NAME`, followed by link addresses and `ATTRIBUTE=VALUE`.
    fn find(nodes: &[&str], names: &str, address: &str) -> String {
        let node = |text: &&str| ClusterNode {
            name: text.split(' ').next().unwrap().to_owned(),
            links: text.split(' ').filter_map(|word| word.parse().ok()).collect(),
            attributes: text
                .split(' ')
                .filter_map(|word| word.split_once('='))
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        };
        let nodes: Vec<_> = nodes.iter().map(node).collect();
        let names = names.split(' ').map(str::to_owned).collect();
        let host = HostIdentity { resource: "r0".to_owned(), names, address: address.parse().ok() };
        host.find(&nodes).iter().map(|node| &*node.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_recorded_host_name_replaces_the_nodes_name() {
        assert_eq!(find(&["alpha", "beta"], "srv2.example.org", "192.168.9.2"), "");
        assert_eq!(find(&["alpha", "beta drbd-host=SRV2.example.org"], "srv2.example.org", ""), "beta");
        assert_eq!(find(&["a drbd-host=b", "b drbd-host=a"], "b", ""), "a");
        assert_eq!(find(&["b drbd-host=voter"], "b", ""), "");
        assert_eq!(find(&["a drbd-host=", "b"], "a", ""), "a");
    }

    #[test]
    fn case_and_domain_may_differ() {
        assert_eq!(find(&["a", "b"], "B.example.org", ""), "b");
        assert_eq!(find(&["db", "db.north"], "db.north", ""), "db.north");
        assert_eq!(find(&["db.north"], "db.south", ""), "");
    }

    #[test]
    fn every_node_that_may_be_the_host_is_found() {
        assert_eq!(find(&["db.north", "db.south"], "db", ""), "db.north db.south");
        assert_eq!(find(&["a", "b", "c"], "b c.example.org", ""), "b c");
        assert_eq!(find(&["a", "b"], "b outside", ""), "");
        assert_eq!(find(&["old drbd-host=b", "b"], "b", ""), "old b");
    }

    #[test]
    fn an_address_outweighs_a_name() {
        assert_eq!(find(&["a 10.0.0.2", "b 10.0.0.3"], "b", "10.0.0.2"), "a");
        let floating = ["a drbd-address-r1=fd00::2", "b drbd-address-r0=fd00:0::2"];
        assert_eq!(find(&floating, "fd00::2", "fd00::2"), "b");
    }
}
