//! A generated cluster: its CIB, and what the generator must remember about it.

use cluster_cib::Element;
use cluster_model::Attributes;

use super::random::{Random, Setting};

/// The time at which every CIB is scheduled: a Wednesday.
pub const NOW: &str = "2024-03-06 12:00:00Z";
pub const NOW_S: i64 = 1_709_726_400;
pub const FEATURE_SET: &str = "3.16.1";

const OPTIONS: &[Setting] = &[
    ("no-quorum-policy", 50, &["stop", "ignore", "freeze", "demote", "suicide"]),
    ("symmetric-cluster", 8, &["false"]),
    ("placement-strategy", 18, &["utilization", "balanced", "minimal"]),
    ("start-failure-is-fatal", 15, &["false"]),
    ("stonith-action", 8, &["off"]),
    ("startup-fencing", 8, &["false"]),
    ("concurrent-fencing", 10, &["true", "false"]),
    ("stop-orphan-resources", 5, &["false"]),
    ("node-health-strategy", 8, &["migrate-on-red", "only-green", "progressive"]),
    ("node-health-yellow", 4, &["-10"]),
];

const RESOURCE_DEFAULTS: &[Setting] = &[
    ("resource-stickiness", 50, &["1", "100", "100", "1000", "INFINITY"]),
    ("migration-threshold", 20, &["1", "3", "5000"]),
    ("failure-timeout", 8, &["60s", "1h"]),
];

pub struct Cluster {
    pub random: Random,
    pub cib: Element,
    /// The first is the coordinator.
    pub nodes: Vec<Node>,
    /// The top-level resources, without fence devices.
    pub resources: Vec<Resource>,
    pub devices: Vec<Resource>,
    serial: usize,
}

#[derive(Clone)]
pub struct Node {
    pub id: String,
    pub name: String,
}

#[derive(Clone)]
pub struct Resource {
    pub id: String,
    pub primitives: Vec<Primitive>,
    pub clone: Option<CloneKind>,
}

#[derive(Clone, Copy)]
pub struct CloneKind {
    pub is_promotable: bool,
    pub is_unique: bool,
    pub max: usize,
}

#[derive(Clone)]
pub struct Primitive {
    pub id: String,
    /// An element with the attributes `class`, `provider` and `type`.
    pub agent: Element,
    pub parameters: Attributes,
    pub monitors: Vec<Monitor>,
    pub can_reload: bool,
}

#[derive(Clone, Copy)]
pub struct Monitor {
    pub interval_ms: u64,
    pub timeout_ms: u64,
    pub is_for_promoted: bool,
}

impl Resource {
    pub fn is_promotable(&self) -> bool {
        self.clone.is_some_and(|clone| clone.is_promotable)
    }
}

impl Cluster {
    /// A cluster with nodes and options, but without resources and status.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let count = random.pick(&[2, 2, 2, 3, 3, 3, 4, 5]);
        let mut names = vec!["node1", "node2", "node3", "node4", "node5"];
        if random.chance(25) {
            names = random.shuffled(&["alice", "bob", "node2", "node10", "web-1"]);
        }
        let node =
            |(index, name): (usize, &&str)| Node { id: (index + 1).to_string(), name: (*name).to_owned() };
        let nodes: Vec<Node> = names[..count].iter().enumerate().map(node).collect();
        let mut cib = cluster_cib::empty()
            .with("crm_feature_set", FEATURE_SET)
            .with("validate-with", "pacemaker-3.9")
            .with("have-quorum", "1");
        let by_rank = random.shuffled(&nodes);
        cib.set("dc-uuid", &by_rank[0].id);
        let mut cluster =
            Self { random, cib, nodes: by_rank, resources: Vec::new(), devices: Vec::new(), serial: 0 };
        cluster.add_options();
        nodes.iter().for_each(|node| cluster.add_node(node));
        cluster
    }

    fn add_options(&mut self) {
        let mut options = self.random.settings(OPTIONS);
        options.push(("stonith-enabled", if self.random.chance(70) { "true" } else { "false" }));
        let options = self.pairs("cluster_property_set", &options);
        self.section("crm_config").children.push(options);
        let defaults = self.random.settings(RESOURCE_DEFAULTS);
        let defaults = self.pairs("meta_attributes", &defaults);
        if self.random.chance(6) {
            let mut at_times = self.pairs("meta_attributes", &[("resource-stickiness", "500")]);
            at_times.children.insert(0, self.rule().with("score", "0"));
            self.section("rsc_defaults").children.push(at_times.with("score", "2"));
        }
        self.section("rsc_defaults").children.push(defaults);
        let defaults =
            self.random.settings(&[("timeout", 20, &["60s"]), ("on-fail", 4, &["block", "restart"])]);
        let defaults = self.pairs("meta_attributes", &defaults);
        self.section("op_defaults").children.push(defaults);
    }

    fn add_node(&mut self, node: &Node) {
        let mut element = Element::new("node").with("id", &node.id).with("uname", &node.name);
        let attributes =
            self.random.settings(&[("site", 90, &["east", "west"]), ("rank", 70, &["5", "20", "100"])]);
        element.children.push(self.pairs("instance_attributes", &attributes));
        if self.option("placement-strategy").is_some() {
            let capacity =
                self.random.settings(&[("cpu", 95, &["2", "4", "8"]), ("memory", 80, &["2048", "8192"])]);
            element.children.push(self.pairs("utilization", &capacity));
        }
        self.section("nodes").children.push(element);
    }

    /// An id that nothing else has.
    pub fn new_id(&mut self, prefix: &str) -> String {
        self.serial += 1;
        format!("{prefix}{}", self.serial)
    }

    /// An element with a new id.
    pub fn element(&mut self, tag: &str) -> Element {
        Element::new(tag).with("id", self.new_id("id"))
    }

    /// A set of name-value pairs.
    pub fn pairs(&mut self, tag: &str, pairs: &[(&str, &str)]) -> Element {
        let mut set = self.element(tag);
        for (name, value) in pairs {
            set.children.push(self.element("nvpair").with("name", *name).with("value", *value));
        }
        set
    }

    pub fn section(&mut self, name: &str) -> &mut Element {
        self.cib.child_mut("configuration").child_mut(name)
    }

    pub fn option(&mut self, name: &str) -> Option<&str> {
        self.section("crm_config").pair("cluster_property_set", name)
    }

    pub fn any_node(&mut self) -> Node {
        self.random.pick(&self.nodes)
    }

    /// The configuration of a resource; `None` if it has been deleted.
    pub fn definition(&mut self, id: &str) -> Option<&mut Element> {
        cluster_cib::find_resource(&mut self.cib, id).ok()
    }
}
