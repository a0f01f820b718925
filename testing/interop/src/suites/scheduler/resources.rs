//! Generates primitives, groups, clones and fence devices.

use cluster_cib::Element;
use cluster_model::Attributes;

use super::cluster::{CloneKind, Cluster, Monitor, Primitive, Resource};
use super::random::Setting;

/// Whether a resource is a group, is cloned, and is promotable.
pub type Shape = (bool, bool, bool);

const SHAPES: &[(usize, Shape)] = &[
    (19, (false, false, false)),
    (11, (true, false, false)),
    (8, (false, true, false)),
    (3, (true, true, false)),
    (8, (false, true, true)),
    (1, (true, true, true)),
];

const ON_FAIL: &[&str] = &["ignore", "block", "stop", "restart", "standby", "fence"];

const ANY_RESOURCE: &[Setting] = &[
    ("resource-stickiness", 12, &["0", "50", "200", "INFINITY"]),
    ("priority", 10, &["1", "10", "100"]),
    ("target-role", 6, &["Started"]),
    ("migration-threshold", 10, &["1", "2", "3"]),
    ("failure-timeout", 6, &["60s", "1h"]),
    ("multiple-active", 6, &["block", "stop_only", "stop_start", "stop_unexpected"]),
    ("critical", 3, &["false"]),
];
const PRIMITIVE: &[Setting] =
    &[("allow-migrate", 18, &["true"]), ("requires", 6, &["nothing", "quorum", "fencing"])];
const GROUP: &[Setting] = &[("ordered", 4, &["false"]), ("collocated", 3, &["false"])];
const CLONE: &[Setting] = &[
    ("interleave", 55, &["true", "true", "false"]),
    ("ordered", 15, &["true"]),
    ("notify", 30, &["true"]),
    ("clone-min", 4, &["2"]),
];

impl Cluster {
    pub fn add_devices(&mut self) {
        let is_enabled = self.option("stonith-enabled") == Some("true");
        let count: usize = if is_enabled { self.random.pick(&[1, 1, 1, 2]) } else { 0 };
        for _ in 0..count {
            let agent = Element::new("primitive").with("class", "stonith").with("type", "fence_xvm");
            let (mut element, primitive) = self.primitive("fence", agent, false);
            if self.random.chance(5) {
                element.set_pair("meta_attributes", "provides", Some("unfencing"));
            }
            self.section("resources").children.push(element);
            self.devices.push(Resource {
                id: primitive.id.clone(),
                primitives: vec![primitive],
                clone: None,
            });
        }
    }

    pub fn add_resource(&mut self) {
        self.add_resource_of(SHAPES);
    }

    pub fn add_resource_of(&mut self, shapes: &[(usize, Shape)]) {
        let (is_group, is_clone, is_promotable) = self.random.weighted(shapes);
        let count: usize = if is_group { self.random.between(2, 4) } else { 1 };
        let (mut members, primitives): (Vec<Element>, Vec<Primitive>) =
            (0..count).map(|_| self.service(is_promotable)).unzip();
        let mut element = if is_group { self.container("group", GROUP, members) } else { members.remove(0) };
        let mut clone: Option<CloneKind> = None;
        if is_clone {
            element = self.container("clone", CLONE, vec![element]);
            clone = Some(self.size_clone(&mut element, is_promotable));
        }
        let resource = Resource { id: element.id().to_owned(), primitives, clone };
        let section_size = self.section("resources").children.len();
        let position = self.random.between(0, section_size);
        self.section("resources").children.insert(position, element);
        self.resources.push(resource);
    }

    fn container(&mut self, tag: &str, own: &[Setting], members: Vec<Element>) -> Element {
        let mut element = Element::new(tag).with("id", self.new_id(tag));
        let meta = self.random.settings(&[ANY_RESOURCE, own].concat());
        element.children.push(self.pairs("meta_attributes", &meta));
        element.children.extend(members);
        element
    }

