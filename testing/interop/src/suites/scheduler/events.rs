//! What can happen to a running cluster: failures, and the changes of an administrator.

use cluster_cib::Element;
use cluster_model::exit_code::{self, GENERIC, INSTALLED, NOT_RUNNING};

use super::cluster::{Cluster, NOW_S, Node, Resource};
use super::history::{Instance, Record};

pub const ONLINE: [&str; 4] = ["true", "online", "member", "member"];
const DOWN: [&str; 4] = ["false", "offline", "down", "down"];

pub const ACTIVE: &[&str] = &["start", "promote", "demote", "migrate_from"];
const INACTIVE: &[&str] = &["monitor", "stop"];

/// Pacemaker's `op-status` of an operation that is in progress, and of one that has timed out.
pub const PENDING: i32 = -1;
const TIMED_OUT: i32 = 2;

/// Returns `None` if the cluster has nothing that the event could happen to.
pub type Event = fn(&mut Cluster) -> Option<()>;

pub const EVENTS: &[(usize, Event)] = &[
    (8, Cluster::lose_node),
    (3, Cluster::take_node_down),
    (4, Cluster::restart_node),
    (8, Cluster::mark_node),
    (4, Cluster::lose_quorum),
    (3, Cluster::change_node_attribute),
    (4, Cluster::change_promotion_scores),
    (14, Cluster::fail_monitor),
    (10, Cluster::fail_action),
    (3, Cluster::fail_and_recover),
    (4, Cluster::probe_unexpectedly),
    (2, Cluster::clean_up),
    (2, Cluster::begin_action),
    (3, Cluster::interrupt_migration),
    (7, Cluster::change_definition),
    (3, Cluster::delete_resource),
    (3, Cluster::extend_configuration),
    (10, Cluster::change_meta_attribute),
    (2, Cluster::change_option),
    (8, Cluster::change_constraints),
];

impl Cluster {
    pub fn disturb(&mut self, events: &[(usize, Event)]) {
        while self.random.weighted(events)(self).is_none() {}
    }

    /// An online node other than the coordinator.
    pub fn any_peer(&mut self) -> Option<Node> {
        let mut peers = self.online_nodes();
        peers.retain(|peer| peer.id != self.nodes[0].id);
        self.random.any(&peers)
    }

    pub fn any_instance(&mut self, last_actions: &[&str]) -> Option<Instance> {
        let instances = self.instances_after(last_actions);
        self.random.any(&instances)
    }

    fn lose_node(&mut self) -> Option<()> {
        let node = self.any_peer()?;
        let is_member = self.random.pick(&["false", "false", "false", "true"]);
        self.set_membership(&node, [is_member, "offline", "down", "member"]);
        if self.random.chance(50) {
            self.node_state(&node).children.retain(|child| child.name == "lrm");
        }
        if self.online_nodes().len() * 2 <= self.nodes.len() && self.random.chance(50) {
            self.cib.set("have-quorum", "0");
        }
        Some(())
    }

    /// The node has left cleanly, is still joining, or has never been seen.
    pub fn take_node_down(&mut self) -> Option<()> {
        let node = self.any_peer()?;
        self.node_state(&node).children.clear();
        match self.random.between(0, 5) {
            0 => self.set_membership(&node, ["true", "online", "pending", "down"]),
            1 => self.set_membership(&node, ["true", "offline", "down", "down"]),
            2 => self.cib.child_mut("status").children.retain(|state| state.id() != node.id),
            _ => self.set_membership(&node, DOWN),
        }
        Some(())
    }

    pub fn restart_node(&mut self) -> Option<()> {
        let online = self.online_nodes();
        let absent = self.nodes.iter().find(|node| online.iter().all(|own| own.id != node.id)).cloned();
        let node = absent.or_else(|| self.any_peer())?;
        self.node_state(&node).children.clear();
        self.set_membership(&node, ONLINE);
        Some(())
    }

    pub fn mark_node(&mut self) -> Option<()> {
        let node = self.random.any(&self.online_nodes())?;
        match self.random.weighted(&[(4, "standby"), (2, "maintenance"), (2, "shutdown"), (1, "terminate")]) {
            "shutdown" => self.set_transient(&node, "shutdown", &(NOW_S - 5).to_string()),
            name if name == "terminate" || self.random.chance(20) => self.set_transient(&node, name, "true"),
            name => {
                let element = self.section("nodes").children.iter_mut().find(|own| own.id() == node.id)?;
                element.set_pair("instance_attributes", name, Some("on"));
            }
        }
        Some(())
    }

