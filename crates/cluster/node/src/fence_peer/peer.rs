//! Which cluster nodes may be the DRBD peer, and whether they can still write.

use std::collections::BTreeSet;

use cluster_api::membership::{NodeStatus, Status};
use cluster_cib::Element;
use cluster_manager_api::{Instance, Level, Report};
use cluster_model::{Attributes, Configuration, Primitive, evaluate};
use drbd_conf::cluster_nodes::{ClusterNode, HostIdentity};

/// The resource manager's configuration, and the reports of the members by their names.
#[derive(Default)]
pub struct Resources {
    configuration: Configuration,
    reports: Vec<(String, Report)>,
}

impl Resources {
    pub fn new(cib: &Element, reports: impl IntoIterator<Item = (String, Report)>) -> Self {
        let configuration = cluster_cib::read(cib, &jiff::ZonedDateTime::now()).configuration;
        Self { configuration, reports: reports.into_iter().collect() }
    }

    fn describe(&self, name: &str, links: &[(String, bool)]) -> ClusterNode {
        ClusterNode {
            name: name.to_owned(),
            links: links.iter().filter_map(|(address, _)| address.parse().ok()).collect(),
            attributes: self.configuration.node(name).map(|node| node.attributes.clone()).unwrap_or_default(),
        }
    }

    /// The primitives that manage the DRBD resource on `node`.
    fn primitives(&self, node: &str, resource: &str) -> Vec<&Primitive> {
        let attributes = self.configuration.node_attributes(node, &Attributes::new(), false);
        let is_it = |primitive: &&Primitive| {
            evaluate(&primitive.parameters, &attributes)
                .get("drbd_resource")
                .is_some_and(|own| own == resource)
        };
        self.configuration.primitives().filter(is_it).collect()
    }

    fn instance(&self, node: &str, primitive: &Primitive) -> Option<&Instance> {
        self.reports.iter().find(|(name, _)| name == node)?.1.get(&primitive.id)
    }

    /// Whether the DRBD resource is stopped on the member `node`. After a restart, it must reconnect before it can be
    /// promoted.
    fn is_stopped(&self, node: &str, resource: &str) -> bool {
        let is_stopped = |primitive: &&Primitive| {
            let there = self.instance(node, primitive);
            there.is_some_and(|instance| instance.at_most() == Level::Stopped && instance.running.is_none())
        };
        let primitives = self.primitives(node, resource);
        !primitives.is_empty() && primitives.iter().all(is_stopped)
    }

    /// Whether one clone runs the DRBD resource on both members.
    fn runs_on_both(&self, members: [&str; 2], resource: &str) -> bool {
        let runs = |node: &str, primitive: &Primitive| {
            self.instance(node, primitive).is_some_and(|instance| instance.level > Level::Stopped)
        };
        let [one, other] = members.map(|node| self.primitives(node, resource));
        one.iter().any(|primitive| {
            other.iter().any(|same| same.id == primitive.id)
                && members.iter().all(|node| runs(node, primitive))
        })
    }
}

/// What the cluster knows of the peer.
#[derive(Debug)]
pub enum Verdict<'a> {
    /// Nothing shows that the peer is a node of this cluster, so the cluster cannot vouch for it.
    Unknown,
    CannotWrite,
    /// These nodes may be the peer, and may still write.
    MayWrite(Vec<&'a NodeStatus>),
}

/// The DRBD peer.
///
/// Invariant: a node that may have been the peer remains a candidate, because reports are incomplete while the
/// coordinator changes.
pub struct Peer {
    host: HostIdentity,
    candidates: BTreeSet<u32>,
}

impl Peer {
    pub fn new(host: HostIdentity) -> Self {
        Self { host, candidates: BTreeSet::new() }
    }

    pub fn host(&self) -> &HostIdentity {
        &self.host
    }

    /// Whether the membership suffices as proof: the peer looks like one of the other nodes, and all of them are out.
    pub fn is_out_with_all_others(&self, status: &Status) -> bool {
        others(status).all(|node| is_out(status, node))
            && !self.identify(status, &Resources::default()).is_empty()
    }

    pub fn judge<'a>(&mut self, status: &'a Status, resources: &Resources) -> Verdict<'a> {
        let resource = &self.host.resource;
        let own = status.nodes.iter().find(|node| node.id == status.node).map_or("", |node| &node.name);
        // Names can mislead, as long as a node has not recorded its host name.
        let running = others(status).filter(|node| resources.runs_on_both([own, &node.name], resource));
        let found = self.identify(status, resources);
        self.candidates.extend(running.map(|node| node.id).chain(found));

        let may_write: Vec<_> = others(status)
            .filter(|node| self.candidates.contains(&node.id))
            .filter(|node| !is_out(status, node) && !resources.is_stopped(&node.name, resource))
            .collect();
        match (self.candidates.is_empty(), may_write.is_empty()) {
            (true, _) => Verdict::Unknown,
            (false, true) => Verdict::CannotWrite,
            (false, false) => Verdict::MayWrite(may_write),
        }
    }

    /// Whether Pacemaker's CIB shows every node that may be the peer as down. `None` if there is no such node.
    pub fn is_down_in(&self, cib: &Element) -> Option<bool> {
        let resources = Resources::new(cib, []);
        let nodes: Vec<_> =
            resources.configuration.nodes.iter().map(|node| resources.describe(&node.name, &[])).collect();
        let found = self.host.find(&nodes);
        (!found.is_empty()).then(|| found.iter().all(|node| is_clean_down(cib, &node.name)))
    }

    /// The ids of the other nodes that have the peer's address or host name.
    fn identify(&self, status: &Status, resources: &Resources) -> Vec<u32> {
        let nodes: Vec<_> = others(status).map(|node| resources.describe(&node.name, &node.links)).collect();
        let found = self.host.find(&nodes);
        others(status)
            .filter(|node| found.iter().any(|it| it.name == node.name))
            .map(|node| node.id)
            .collect()
    }
}

fn others(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    status.nodes.iter().filter(|node| node.id != status.node)
}

/// Whether `node` is outside the membership while this node is allowed to write, which proves that it cannot write.
fn is_out(status: &Status, node: &NodeStatus) -> bool {
    !node.is_member && status.write_lease_ms.is_some() && !status.awaits_startup_fencing
}

/// Whether Pacemaker's CIB shows `node` as cleanly stopped or fenced; a lost node is still `expected` as a
/// member. Since 2.1.7, some of these attributes hold timestamps instead of words.
pub fn is_clean_down(cib: &Element, node: &str) -> bool {
    let states = cib.child("status").into_iter().flat_map(|status| status.all("node_state"));
    let Some(state) = states.into_iter().find(|state| state.get("uname") == Some(node)) else { return false };
    let is = |name: &str, wanted: &[&str]| state.get(name).is_some_and(|value| wanted.contains(&value));
    // Without quorum, this node's picture of the others is unreliable.
    cib.get("have-quorum") == Some("1")
        && is("in_ccm", &["false", "0"])
        && is("crmd", &["offline", "0"])
        && is("join", &["down"])
        && is("expected", &["down"])
}
