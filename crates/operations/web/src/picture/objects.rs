//! One object for the subjects with which several nodes describe the same thing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use observe::metric::{self, Metric};
use observe::{Kind, Severity, Subject};

use super::nodes::Nodes;
use crate::collect::{self, Report};
use crate::rates::Rates;

/// An object as one node sees it, or last saw it.
pub struct View {
    node: usize,
    is_live: bool,
    report: Arc<Report>,
    subject: usize,
}

impl View {
    pub fn node(&self) -> usize {
        self.node
    }

    pub fn is_live(&self) -> bool {
        self.is_live
    }

    pub fn subject(&self) -> &Subject {
        &self.report.subjects()[self.subject]
    }

    pub fn rates(&self) -> &Rates {
        &self.report.rates()[self.subject]
    }

    /// A property, or the empty string.
    pub fn get(&self, key: &str) -> &str {
        self.subject().properties.get(key).map_or("", String::as_str)
    }

    pub fn labelled<'a>(
        &'a self,
        metric: &'a Metric,
        label: &'a str,
    ) -> impl Iterator<Item = (&'a str, u64)> {
        collect::labelled(self.subject(), metric, label)
    }

    /// The other members of a pool, or all members of a cluster, and whether each is up.
    pub fn members(&self) -> impl Iterator<Item = (&str, bool)> {
        (self.labelled(&metric::CLUSTER_NODE_UP, "node").chain(self.labelled(&metric::POOL_PEER_UP, "peer")))
            .map(|(name, up)| (name, up == 1))
    }

    /// The peers to which the subject has links, and whether each link is encrypted.
    pub fn links(&self) -> impl Iterator<Item = (&str, bool)> {
        (self.subject().properties.iter()).filter_map(|(key, value)| {
            Some((key.strip_prefix(tls::node::LINK_PREFIX)?, value == tls::node::LINK_ENCRYPTED))
        })
    }
}

/// Invariant: there is at least one view, and the most informative is first.
pub struct Object {
    id: String,
    views: Vec<View>,
}

impl Object {
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn kind(&self) -> Kind {
        self.best().subject().kind
    }

    pub fn name(&self) -> &str {
        &self.best().subject().name
    }

    pub fn best(&self) -> &View {
        &self.views[0]
    }

    pub fn views(&self) -> &[View] {
        &self.views
    }

    pub fn live(&self) -> impl Iterator<Item = &View> {
        self.views.iter().filter(|view| view.is_live)
    }

    pub fn on(&self, node: usize) -> Option<&View> {
        self.views.iter().find(|view| view.node == node)
    }

    pub fn severity(&self) -> Severity {
        self.live().map(|view| view.subject().severity).max().unwrap_or(Severity::Unknown)
    }
}

pub fn merge(nodes: &Nodes) -> Vec<Object> {
    let mut by_name: BTreeMap<(Kind, &str), Vec<View>> = BTreeMap::new();
    for (node, known) in nodes.iter().enumerate() {
        let Some(report) = known.last_report() else { continue };
        for (subject, Subject { kind, name, .. }) in report.subjects().iter().enumerate() {
            let view = View { node, is_live: known.answers(), report: Arc::clone(report), subject };
            by_name.entry((*kind, name)).or_default().push(view);
        }
    }
    let [clusters, pools] = [Kind::Cluster, Kind::Pool].map(|kind| {
        groups(by_name.iter().filter(|(key, _)| key.0 == kind).flat_map(|(_, views)| views), nodes)
    });
    let mut objects: Vec<Object> = Vec::new();
    for ((kind, name), views) in by_name {
        // Separate pairs, clusters and pools may use the same name.
        let leaders = match kind {
            Kind::Mirror => &groups(views.iter(), nodes),
            Kind::Cluster | Kind::Resource | Kind::Lockspace => &clusters,
            Kind::Pool | Kind::Volume => &pools,
            Kind::Filesystem => &mounts_of_one_source(&views),
            Kind::Host | Kind::Daemon | Kind::Witness => &BTreeMap::new(),
        };
        let mut parts: BTreeMap<Option<usize>, Vec<View>> = BTreeMap::new();
        views
            .into_iter()
            .for_each(|view| parts.entry(leaders.get(&view.node).copied()).or_default().push(view));
        let is_ambiguous = parts.len() > 1;
        for (leader, mut views) in parts {
            let suffix = leader
                .filter(|_| is_ambiguous)
                .map(|node| format!("@{}", nodes[node].name()))
                .unwrap_or_default();
            views.sort_by_cached_key(|view| {
                (
                    !view.is_live,
                    view.subject().properties.is_empty(),
                    Reverse(view.members().filter(|(_, is_up)| *is_up).count()),
                )
            });
            objects.push(Object { id: format!("{kind}/{name}{suffix}"), views });
        }
    }
    objects
}

/// Maps each node to the first that has the same file system at this mount point. A mount whose daemon does not
/// answer names no source, and joins the first.
fn mounts_of_one_source(views: &[View]) -> BTreeMap<usize, usize> {
    fn source(view: &View) -> Option<&str> {
        let brick = view.labelled(&metric::FILESYSTEM_BRICK_CONNECTED, "brick").map(|(name, _)| name).min();
        brick.into_iter().chain([view.get("lock_table"), view.get("source")]).find(|name| !name.is_empty())
    }
    let leader = |view: &View| {
        let mut known = views.iter().filter(|other| source(other).is_some());
        known
            .find(|other| source(view).is_none() || source(view) == source(other))
            .map(|other| (view.node, other.node))
    };
    views.iter().filter_map(leader).collect()
}

/// Maps each node that one of `views` connects with another to the first node of its group.
fn groups<'a>(views: impl Iterator<Item = &'a View>, nodes: &Nodes) -> BTreeMap<usize, usize> {
    let mut leaders: BTreeMap<usize, usize> = BTreeMap::new();
    for view in views {
        for other in view
            .members()
            .map(|(name, _)| name)
            .chain([view.get("peer_address")])
            .filter_map(|name| nodes.find(name))
        {
            let [a, b] = [view.node, other].map(|node| *leaders.entry(node).or_insert(node));
            leaders.values_mut().filter(|leader| **leader == a.max(b)).for_each(|leader| *leader = a.min(b));
        }
    }
    leaders
}
