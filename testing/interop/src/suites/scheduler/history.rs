//! Writes node states and operation histories as Pacemaker's controller records them.

use cluster_cib::Element;
use cluster_model::{digest, exit_code};

use super::cluster::{Cluster, FEATURE_SET, Monitor, NOW_S, Node, Primitive, Resource};

const COORDINATOR_UUID: &str = "5e2c1a90-7d34-4b6f-8a21-0c9d3e4f5a6b";

/// A primitive, or an instance of a unique clone, on a node.
#[derive(Clone)]
pub struct Instance {
    /// The id in the node's history.
    pub id: String,
    pub primitive: Primitive,
    pub node: Node,
}

/// The result of an operation.
#[derive(Clone, Copy)]
pub struct Record {
    pub action: &'static str,
    pub monitor: Option<Monitor>,
    pub exit_code: i32,
    pub expected_code: i32,
    /// Pacemaker's `op-status`.
    pub execution: i32,
    pub age_s: i64,
    /// The number of the transition that asked for it.
    pub transition: u32,
}

impl Record {
    pub fn success(action: &'static str) -> Self {
        Self { action, monitor: None, exit_code: 0, expected_code: 0, execution: 0, age_s: 10, transition: 1 }
    }

    pub fn probe(exit_code: i32) -> Self {
        Self { exit_code, expected_code: exit_code::NOT_RUNNING, ..Self::success("monitor") }
    }

    pub fn recurring(monitor: Monitor) -> Self {
        let code = if monitor.is_for_promoted { exit_code::RUNNING_PROMOTED } else { exit_code::SUCCESS };
        Self { monitor: Some(monitor), exit_code: code, expected_code: code, ..Self::success("monitor") }
    }

    pub fn interval_ms(&self) -> u64 {
        self.monitor.map_or(0, |monitor| monitor.interval_ms)
    }
}

impl Cluster {
    pub fn node_state(&mut self, node: &Node) -> &mut Element {
        let state = Element::new("node_state").with("uname", &node.name);
        child_with_id(self.cib.child_mut("status"), state, &node.id)
    }

    /// The values are those of `in_ccm`, `crmd`, `join` and `expected`.
    pub fn set_membership(&mut self, node: &Node, values: [&str; 4]) {
        for (name, value) in ["in_ccm", "crmd", "join", "expected"].into_iter().zip(values) {
            self.node_state(node).set(name, value);
        }
    }

    pub fn online_nodes(&self) -> Vec<Node> {
        let states = || self.cib.all("status").flat_map(|status| &status.children);
        let is_online =
            |node: &Node| states().any(|state| state.id() == node.id && state.get("join") == Some("member"));
        self.nodes.iter().filter(|node| is_online(node)).cloned().collect()
    }

    pub fn set_transient(&mut self, node: &Node, name: &str, value: &str) {
        let pair = self.element("nvpair").with("name", name).with("value", value);
        let attributes = child_with_id(self.node_state(node), Element::new("transient_attributes"), &node.id);
        let set =
            child_with_id(attributes, Element::new("instance_attributes"), &format!("status-{}", node.id));
        set.children.retain(|old| old.get("name") != Some(name));
        set.children.push(pair);
    }

    pub fn histories(&mut self, node: &Node) -> &mut Element {
        child_with_id(self.node_state(node), Element::new("lrm"), &node.id).child_mut("lrm_resources")
    }

    fn history(&mut self, instance: &Instance) -> &mut Element {
        let empty = Element { name: "lrm_resource".to_owned(), ..instance.primitive.agent.clone() };
        child_with_id(self.histories(&instance.node), empty, &instance.id)
    }

    /// The instances of the online nodes whose last one-time operation was one of `actions`.
    pub fn instances_after(&mut self, actions: &[&str]) -> Vec<Instance> {
        let primitives: Vec<Primitive> = self
            .resources
            .iter()
            .chain(&self.devices)
            .flat_map(|resource| resource.primitives.clone())
            .collect();
        let mut found: Vec<Instance> = Vec::new();
        for node in self.online_nodes() {
            for history in &self.histories(&node).children {
                let last = history.children.iter().find(|record| record.id().ends_with("_last_0"));
                let name = history.id().split(':').next();
                if let Some(primitive) =
                    primitives.iter().find(|primitive| Some(primitive.id.as_str()) == name)
                    && last
                        .and_then(|last| last.get("operation"))
                        .is_some_and(|action| actions.contains(&action))
                {
                    found.push(Instance {
                        id: history.id().to_owned(),
                        primitive: primitive.clone(),
                        node: node.clone(),
                    });
                }
            }
        }
        found
    }

    /// Adds a result to a history. `migration` holds the source and the target of a live migration.
    pub fn record(&mut self, instance: &Instance, record: Record, migration: Option<[&Node; 2]>) {
        let records = self.node_state(&instance.node).descendants();
        let last_call = records.iter().filter_map(|old| old.get("call-id")?.parse().ok()).max().unwrap_or(0);
        let is_pending = record.execution < 0;
        let mut element = result_element(instance, record, if is_pending { -1 } else { last_call + 1 });
        if let Some([source, target]) = migration {
            element = element.with("migrate_source", &source.name).with("migrate_target", &target.name);
        }
        let has_failed = record.exit_code != record.expected_code && !is_pending;
        let mut suffixes: Vec<String> = Vec::from_iter(has_failed.then(|| "last_failure_0".to_owned()));
        match record.monitor {
            None => suffixes.push("last_0".to_owned()),
            Some(monitor) if !has_failed => suffixes.push(format!("monitor_{}", monitor.interval_ms)),
            Some(_) => {}
        }
        let history = self.history(instance);
        // The controller cancels recurring operations before it changes a resource's role.
        if record.action != "monitor" {
            history.children.retain(|old| !old.id().contains("_monitor_"));
        }
        for suffix in suffixes {
            let id = format!("{}_{suffix}", instance.id);
            history.children.retain(|old| old.id() != id);
            history.children.push(element.clone().with("id", id));
        }
    }