    fn lose_quorum(&mut self) -> Option<()> {
        self.cib.set("have-quorum", "0");
        if self.random.chance(50) {
            self.cib.set("no-quorum-panic", "1");
        }
        Some(())
    }

    fn change_node_attribute(&mut self) -> Option<()> {
        let node = self.random.any(&self.online_nodes())?;
        let (name, values): (&str, &[&str]) = match self.option("node-health-strategy") {
            Some(_) => ("#health-disk", &["red", "yellow", "green"]),
            None => ("pingd", &["0", "2000"]),
        };
        let value = self.random.pick(values);
        self.set_transient(&node, name, value);
        Some(())
    }

    pub fn change_promotion_scores(&mut self) -> Option<()> {
        self.resources.iter().find(|resource| resource.is_promotable())?;
        self.online_nodes().iter().for_each(|node| self.set_promotion_scores(node));
        Some(())
    }

    /// `record` with a random kind of failure, at a random time.
    pub fn failed(&mut self, record: Record, usual_code: i32) -> Record {
        let (exit_code, execution) = self.random.weighted(&[
            (10, (usual_code, 0)),
            (3, (GENERIC, 0)),
            (3, (GENERIC, TIMED_OUT)),
            (1, (exit_code::ARGS, 0)),
            (1, (INSTALLED, 0)),
            (1, (exit_code::CONFIGURED, 0)),
        ]);
        Record { exit_code, execution, age_s: self.random.pick(&[5, 5, 5, 300]), ..record }
    }

    fn monitor_failure(&mut self) -> Option<(Instance, Record)> {
        let is_promoted = self.random.chance(35);
        let instance = self.any_instance(if is_promoted { &["promote"] } else { &["start", "demote"] })?;
        let monitor = *instance.primitive.monitors.iter().find(|own| own.is_for_promoted == is_promoted)?;
        let codes: &[i32] = if is_promoted {
            &[NOT_RUNNING, exit_code::FAILED_PROMOTED, exit_code::SUCCESS]
        } else {
            &[NOT_RUNNING]
        };
        let code = self.random.pick(codes);
        Some((instance, self.failed(Record::recurring(monitor), code)))
    }

    pub fn fail_monitor(&mut self) -> Option<()> {
        let (instance, failure) = self.monitor_failure()?;
        let count = self.random.pick(&["1", "1", "2", "3"]);
        self.record_failure(&instance, failure, count);
        Some(())
    }

    fn fail_and_recover(&mut self) -> Option<()> {
        let (instance, failure) = self.monitor_failure()?;
        let count = self.random.pick(&["1", "2", "3"]);
        self.record_failure(&instance, Record { age_s: 300, ..failure }, count);
        self.record(&instance, Record::success("stop"), None);
        if self.random.chance(70) {
            self.record_running(&instance, failure.monitor?.is_for_promoted);
        }
        Some(())
    }

    /// An instance, and an action that can follow its last one.
    pub fn next_action(&mut self) -> Option<(Instance, &'static str)> {
        let (action, last) = self.random.pick(&[
            ("start", &["start"][..]),
            ("stop", &["start", "demote"]),
            ("promote", &["promote"]),
            ("demote", &["promote"]),
        ]);
        Some((self.any_instance(last)?, action))
    }

    pub fn fail_action(&mut self) -> Option<()> {
        let (instance, action) = self.next_action()?;
        let failure = self.failed(Record::success(action), GENERIC);
        let is_fatal = ["start", "stop"].contains(&action) && self.option("start-failure-is-fatal").is_none();
        self.record_failure(&instance, failure, if is_fatal { "INFINITY" } else { "1" });
        Some(())
    }

    fn begin_action(&mut self) -> Option<()> {
        let (instance, action) = self.next_action()?;
        self.record(
            &instance,
            Record { exit_code: 193, execution: PENDING, ..Record::success(action) },
            None,
        );
        Some(())
    }

    fn probe_unexpectedly(&mut self) -> Option<()> {
        let instance = self.any_instance(INACTIVE)?;
        let code = self.random.weighted(&[(5, exit_code::SUCCESS), (1, GENERIC), (2, INSTALLED)]);
        self.record(&instance, Record::probe(code), None);
        Some(())
    }

