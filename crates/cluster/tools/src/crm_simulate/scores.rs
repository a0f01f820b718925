//! The lines of `--show-scores` and `--show-utilization`.

use std::collections::BTreeMap;

use cluster_model::{Attributes, Configuration, Node, Resource, evaluate};
use cluster_scheduler::{NodeScore, Transition};

use crate::display::{View, base_name};

/// Scripts select these lines by the names of Pacemaker's functions, so they are kept.
pub fn scores(transition: &Transition, view: &View<'_>) -> Vec<String> {
    let line = |NodeScore { resource, node, score, is_for_promotion }: &NodeScore| {
        let node = node.as_deref().unwrap_or("none");
        let stage = match view.top(resource) {
            _ if *is_for_promotion => return format!("{resource} promotion score on {node}: {score}"),
            _ if view.primitive(resource).is_some() => "pcmk__primitive_assign",
            Some(Resource::Clone(clone)) if clone.id == base_name(resource) => "pcmk__clone_allocate",
            Some(_) => "pcmk__group_assign",
            None => "pcmk__primitive_assign",
        };
        format!("{stage}: {resource} allocation score on {node}: {score}")
    };
    transition.scores.iter().map(line).collect()
}

type Amounts = BTreeMap<String, i64>;

fn amounts(values: &Attributes) -> Amounts {
    values.iter().map(|(name, value)| (name.clone(), value.trim().parse().unwrap_or_default())).collect()
}

fn listed(amounts: &Amounts) -> String {
    amounts.iter().map(|(name, amount)| format!(" {name}={amount}")).collect()
}

/// Each node's capacity, what each placed resource uses, and what remains.
pub fn utilization(transition: &Transition, view: &View<'_>) -> Vec<String> {
    let Configuration { nodes, .. } = view.configuration;
    let mut free: BTreeMap<&str, Amounts> =
        nodes.iter().map(|Node { name, utilization, .. }| (name.as_str(), amounts(utilization))).collect();
    let capacities = |word: &str, free: &BTreeMap<&str, Amounts>| -> Vec<String> {
        free.iter().map(|(node, amounts)| format!("{word}: {node} capacity:{}", listed(amounts))).collect()
    };
    let mut lines = capacities("Original", &free);
    for placement in &transition.placements {
        let node = placement.node.as_ref().and_then(|name| view.node(name));
        let Some((node, primitive)) = node.zip(view.primitive(&placement.name)) else { continue };
        let used = amounts(&evaluate(&primitive.utilization, &node.attributes));
        let resource: &str = &placement.resource;
        let name: &str = &node.name;
        lines.push(format!("pcmk__finalize_assignment: {resource} utilization on {name}:{}", listed(&used)));
        for (name, left) in free.get_mut(name).into_iter().flatten() {
            *left = left.saturating_sub(used.get(name).copied().unwrap_or_default());
        }
    }
    lines.extend(capacities("Remaining", &free));
    lines
}
