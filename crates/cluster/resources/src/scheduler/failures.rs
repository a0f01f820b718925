//! What `on-fail` makes of failures, and what must wait for a probe.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::configuration::{Configuration, OnFail, Primitive};
use crate::report::{Condition, Instance, Report, Role};

/// The reaction to an instance's last failure.
fn reaction(primitive: &Primitive, instance: &Instance) -> OnFail {
    let options = instance.failure.as_ref().and_then(|failure| {
        primitive.operations.get(&(failure.operation, Duration::from_millis(failure.interval_ms)))
    });
    options.map_or(OnFail::Restart, |options| options.on_fail)
}

/// The nodes that a failure condemns.
pub fn to_fence(configuration: &Configuration, nodes: &BTreeMap<String, Report>) -> BTreeSet<String> {
    let condemns = |node: &str, id: &str, instance: &Instance| {
        let reaction = || configuration.primitive(id).map(|primitive| reaction(primitive, instance));
        match instance.condition {
            Condition::Stuck => reaction() != Some(OnFail::Block),
            Condition::Failed => reaction() == Some(OnFail::Fence) && configuration.is_managed(id, node),
            _ => false,
        }
    };
    let condemned = nodes
        .iter()
        .filter(|(node, report)| report.iter().any(|(id, instance)| condemns(node, id, instance)));
    condemned.map(|(node, _)| node.clone()).collect()
}

/// The configuration with the restrictions that follow from the present state.
pub fn restricted<'a>(
    configuration: &'a Configuration,
    nodes: &BTreeMap<String, Report>,
) -> Cow<'a, Configuration> {
    let mut restricted: Cow<'a, Configuration> = Cow::Borrowed(configuration);
    let mut unprobed: BTreeSet<usize> = BTreeSet::new();
    for (index, unit) in configuration.units.iter().enumerate() {
        for &member in &unit.members {
            let primitive: &Primitive = &configuration.primitives[member];
            for (node, report) in nodes {
                let instance =
                    report.get(&primitive.id).filter(|instance| instance.condition != Condition::Unknown);
                let Some(instance) = instance else {
                    unprobed.extend((!configuration.manages(member, node)).then_some(index));
                    continue;
                };
                match reaction(primitive, instance) {
                    OnFail::Block | OnFail::Fence if instance.condition == Condition::Failed => {
                        restricted.to_mut().primitives[member].is_managed = false;
                    }
                    OnFail::Stop => restricted.to_mut().primitives[member].target = Role::Stopped,
                    _ => {}
                }
            }
        }
    }
    if !unprobed.is_empty() {
        // An unmanaged resource may turn out to be active, so its dependents must not be stopped for its absence.
        restricted.to_mut().hold(unprobed);
    }
    restricted
}
