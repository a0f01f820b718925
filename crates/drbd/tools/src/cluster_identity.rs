//! Records in the CIB which DRBD host a cluster node is, and reads those records. It uses Pacemaker's tools, which
//! Lockstep also provides.

use std::ffi::OsString;
use std::io::read_to_string;
use std::process::{Command, Stdio};
use std::time::Duration;

use cluster_cib::Element;
use drbd_conf::cluster_nodes::{ClusterNode, HOST_ATTRIBUTE, HostIdentity, address_attribute};
use drbd_conf::model::{HostSelector, Resource};
use os::host::is_same_host;

/// The tools wait for a coordinator, which must not make a monitor time out.
const TOOL_TIMEOUT: Duration = Duration::from_secs(4);

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The cluster manager's command-line tools.
#[derive(Default)]
pub struct ClusterTools {
    path: Option<OsString>,
}

impl ClusterTools {
    /// The tools in `path`, or else in this process's `PATH`.
    pub fn new(path: Option<OsString>) -> Self {
        Self { path }
    }

    pub fn own_name(&self) -> Option<String> {
        Some(self.run("crm_node", &["--name"])?.trim().to_owned()).filter(|name| !name.is_empty())
    }

    /// The nodes in the CIB, or `None` if the cluster does not answer.
    pub fn nodes(&self) -> Option<Vec<ClusterNode>> {
        let cib = Element::parse(&self.run("cibadmin", &["--query"])?).ok()?;
        let nodes = cluster_cib::read(&cib, &jiff::ZonedDateTime::now()).configuration.nodes.into_iter();
        let described =
            nodes.map(|node| ClusterNode { name: node.name, links: Vec::new(), attributes: node.attributes });
        Some(described.collect())
    }

    /// Returns whether the cluster has stored the permanent node attribute.
    fn set(&self, node: &str, name: &str, value: &str) -> bool {
        self.run("crm_attribute", &["-l", "forever", "-N", node, "-n", name, "-v", value]).is_some()
    }

    /// The tool's output, if it succeeds in time.
    fn run(&self, tool: &str, arguments: &[&str]) -> Option<String> {
        let mut command = Command::new(tool);
        command.args(arguments).envs(self.path.iter().map(|path| ("PATH", path)));
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
        let stdout = child.stdout.take()?;
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(read_to_string(stdout)));
        let output = receiver.recv_timeout(TOOL_TIMEOUT);
        if output.is_err() {
            let _ = child.kill();
        }
        child.wait().ok().filter(|status| status.success()).and(output.ok()?.ok())
    }
}

/// This machine, as the cluster and as DRBD know it.
pub struct LocalNode {
    name: String,
    host_name: String,
    /// The attribute and the address of the `floating` section that applies to this host.
    floating: Option<(String, String)>,
    /// The resource's other host sections.
    peers: Vec<HostIdentity>,
}

impl LocalNode {
    /// `resource` is `None` if drbd.conf does not have it.
    pub fn new(name: String, host_name: String, resource: Option<&Resource>) -> Self {
        let mut floating = None;
        let mut peers = Vec::new();
        if let Some(Resource { name, hosts, .. }) = resource {
            for host in hosts {
                if !host.applies_to(&host_name) {
                    peers.push(HostIdentity::of(&name.text, host));
                } else if let (HostSelector::Floating, Some(address)) = (&host.selector, &host.address) {
                    floating = Some((address_attribute(&name.text), address.ip.to_string()));
                }
            }
        }
        Self { name, host_name, floating, peers }
    }

    /// Whether the node's name does not tell other nodes which DRBD host it is.
    pub fn needs_record(&self) -> bool {
        self.floating.is_some() || !is_same_host(&self.name, &self.host_name)
    }

    /// Brings the node's attributes up to date. Returns whether they are.
    pub fn record(&self, tools: &ClusterTools) -> bool {
        let Some(nodes) = tools.nodes() else { return false };
        self.changes(&nodes).into_iter().all(|(name, value)| tools.set(&self.name, name, value))
    }