    fn clean_up(&mut self) -> Option<()> {
        let instance = self.any_instance(&[ACTIVE, INACTIVE].concat())?;
        self.histories(&instance.node).children.retain(|history| history.id() != instance.id);
        Some(())
    }

    pub fn interrupt_migration(&mut self) -> Option<()> {
        let source = self.any_instance(&["start"])?;
        self.definition(&source.id)?.pair("meta_attributes", "allow-migrate")?;
        let is_cloned = |resource: &&Resource| resource.clone.is_some();
        let mut cloned = self.resources.iter().filter(is_cloned).flat_map(|resource| &resource.primitives);
        cloned.all(|primitive| primitive.id != source.id).then_some(())?;
        let node = self.random.any(&self.online_nodes()).filter(|node| node.id != source.node.id)?;
        let target = Instance { node, ..source.clone() };
        let steps = self.random.between(1, 2);
        for (step, (instance, action)) in
            (1..=steps).zip([(&source, "migrate_to"), (&target, "migrate_from")])
        {
            let exit_code = i32::from(step == steps && self.random.chance(40));
            let record = Record { exit_code, ..Record::success(action) };
            self.record(instance, record, Some([&source.node, &target.node]));
        }
        if self.random.chance(70) {
            self.add_location(&source.id, &target.node.name, "INFINITY");
        }
        Some(())
    }

    fn change_definition(&mut self) -> Option<()> {
        let instance = self.any_instance(ACTIVE)?;
        let change: usize = self.random.between(0, 9);
        let value = self.new_id("value");
        let mut on_one_node = self.pairs("instance_attributes", &[("state", &value)]).with("score", "5");
        let condition = self.element("expression").with("attribute", "#uname").with("operation", "eq");
        let children = vec![condition.with("value", self.any_node().name)];
        on_one_node.children.insert(0, Element { children, ..self.element("rule") }.with("score", "0"));
        let element = self.definition(&instance.primitive.id)?;
        match change {
            0..=2 => element.set_pair("instance_attributes", "state", Some(&value)),
            3..=6 => element.set_pair("instance_attributes", "fake", Some(&value)),
            7 => element.children.push(on_one_node),
            8 => element.child_mut("operations").children.first_mut()?.set("timeout", "45s"),
            _ if element.get("class") == Some("ocf") => element.set("provider", "heartbeat"),
            _ => return None,
        }
        Some(())
    }

    fn delete_resource(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources).filter(|_| self.resources.len() > 1)?;
        let mut id = resource.id.clone();
        if resource.primitives.len() > 1 && self.random.chance(50) {
            id = self.random.pick(&resource.primitives).id;
        }
        cluster_cib::crm::delete(&mut self.cib, &[&id]).ok()?;
        self.resources.retain(|own| own.id != id);
        self.resources.iter_mut().for_each(|own| own.primitives.retain(|primitive| primitive.id != id));
        Some(())
    }

    fn extend_configuration(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        if self.definition(&resource.id)?.name == "group" {
            let (member, _) = self.service(false);
            let position = self.random.between(1, resource.primitives.len() + 1);
            self.definition(&resource.id)?.children.insert(position, member);
        } else {
            self.add_resource();
            self.add_constraint();
        }
        Some(())
    }

    pub fn change_meta_attribute(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        let mut changes = vec![("target-role", "Stopped"); 3];
        changes.extend([("is-managed", "false"), ("maintenance", "true")]);
        let mut id = self.random.pick(&resource.primitives).id;
        if self.random.chance(65) {
            id.clone_from(&resource.id);
            changes.extend(resource.clone.iter().flat_map(|_| [("clone-max", "1"), ("clone-max", "3")]));
            if resource.is_promotable() {
                changes.extend([
                    ("target-role", "Unpromoted"),
                    ("target-role", "Promoted"),
                    ("promoted-max", "2"),
                ]);
            }
        }
        let (name, value) = self.random.pick(&changes);
        self.definition(&id)?.set_pair("meta_attributes", name, Some(value));
        Some(())
    }

    fn change_option(&mut self) -> Option<()> {
        let name = self.random.pick(&["maintenance-mode", "maintenance-mode", "stop-all-resources"]);
        self.section("crm_config").set_pair("cluster_property_set", name, Some("true"));
        Some(())
    }

    fn change_constraints(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        let node = self.any_node();
        match self.random.pick(&[Some("INFINITY"), Some("-INFINITY"), None]) {
            Some(score) => self.add_location(&resource.id, &node.name, score),
            None => self.add_constraint(),
        }
        Some(())
    }
}
