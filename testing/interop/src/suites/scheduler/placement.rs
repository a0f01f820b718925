//! Generates clusters in which only placement is in question: few settings, and many constraints on groups, their
//! members and clones. Pacemaker's releases from 2.1.6 to 3.0 have changed most here.

use cluster_cib::Element;

use super::cluster::{Cluster, Resource};
use super::events::{ACTIVE, Event};
use super::history::Record;
use super::resources::Shape;

const SHAPES: &[(usize, Shape)] = &[
    (5, (false, false, false)),
    (7, (true, false, false)),
    (3, (false, true, false)),
    (2, (true, true, false)),
    (4, (false, true, true)),
    (3, (true, true, true)),
];

const SETTINGS: &[&str] = &[
    "stonith-enabled",
    "resource-stickiness",
    "migration-threshold",
    "priority",
    "critical",
    "interleave",
    "promotable",
    "promoted-max",
    "globally-unique",
    "clone-max",
    "clone-node-max",
];

const COLOCATION_SCORES: &[(usize, &str)] =
    &[(8, "INFINITY"), (3, "-INFINITY"), (2, "100"), (2, "5000"), (1, "500000"), (1, "-100"), (2, "-5000")];
const LOCATION_SCORES: &[&str] = &["INFINITY", "-INFINITY", "-INFINITY", "10", "100", "500", "20000", "-50"];

pub const EVENTS: &[(usize, Event)] = &[
    (6, Cluster::stop_instance),
    (6, Cluster::add_preference),
    (3, Cluster::add_colocation),
    (2, Cluster::change_promotion_scores),
    (2, Cluster::restart_node),
    (2, Cluster::mark_node),
    (2, Cluster::fail_monitor),
    (2, Cluster::fail_action),
    (2, Cluster::change_meta_attribute),
];

impl Cluster {
    pub fn configure_for_placement(&mut self) {
        for name in ["placement-strategy", "symmetric-cluster"] {
            self.section("crm_config").set_pair("cluster_property_set", name, None);
        }
        self.add_devices();
        let count = self.random.between(1, 4);
        (0..count).for_each(|_| self.add_resource_of(SHAPES));
        for section in ["crm_config", "resources", "rsc_defaults", "op_defaults"] {
            simplify(self.section(section));
        }
        (0..self.random.between(count - 1, count + 1)).for_each(|_| _ = self.add_colocation());
        (0..self.random.between(0, 3)).for_each(|_| _ = self.add_preference());
    }

    /// The resource or, as often, one of its members.
    fn part(&mut self, resource: &Resource) -> String {
        match resource.clone.is_none() && self.random.chance(45) {
            true => self.random.pick(&resource.primitives).id,
            false => resource.id.clone(),
        }
    }

    fn add_preference(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        let id = self.part(&resource);
        let node = self.any_node();
        let score = self.random.pick(LOCATION_SCORES);
        self.add_location(&id, &node.name, score);
        if resource.is_promotable() && self.random.chance(30) {
            self.section("constraints").children.last_mut()?.set("role", "Promoted");
        }
        Some(())
    }

    fn add_colocation(&mut self) -> Option<()> {
        let [primary, dependent, ..] = &self.some_resources()[..] else { return None };
        let score = self.random.weighted(COLOCATION_SCORES);
        let mut colocation = self.element("rsc_colocation").with("score", score);
        for (resource, name) in [(dependent, "rsc"), (primary, "with-rsc")] {
            colocation.set(name, self.part(resource));
            self.role(resource).inspect(|role| colocation.set(&format!("{name}-role"), *role));
        }
        if self.random.chance(5) {
            colocation.set("influence", "false");
        }
        self.section("constraints").children.push(colocation);
        if score == "INFINITY" && self.random.chance(35) {
            let order = self.order(primary, dependent);
            self.section("constraints").children.push(order);
        }
        Some(())
    }

    /// A resource, or one instance of a clone, has been stopped on its node.
    fn stop_instance(&mut self) -> Option<()> {
        let resource = self.random.any(&self.resources)?;
        let node = self.any_node();
        let mut instances = self.instances_after(ACTIVE);
        instances.retain(|own| {
            own.node.id == node.id && resource.primitives.iter().any(|member| member.id == own.primitive.id)
        });
        instances.iter().for_each(|instance| self.record(instance, Record::success("stop"), None));
        instances.first().map(drop)
    }
}

fn simplify(element: &mut Element) {
    element.remove("on-fail");
    if ["meta_attributes", "cluster_property_set"].contains(&element.name.as_str()) {
        element.children.retain(|pair| pair.get("name").is_none_or(|name| SETTINGS.contains(&name)));
    }
    element.children.iter_mut().for_each(simplify);
}