    pub fn record_failure(&mut self, instance: &Instance, record: Record, count: &str) {
        self.record(instance, record, None);
        let key = format!("{}#{}_{}", instance.id, record.action, record.interval_ms());
        self.set_transient(&instance.node, &format!("fail-count-{key}"), count);
        self.set_transient(
            &instance.node,
            &format!("last-failure-{key}"),
            &(NOW_S - record.age_s).to_string(),
        );
    }

    pub fn record_running(&mut self, instance: &Instance, is_promoted: bool) {
        self.record(instance, Record::success(if is_promoted { "promote" } else { "start" }), None);
        for monitor in instance.primitive.monitors.iter().filter(|own| own.is_for_promoted == is_promoted) {
            self.record(instance, Record::recurring(*monitor), None);
        }
    }

    /// Lets every resource run on random nodes, whatever its constraints say.
    pub fn place_at_random(&mut self) {
        for resource in [self.devices.clone(), self.resources.clone()].concat() {
            let nodes = self.random.shuffled(&self.online_nodes());
            let count = resource.clone.map_or(1, |clone| clone.max);
            for number in 0..count {
                for node in &nodes {
                    for instance in instances(&resource, number, node) {
                        if self.history(&instance).children.is_empty() {
                            self.record(&instance, Record::probe(exit_code::NOT_RUNNING), None);
                        }
                    }
                }
                let Some(node) = nodes.get(number).filter(|_| self.random.chance(85)) else { continue };
                let mut members = instances(&resource, number, node);
                if self.random.chance(15) {
                    members.truncate(self.random.between(1, members.len()));
                }
                let is_promoted =
                    resource.is_promotable() && self.random.chance(if number == 0 { 80 } else { 5 });
                members.iter().for_each(|member| self.record_running(member, is_promoted));
            }
        }
    }

    /// Sets the promotion scores of a node, as its agents would.
    pub fn set_promotion_scores(&mut self, node: &Node) {
        for resource in self.resources.clone().iter().filter(|resource| resource.is_promotable()) {
            let score = self.random.pick(&["5", "10", "10", "1000", "10000", "10000", "0", "-INFINITY"]);
            let count = resource.clone.filter(|clone| clone.is_unique).map_or(1, |clone| clone.max);
            if self.random.chance(90) {
                for instance in (0..count).flat_map(|number| instances(resource, number, node)) {
                    self.set_transient(node, &format!("master-{}", instance.id), score);
                }
            }
        }
    }
}

/// The primitives of the instance `number` of a resource.
fn instances(resource: &Resource, number: usize, node: &Node) -> Vec<Instance> {
    let is_unique = resource.clone.is_some_and(|clone| clone.is_unique);
    let instance = |primitive: &Primitive| Instance {
        id: if is_unique { format!("{}:{number}", primitive.id) } else { primitive.id.clone() },
        primitive: primitive.clone(),
        node: node.clone(),
    };
    resource.primitives.iter().map(instance).collect()
}

/// The child that has the tag of `empty` and this id. `empty` is added if there is none.
fn child_with_id<'a>(parent: &'a mut Element, empty: Element, id: &str) -> &'a mut Element {
    let found = parent.children.iter().position(|child| child.name == empty.name && child.id() == id);
    let position = found.unwrap_or_else(|| {
        parent.children.push(empty.with("id", id));
        parent.children.len() - 1
    });
    &mut parent.children[position]
}

fn result_element(instance: &Instance, record: Record, call_id: i64) -> Element {
    let Primitive { parameters, can_reload, .. } = &instance.primitive;
    let key = format!("{}:{}:{}:{COORDINATOR_UUID}", call_id.max(1), record.transition, record.expected_code);
    let timeout_ms = record.monitor.map_or(0, |monitor| monitor.timeout_ms);
    let element = Element::new("lrm_rsc_op")
        .with("id", "")
        .with("operation_key", format!("{}_{}_{}", instance.id, record.action, record.interval_ms()))
        .with("operation", record.action)
        .with("interval", record.interval_ms().to_string())
        .with("call-id", call_id.to_string())
        .with("rc-code", record.exit_code.to_string())
        .with("op-status", record.execution.to_string())
        .with("last-rc-change", (NOW_S - record.age_s).to_string())
        .with("on_node", &instance.node.name)
        .with("crm_feature_set", FEATURE_SET)
        .with("transition-magic", format!("{}:{};{key}", record.execution, record.exit_code))
        .with("transition-key", key)
        .with("op-digest", digest::of_operation(parameters, record.interval_ms(), timeout_ms));
    if !can_reload || record.monitor.is_some() || record.action == "stop" {
        return element;
    }
    let restart_digest = digest::for_restart(parameters, &["state".to_owned()]);
    element.with("op-force-restart", " state ").with("op-restart-digest", restart_digest)
}
