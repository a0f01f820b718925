//! Which resources can affect each other's placement and actions.

use std::collections::HashMap;

use crate::configuration::Configuration;
use crate::options::PlacementStrategy;

/// A number for the id of every resource. Resources have the same one if a chain of orders, colocations, groups and
/// clones links them, or if they compete for the capacity of nodes.
pub fn components(configuration: &Configuration) -> HashMap<String, usize> {
    let positions = configuration.positions();
    let position = |id: &str| positions.get(id).or_else(|| positions.get(id.rsplit_once(':')?.0)).copied();
    let shares_capacity = configuration.options.placement_strategy != PlacementStrategy::Default;
    let mut parents: Vec<usize> =
        (0..configuration.resources.len()).map(|at| if shares_capacity { 0 } else { at }).collect();
    let orders = configuration.orders.iter();
    let orders =
        orders.flat_map(|order| order.first.iter().map(|first| (&first.resource, &order.then.resource)));
    let colocations =
        configuration.colocations.iter().map(|own| (&own.dependent.resource, &own.primary.resource));
    for (one, other) in
        orders.chain(colocations).filter_map(|(one, other)| position(one).zip(position(other)))
    {
        let one = root(&mut parents, one);
        let other = root(&mut parents, other);
        parents[one.max(other)] = one.min(other);
    }
    positions.iter().map(|(id, at)| ((*id).to_owned(), root(&mut parents, *at))).collect()
}

/// The representative of a set in a disjoint-set forest.
fn root(parents: &mut [usize], mut at: usize) -> usize {
    while parents[at] != at {
        parents[at] = parents[parents[at]];
        at = parents[at];
    }
    at
}
