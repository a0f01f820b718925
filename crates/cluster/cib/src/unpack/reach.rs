//! Which resources and fence devices a problem affects.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cluster_resources::{Configuration, Unit};
use support::{Risk, Unsupported};

use super::reader::{Address, Reader};
use crate::element::Element;
use crate::finding::Finding;

#[derive(Default)]
struct Reach<'a> {
    is_cluster_wide: bool,
    is_topology: bool,
    /// Resources whose own definition is in doubt.
    defined: BTreeSet<&'a str>,
    /// Resources that a doubtful constraint names.
    constrained: BTreeSet<&'a str>,
}

/// Holds the resources and withdraws the fence devices that unsafe problems affect, and returns all problems as findings.
pub fn contain(reader: &Reader<'_>, configuration: &mut Configuration) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    let mut positions: BTreeMap<&Unsupported, usize> = BTreeMap::new();
    let mut seen: BTreeSet<(Address, &Unsupported)> = BTreeSet::new();
    let mut held: BTreeSet<usize> = BTreeSet::new();
    // A shared set is read once for each reference.
    for problem in reader.problems().iter().filter(|problem| seen.insert((problem.element, &problem.what))) {
        let position: usize = *positions.entry(&problem.what).or_insert_with(|| {
            let offset =
                reader.lineage(problem.element).map(|element| element.offset).find(|offset| *offset > 0);
            let (what, fault, offset) = (problem.what.clone(), problem.fault, offset.unwrap_or_default());
            findings.push(Finding {
                what,
                fault,
                uses: 0,
                held: BTreeSet::new(),
                doubted: BTreeSet::new(),
                offset,
            });
            findings.len() - 1
        });
        findings[position].uses += 1;
        if problem.what.risk == Risk::Degraded {
            continue;
        }
        let reach: Reach<'_> = reach(reader, problem.element);
        configuration
            .fencing
            .devices
            .retain(|device| !reach.is_topology && !reach.defined.contains(&*device.id));
        let primitives = |unit: &Unit| {
            unit.members.iter().map(|member| &*configuration.primitives[*member].id).collect::<Vec<_>>()
        };
        let is_affected = |index: &usize| {
            let unit: &Unit = &configuration.units[*index];
            let mut names = primitives(unit).into_iter().chain([&*unit.id]).chain(unit.inner.as_deref());
            reach.is_cluster_wide
                || names.any(|name| reach.defined.contains(name) || reach.constrained.contains(name))
        };
        let units =
            configuration.with_dependents((0..configuration.units.len()).filter(is_affected).collect());
        let ids = units.iter().flat_map(|index| primitives(&configuration.units[*index]));
        findings[position].held.extend(ids.map(str::to_owned));
        held.extend(units);
    }
    configuration.hold(held);
    findings
}

fn reach<'a>(reader: &Reader<'a>, element: &'a Element) -> Reach<'a> {
    let mut reach = Reach::default();
    let mut seen: HashSet<Address> = HashSet::new();
    let mut pending: Vec<&Element> = vec![element];
    while let Some(element) = pending.pop() {
        if !seen.insert(element) {
            continue;
        }
        pending.extend(reader.lineage(element).flat_map(|outer| reader.referrers(outer)));
        let is_owner = |outer: &&Element| {
            let is_constraint =
                outer.name.starts_with("rsc_") && !["rsc_defaults", "rsc_expression"].contains(&&*outer.name);
            is_constraint
                || outer.is_resource()
                || ["template", "bundle", "fencing-topology"].contains(&&*outer.name)
        };
        match reader.lineage(element).find(is_owner) {
            None => reach.is_cluster_wide = true,
            Some(owner) if owner.name == "fencing-topology" => reach.is_topology = true,
            Some(owner) if owner.name.starts_with("rsc_") => {
                let named: Vec<&str> = named(reader, owner);
                reach.is_cluster_wide |= named.is_empty();
                reach.constrained.extend(named);
            }
            Some(owner) => {
                reach.defined.extend(
                    owner.descendants().into_iter().filter(|inner| inner.is_resource()).map(Element::id),
                );
                // A misplaced resource is unknown to the policy, so the one around it is held.
                reach
                    .constrained
                    .extend(reader.lineage(owner).filter(|outer| outer.is_resource()).map(Element::id));
            }
        }
    }
    reach
}

/// The resources that a constraint names, directly or through sets and tags.
fn named<'a>(reader: &Reader<'a>, constraint: &'a Element) -> Vec<&'a str> {
    let direct = ["rsc", "with-rsc", "first", "then"].into_iter().filter_map(|name| constraint.get(name));
    let sets = constraint
        .all("resource_set")
        .map(|set| set.get("id-ref").and_then(|id| reader.by_id(id)).unwrap_or(set));
    let expand = |id: &'a str| match reader.by_id(id).filter(|found| found.name == "tag") {
        Some(tag) => tag.children.iter().map(Element::id).collect(),
        None => vec![id],
    };
    direct.chain(sets.flat_map(|set| set.children.iter().map(Element::id))).flat_map(expand).collect()
}
