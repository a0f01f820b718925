//! The configuration section of a CIB.

use std::collections::HashMap;

use crate::alert::Alert;
use crate::constraint::{Colocation, Location, Order};
use crate::options::ClusterOptions;
use crate::resource::{CloneSet, Primitive, Resource, ResourceOptions};
use crate::rule::Attributes;

/// What the administrator wants, as it holds at the time when the CIB was read. All lists are in the CIB's order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Configuration {
    pub options: ClusterOptions,
    pub nodes: Vec<Node>,
    /// The top-level resources.
    pub resources: Vec<Resource>,
    pub locations: Vec<Location>,
    pub colocations: Vec<Colocation>,
    pub orders: Vec<Order>,
    pub fence_levels: Vec<FenceLevel>,
    pub alerts: Vec<Alert>,
    /// `rsc_defaults`, for resources that are active but not configured.
    pub orphan_options: ResourceOptions,
    /// When a date expression may next change its value, in seconds since 1970.
    pub valid_until_s: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    pub id: String,
    /// `uname`.
    pub name: String,
    /// `type="ping"`: the node counts for quorum, but runs no resources.
    pub is_ping: bool,
    /// Its permanent attributes, including `standby` and `maintenance`.
    pub attributes: Attributes,
    pub utilization: Attributes,
}

/// A `<fencing-level>`: devices that must all succeed.
#[derive(Clone, Debug, PartialEq)]
pub struct FenceLevel {
    pub target: FenceTarget,
    pub index: u32,
    pub devices: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FenceTarget {
    Node(String),
    /// A regular expression that is known to be valid.
    Pattern(String),
    Attribute {
        name: String,
        value: String,
    },
}

impl Configuration {
    /// Whether the cluster stops a removed resource, once no maintenance prevents that.
    pub fn stops_orphans(&self) -> bool {
        self.options.stops_orphan_resources && self.orphan_options.is_managed
    }

    /// The clone that is, or contains, the resource `id`.
    pub fn clone_around(&self, id: &str) -> Option<&CloneSet> {
        self.locate(&self.primitives_of(id).first()?.id)?.0.as_clone()
    }

    pub fn primitives(&self) -> impl Iterator<Item = &Primitive> {
        self.resources.iter().flat_map(Resource::primitives)
    }

    /// The primitive with this id, or the one of which `id` names an instance (`ID:N`).
    pub fn primitive(&self, id: &str) -> Option<&Primitive> {
        self.locate(id).map(|(_, primitive)| primitive)
    }

    /// Like [`Self::primitive`], with the top-level resource that contains it.
    pub fn locate(&self, id: &str) -> Option<(&Resource, &Primitive)> {
        let find = |id: &str| {
            self.resources.iter().find_map(|resource| {
                Some((resource, resource.primitives().iter().find(|primitive| primitive.id == id)?))
            })
        };
        find(id).or_else(|| find(id.rsplit_once(':')?.0))
    }

    /// The primitives that the id of any resource stands for; empty for an unknown id.
    pub fn primitives_of(&self, id: &str) -> &[Primitive] {
        let mut names = self.resources.iter().flat_map(Resource::names);
        names.find(|(name, _)| *name == id).map_or(&[], |(_, primitives)| primitives)
    }

    /// For the id of every resource, the position in [`Self::resources`] of the one that it is or is in.
    pub fn positions(&self) -> HashMap<&str, usize> {
        let resources = self.resources.iter().enumerate();
        resources.flat_map(|(at, resource)| resource.names().map(move |(id, _)| (id, at))).collect()
    }

    /// Pacemaker compares node names without regard to case.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name.eq_ignore_ascii_case(name))
    }

    /// What rules see of a node: its permanent attributes, the transient ones that override them, and the
    /// built-in ones.
    pub fn node_attributes(&self, name: &str, transient: &Attributes, is_dc: bool) -> Attributes {
        let node = self.node(name);
        let mut attributes = node.map(|node| node.attributes.clone()).unwrap_or_default();
        attributes.extend(transient.clone());
        let cluster: Option<&String> = self.options.cluster_name.as_ref();
        let built_in = [
            ("#uname", Some(name.to_owned())),
            ("#id", node.map(|node| node.id.clone())),
            ("#kind", Some("cluster".to_owned())),
            ("#is_dc", Some(is_dc.to_string())),
            ("#cluster-name", cluster.cloned()),
            ("#site-name", attributes.get("site-name").or(cluster).cloned()),
        ];
        attributes.extend(built_in.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        attributes
    }
}
