//! What the files say, with locations. Readers report what is wrong with the form of a file; `checks` judge its meaning.

pub mod cib;
pub mod cluster;
pub mod drbd;
pub mod firewall;
pub mod gluster;
pub mod mounts;
pub mod network;
pub mod sshd;

use crate::input::{Location, Root};
use crate::{Code, Product, Report};

/// The largest number of items of one kind, such as nodes or bricks, that `lockstep lint` checks. The limit
/// exists because many checks take quadratic time.
const ITEMS_MAX: usize = 1024;

/// The parsed configuration of one server.
pub struct System {
    pub drbd: Vec<drbd::Resource>,
    pub corosync: Option<cluster::Cluster>,
    pub cman: Option<cluster::Cluster>,
    pub cib: Option<cib::Cib>,
    pub gluster: gluster::Pool,
    pub mounts: Vec<mounts::Mount>,
    pub network: network::Network,
    pub firewalls: Vec<firewall::Firewall>,
    pub sshd: sshd::Sshd,
    /// Whether `lockstep tls install` has been run.
    pub has_node_certificate: bool,
    /// Whether the configuration was extracted from a runbook. Its files may then be incomplete, and may
    /// belong to different servers.
    pub is_excerpt: bool,
}

impl System {
    pub fn read(root: &Root, report: &mut Report) -> Self {
        let cib = report.about(Product::Cluster, |report| cib::read(root, report));
        Self {
            drbd: report.about(Product::Drbd, |report| drbd::read(root, report)),
            corosync: report.about(Product::Cluster, |report| cluster::read_corosync(root, report)),
            cman: report.about(Product::Cluster, |report| cluster::read_cman(root, report)),
            gluster: report.about(Product::Gluster, |report| gluster::read(root, report)),
            mounts: mounts::read(root, cib.as_ref(), report),
            network: network::read(root, report),
            firewalls: firewall::read(root, report),
            sshd: sshd::read(root),
            has_node_certificate: !root.glob("/etc/lockstep/tls/node.pem").is_empty(),
            cib,
            is_excerpt: false,
        }
    }

    /// Whether the cluster runs under cman (cluster.conf) rather than plain corosync. Pacemaker's
    /// `cluster-infrastructure` decides; without it, a corosync.conf with a node list rules cman out, because
    /// such files came later.
    pub fn uses_cman(&self) -> bool {
        let stack = self.cib.as_ref().and_then(|cib| cib.property("cluster-infrastructure"));
        let is_old = self.corosync.as_ref().is_none_or(|corosync| corosync.nodes.is_empty());
        self.cman.is_some() && stack.map_or(is_old, |stack| stack.text == "cman")
    }

    /// The cluster membership configuration in effect: cluster.conf under cman, and corosync.conf otherwise.
    pub fn cluster(&self) -> Option<&cluster::Cluster> {
        if self.uses_cman() { self.cman.as_ref() } else { self.corosync.as_ref() }
    }

    /// The names of the cluster's nodes: from the membership configuration, else from the CIB, else from
    /// DRBD.
    pub fn node_names(&self) -> Vec<&str> {
        let sources: [Vec<&str>; 3] = [
            self.cluster().iter().flat_map(|cluster| &cluster.nodes).map(|node| &*node.name).collect(),
            self.cib.iter().flat_map(|cib| &cib.nodes).map(|node| &*node.text).collect(),
            self.drbd.iter().take(1).flat_map(|resource| &resource.hosts).map(|host| &*host.name).collect(),
        ];
        sources.into_iter().find(|names| !names.is_empty()).unwrap_or_default()
    }

    /// Whether the configuration being linted is meant for Lockstep's cluster daemon: a DRBD `fence-peer`
    /// handler or the provider of a resource agent names `lockstep`.
    pub fn uses_lockstep(&self) -> bool {
        let mut handlers = self.drbd.iter().filter_map(|resource| resource.get("fence-peer"));
        handlers.any(|handler| handler.text.contains("lockstep"))
            || self
                .cib
                .iter()
                .flat_map(|cib| &cib.primitives)
                .any(|primitive| primitive.provider == "lockstep")
    }

    /// Whether the configuration being linted uses the DLM: the CIB has a `controld` resource, or a mount
    /// needs the DLM.
    pub fn uses_dlm(&self) -> bool {
        self.cib.as_ref().is_some_and(|cib| cib.of_agent("controld").next().is_some())
            || self.mounts.iter().any(mounts::Mount::needs_dlm)
    }
}

/// The value of a setting in a configuration file being linted, with the file and line where it is set.
#[derive(Clone, Debug)]
pub struct Value {
    pub text: String,
    pub at: Location,
}

impl Value {
    pub fn new(text: &str, at: Location) -> Self {
        Self { text: text.to_owned(), at }
    }

    /// Parses the setting's text as an unsigned number. Returns `None` unless it fits in 32 bits, so that
    /// callers can add or multiply two values without overflow.
    pub fn number(&self) -> Option<u64> {
        self.text.parse::<u32>().ok().map(u64::from)
    }

    pub fn is_on(&self) -> bool {
        cluster_cib::is_yes(&self.text)
    }
}

/// Whether `count` items are few enough to check. Adds a finding if they are not.
pub fn is_within_limit(count: usize, what: &str, at: &Location, report: &mut Report) -> bool {
    if count > ITEMS_MAX {
        let reason = format!("there are {count} {what}, more than the {ITEMS_MAX} that can be checked");
        report.add(Code::Unreadable, at, reason).mend("check a copy with a part of them");
    }
    count <= ITEMS_MAX
}
