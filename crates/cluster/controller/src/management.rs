//! Whether the cluster may act on a resource on a node. `node` holds the node's attributes.

use cluster_manager_api::{Condition, Level, Report};
use cluster_model::{Attributes, Configuration, Dependent};

use crate::primitive_id;

pub fn is_node_in_maintenance(node: &Attributes) -> bool {
    let is_true =
        |value: &String| ["true", "on", "yes", "y", "1"].iter().any(|word| word.eq_ignore_ascii_case(value));
    node.get("maintenance").is_some_and(is_true)
}

/// Whether some node is in maintenance in the configuration `before`, and not `after`.
pub(crate) fn ends_node_maintenance(before: &Configuration, after: &Configuration) -> bool {
    let is_paused_in = |configuration: &Configuration, node: &str| {
        is_node_in_maintenance(&configuration.node_attributes(node, &Attributes::new(), false))
    };
    before.nodes.iter().any(|node| is_paused_in(before, &node.name) && !is_paused_in(after, &node.name))
}

/// Whether maintenance suspends the resource's recurring monitors.
pub(crate) fn is_paused(configuration: &Configuration, id: &str, node: &Attributes) -> bool {
    configuration.options.is_in_maintenance
        || is_node_in_maintenance(node)
        || configuration.primitive(id).is_some_and(|primitive| primitive.options.is_in_maintenance)
}

/// Whether the cluster may start, stop, promote or demote the resource.
pub(crate) fn is_managed(configuration: &Configuration, id: &str, node: &Attributes) -> bool {
    let is_allowed = match configuration.primitive(id) {
        Some(primitive) => primitive.options.is_managed && !primitive.options.is_held,
        None => configuration.stops_orphans(),
    };
    is_allowed && !is_paused(configuration, id, node)
}

/// Whether an unmanaged resource in a node's `report` needs the healthy resource `id` to stay at `level` there. A stop
/// under it would probably fail, and get the node fenced.
pub fn is_needed_by_unmanaged(
    configuration: &Configuration,
    report: &Report,
    (id, level): (&str, Level),
    is_managed: impl Fn(&str) -> bool,
) -> bool {
    let is_active = |id: &str| {
        report.iter().any(|(own, instance)| primitive_id(own) == id && instance.level > Level::Stopped)
    };
    let needs = |Dependent { primitive, needs_promotion }: &Dependent<'_>| {
        (*needs_promotion || level == Level::Started)
            && !is_managed(&primitive.id)
            && is_active(&primitive.id)
    };
    report.get(id).is_some_and(|instance| instance.condition == Condition::Good && instance.level >= level)
        && configuration.dependents(primitive_id(id)).iter().any(needs)
}