    fn changes(&self, nodes: &[ClusterNode]) -> Vec<(&str, &str)> {
        let own = nodes.iter().find(|node| node.name == self.name);
        let known_as = own.map_or(&*self.name, ClusterNode::host_name);
        let host = (!is_same_host(known_as, &self.host_name)).then_some((HOST_ATTRIBUTE, &*self.host_name));
        let address = self
            .floating
            .iter()
            .filter(|(name, address)| own.and_then(|own| own.attributes.get(name)) != Some(address))
            .map(|(name, address)| (name.as_str(), address.as_str()));
        host.into_iter().chain(address).collect()
    }

    /// Whether a peer may be among the space-separated node names in `listed`. Unless each of the other hosts is known
    /// to be a certain node, any other node may be one.
    pub fn may_have_peer_in(&self, listed: &str, nodes: impl FnOnce() -> Option<Vec<ClusterNode>>) -> bool {
        let listed: Vec<_> = listed.split_whitespace().filter(|node| *node != self.name).collect();
        if listed.is_empty() {
            return false;
        }
        let mut others = nodes().unwrap_or_default();
        others.retain(|node| node.name != self.name);
        let may_be_listed = |peer: &HostIdentity| {
            let found = peer.find(&others);
            found.is_empty() || found.iter().any(|node| listed.contains(&&*node.name))
        };
        self.peers.is_empty() || self.peers.iter().any(may_be_listed)
    }
}

#[cfg(test)]
mod tests {
    use drbd_conf::cluster_nodes::{ClusterNode, HOST_ATTRIBUTE, HostIdentity};

    use super::LocalNode;

    /// The node `name`, which is the host `a` and has the peer `b`.
    fn local(name: &str) -> LocalNode {
        let peers = vec![HostIdentity { names: vec!["b".to_owned()], ..HostIdentity::default() }];
        LocalNode { name: name.to_owned(), host_name: "a".to_owned(), floating: None, peers }
    }

    /// Each word is `NODE`, or `NODE=HOST` if the node has recorded its host name.
    fn nodes(words: &str) -> Vec<ClusterNode> {
        let node = |word: &str| ClusterNode {
            name: word.split('=').next().unwrap().to_owned(),
            links: Vec::new(),
            attributes: word.split('=').skip(1).map(|host| (HOST_ATTRIBUTE.into(), host.into())).collect(),
        };
        words.split(' ').map(node).collect()
    }

    #[test]
    fn a_node_may_be_the_peer_until_another_is_known_to_be() {
        for (own, cluster, listed, expected) in [
            ("a", "a b voter", "a voter", false),
            ("a", "a b voter", "a b", true),
            ("a", "a B.example.org", "a B.example.org", true),
            ("a", "a beta", "a beta", true),
            ("a", "a beta voter", "a voter", true),
            ("a", "a beta=b voter", "a voter", false),
            ("alpha", "alpha beta", "alpha", false),
            ("alpha", "alpha=a beta=b voter", "alpha beta", true),
            ("b", "b a", "b a", true),
            ("a", "a beta=b b=voter", "a beta", true),
            ("a", "a beta=b b=voter", "a b", false),
        ] {
            let found = local(own).may_have_peer_in(listed, || Some(nodes(cluster)));
            assert_eq!(found, expected, "{own} sees {listed} of {cluster}");
        }
        assert!(local("a").may_have_peer_in("a voter", || None));
        let unconfigured = LocalNode { peers: Vec::new(), ..local("a") };
        assert!(unconfigured.may_have_peer_in("a voter", || Some(nodes("a b voter"))));
    }

    #[test]
    fn only_a_missing_or_wrong_record_is_written() {
        assert_eq!(local("A.example.org").changes(&nodes("A.example.org b")), []);
        assert_eq!(local("alpha").changes(&nodes("alpha=a beta")), []);
        assert_eq!(local("alpha").changes(&nodes("alpha beta=b")), [(HOST_ATTRIBUTE, "a")]);
        assert_eq!(local("a").changes(&nodes("a=renamed b")), [(HOST_ATTRIBUTE, "a")]);

        let address = ("drbd-address-r0".to_owned(), "192.168.9.1".to_owned());
        let floating = LocalNode { floating: Some(address.clone()), ..local("a") };
        let mut cluster = nodes("a b");
        assert!(floating.needs_record() && !local("a").needs_record());
        assert_eq!(floating.changes(&cluster), [("drbd-address-r0", "192.168.9.1")]);
        cluster[0].attributes.extend([address]);
        assert_eq!(floating.changes(&cluster), []);
    }
}