    fn size_clone(&mut self, element: &mut Element, is_promotable: bool) -> CloneKind {
        let mut set = |name: &str, value: &str| element.set_pair("meta_attributes", name, Some(value));
        let mut clone = CloneKind { is_promotable, is_unique: self.random.chance(12), max: self.nodes.len() };
        if self.random.chance(35) {
            clone.max = self.random.between(1, self.nodes.len() + 1);
            set("clone-max", &clone.max.to_string());
        }
        if clone.is_unique {
            set("globally-unique", "true");
            set("clone-node-max", self.random.pick(&["1", "2", "3"]));
        }
        if is_promotable {
            set("promotable", "true");
            if self.random.chance(20) {
                set(self.random.pick(&["promoted-max", "master-max"]), "2");
            }
        }
        clone
    }

    /// A primitive that is not a fence device.
    pub fn service(&mut self, is_promotable: bool) -> (Element, Primitive) {
        let agent = Element::new("primitive").with("class", "ocf").with("provider", "pacemaker");
        let agent = agent.with("type", if is_promotable { "Stateful" } else { "Dummy" });
        let (mut element, primitive) = self.primitive("rsc", agent, is_promotable);
        let meta = self.random.settings(&[ANY_RESOURCE, PRIMITIVE].concat());
        element.children.push(self.pairs("meta_attributes", &meta));
        if self.option("placement-strategy").is_some() {
            let needs =
                self.random.settings(&[("cpu", 70, &["1", "1", "2", "4"]), ("memory", 40, &["512", "2048"])]);
            element.children.push(self.pairs("utilization", &needs));
        }
        if self.random.chance(6) {
            element = self.through_template(element);
        }
        (element, primitive)
    }

    /// Moves the agent and the operations into a template.
    fn through_template(&mut self, mut element: Element) -> Element {
        let mut primitive = Element::new("primitive").with("id", element.id());
        element.name = "template".to_owned();
        element.set("id", self.new_id("template"));
        primitive.set("template", element.id());
        (element.children, primitive.children) =
            element.children.into_iter().partition(|child| child.name == "operations");
        self.section("resources").children.push(element);
        primitive
    }

    fn primitive(&mut self, prefix: &str, agent: Element, is_promotable: bool) -> (Element, Primitive) {
        let id = self.new_id(prefix);
        let mut element = agent.clone().with("id", &id);
        let parameters = self.random.settings(&[("state", 50, &["a"]), ("fake", 50, &["b"])]);
        element.children.push(self.pairs("instance_attributes", &parameters));
        let mut monitors: Vec<Monitor> = Vec::new();
        let mut operations = Element::new("operations");
        let roles: &[Option<&str>] = match (is_promotable, self.random.chance(88)) {
            (_, false) => &[],
            (false, true) => &[None],
            (true, true) => &[Some("Unpromoted"), Some("Promoted")],
        };
        for (role, interval_s) in roles.iter().zip([10, 11]) {
            let is_for_promoted = *role == Some("Promoted");
            let mut monitor = self.operation("monitor", interval_s).with("timeout", "30s");
            role.inspect(|role| monitor.set("role", *role));
            if self.random.chance(30) {
                let demotes = is_for_promoted && self.random.chance(40);
                monitor.set("on-fail", if demotes { "demote" } else { self.random.pick(ON_FAIL) });
            }
            operations.children.push(monitor);
            monitors.push(Monitor { interval_ms: interval_s * 1000, timeout_ms: 30_000, is_for_promoted });
        }
        let actions = [
            ("start", ON_FAIL),
            ("stop", &["block", "fence", "ignore"]),
            ("promote", &["demote", "restart", "block", "fence"]),
            ("demote", &["restart", "block", "fence"]),
        ];
        for (action, choices) in &actions[..if is_promotable { 4 } else { 2 }] {
            if self.random.chance(12) {
                operations
                    .children
                    .push(self.operation(action, 0).with("on-fail", self.random.pick(choices)));
            }
        }
        element.children.push(operations);
        let parameters: Attributes =
            parameters.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        (element, Primitive { id, agent, parameters, monitors, can_reload: self.random.chance(40) })
    }

    fn operation(&mut self, name: &str, interval_s: u64) -> Element {
        self.element("op").with("name", name).with("interval", format!("{interval_s}s"))
    }
}
