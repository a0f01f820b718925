//! Configurations that could exhaust the stack, the memory or the time.

use cluster_model::{Primitive, Resource};
use cluster_scheduler::Transition;

use crate::cluster::Cluster;

/// `count` primitives, in which the first of each pair is colocated with the second.
fn colocated(count: usize, pairs: impl Iterator<Item = (usize, usize)>) -> Cluster {
    let mut cluster = Cluster::new("primitive a Dummy; primitive b Dummy; colocation c inf: a b", "|");
    let primitive = cluster.configuration.primitive("a").unwrap().clone();
    let pattern = cluster.configuration.colocations[0].clone();
    let named =
        |number: usize| Resource::Primitive(Primitive { id: format!("r{number}"), ..primitive.clone() });
    cluster.configuration.resources = (0..count).map(named).collect();
    cluster.configuration.colocations.clear();
    for (dependent, primary) in pairs {
        let mut colocation = pattern.clone();
        colocation.dependent.resource = format!("r{dependent}");
        colocation.primary.resource = format!("r{primary}");
        cluster.configuration.colocations.push(colocation);
    }
    cluster
}

fn share_a_node(transition: &Transition) -> bool {
    transition.placements.iter().all(|own| own.node.is_some() && own.node == transition.placements[0].node)
}

#[test]
fn a_long_chain_of_colocations_holds() {
    assert!(share_a_node(&colocated(400, (1..400).map(|number| (number - 1, number))).schedule()));
}

#[test]
fn a_web_of_colocations_does_not_take_exponential_time() {
    let pairs = (2..45).flat_map(|primary| [(primary - 1, primary), (primary - 2, primary)]);
    assert!(share_a_node(&colocated(45, pairs).schedule()));
}

#[test]
fn clone_max_is_limited() {
    let transition = Cluster::new("primitive a Dummy; clone c a meta clone-max=900", "|").schedule();
    assert_eq!((transition.placements.len(), transition.changes.len()), (256, 2));
    assert!(transition.warnings[0].contains("clone-max"));
}
