//! Which resources and fence devices a problem affects.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cluster_model::{Configuration, OrderKind, Primitive, Resource};
use support::{Risk, Unsupported};

use super::reader::{Address, Reader};
use crate::element::Element;
use crate::finding::Finding;

/// The ids that all findings together may list. Further findings hold nothing, because one then holds everything.
const LISTED_MAX: usize = 1_000_000;

#[derive(Default)]
struct Reach<'a> {
    is_cluster_wide: bool,
    is_topology: bool,
    /// Resources whose own definition is in doubt.
    defined: BTreeSet<&'a str>,
    /// Resources that a doubtful constraint names.
    constrained: BTreeSet<&'a str>,
}

/// The top-level resources, by position, and the mandatory constraints between them.
struct Dependencies<'c> {
    positions: HashMap<&'c str, usize>,
    /// Pairs of a resource and one that depends on it.
    edges: BTreeSet<(usize, usize)>,
}

impl<'c> Dependencies<'c> {
    fn new(configuration: &'c Configuration) -> Self {
        let mut graph = Self { positions: configuration.positions(), edges: BTreeSet::new() };
        let orders = configuration.orders.iter().filter(|order| order.kind == OrderKind::Mandatory);
        let orders =
            orders.flat_map(|order| order.first.iter().map(|first| (&first.resource, &order.then.resource)));
        let colocations =
            configuration.colocations.iter().filter(|colocation| colocation.score.is_infinite());
        let pairs = orders.chain(colocations.map(|own| (&own.primary.resource, &own.dependent.resource)));
        graph.edges = pairs
            .filter_map(|(needed, dependent)| graph.position(needed).zip(graph.position(dependent)))
            .collect();
        // A constraint on an id that two resources have may mean either.
        for (at, resource) in configuration.resources.iter().enumerate() {
            let others = resource.names().map(|(id, _)| graph.positions[id]).filter(|other| *other != at);
            graph.edges.extend(others.flat_map(|other| [(at, other), (other, at)]));
        }
        graph
    }

    fn position(&self, id: &str) -> Option<usize> {
        self.positions.get(id).or_else(|| self.positions.get(id.rsplit_once(':')?.0)).copied()
    }

    fn with_dependents(&self, mut found: BTreeSet<usize>) -> BTreeSet<usize> {
        let mut pending: Vec<usize> = found.iter().copied().collect();
        while let Some(next) = pending.pop() {
            let dependents =
                self.edges.range((next, 0)..=(next, usize::MAX)).map(|(_, dependent)| *dependent);
            pending.extend(dependents.filter(|dependent| found.insert(*dependent)));
        }
        found
    }
}

/// All problems as findings, each with the primitives that it affects.
pub fn findings(reader: &Reader<'_>, configuration: &Configuration) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    let mut positions: BTreeMap<&Unsupported, usize> = BTreeMap::new();
    let mut dependencies: Option<Dependencies<'_>> = None;
    let mut listed: usize = 0;
    for problem in reader.problems() {
        let position = *positions.entry(&problem.what).or_insert_with(|| {
            let offset = reader.lineage(problem.element).map(|own| own.offset).find(|offset| *offset > 0);
            let what = problem.what.clone();
            let fault = problem.fault;
            let offset = offset.unwrap_or_default();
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
        let finding = &mut findings[position];
        finding.uses += 1;
        if problem.what.risk == Risk::Degraded || listed > LISTED_MAX {
            continue;
        }
        let mut reach = reach(reader, problem.element);
        let graph = dependencies.get_or_insert_with(|| Dependencies::new(configuration));
        let named = reach.defined.iter().chain(&reach.constrained).filter_map(|id| graph.position(id));
        let mut affected = graph.with_dependents(named.collect());
        listed += match reach.is_cluster_wide || reach.is_topology {
            true => graph.positions.len(),
            false => affected.iter().map(|at| configuration.resources[*at].primitives().len()).sum(),
        };
        reach.is_topology |= listed > LISTED_MAX || reader.is_exhausted();
        if reach.is_cluster_wide || listed > LISTED_MAX {
            affected = (0..configuration.resources.len()).collect();
        }
        for Primitive { id, .. } in affected.iter().flat_map(|at| configuration.resources[*at].primitives()) {
            finding.held.insert(id.clone());
            finding.doubted.extend(reach.defined.contains(id.as_str()).then(|| id.clone()));
        }
        if reach.is_topology {
            let devices = configuration.primitives().filter(|primitive| primitive.is_fence_device());
            finding.doubted.extend(devices.map(|device| device.id.clone()));
        }
    }
    findings
}

/// Marks the resources that the findings affect.
pub fn hold(findings: &[Finding], configuration: &mut Configuration) {
    let held: HashSet<&String> = findings.iter().flat_map(|finding| &finding.held).collect();
    let doubted: HashSet<&String> = findings.iter().flat_map(|finding| &finding.doubted).collect();
    for resource in &mut configuration.resources {
        let is_held = resource.primitives().iter().any(|primitive| held.contains(&primitive.id));
        for Primitive { id, options, .. } in resource.primitives_mut() {
            options.is_held = is_held;
            options.is_doubtful = doubted.contains(id);
        }
        hold_collective(resource, is_held);
    }
}

fn hold_collective(resource: &mut Resource, is_held: bool) {
    let options = match resource {
        Resource::Primitive(_) => return,
        Resource::Group(group) => &mut group.options,
        Resource::Clone(clone) => {
            hold_collective(&mut clone.child, is_held);
            &mut clone.options
        }
    };
    options.is_held = is_held;
}

fn reach<'a>(reader: &Reader<'a>, element: &'a Element) -> Reach<'a> {
    let mut reach: Reach<'a> = Reach::default();
    let mut seen: HashSet<Address> = HashSet::new();
    let mut pending = vec![element];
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
                let named = named(reader, owner);
                reach.is_cluster_wide |= named.is_empty();
                reach.constrained.extend(named);
            }
            Some(owner) => {
                let inner = owner.descendants().into_iter().filter(|inner| inner.is_resource());
                reach.defined.extend(inner.map(Element::id));
                // A misplaced resource is not in the model, so the one around it is held.
                reach
                    .constrained
                    .extend(reader.lineage(owner).filter(|outer| outer.is_resource()).map(Element::id));
            }
        }
    }
    reach
}

/// The resources that a constraint names, directly or through sets, tags and templates.
fn named<'a>(reader: &Reader<'a>, constraint: &'a Element) -> BTreeSet<&'a str> {
    let direct = ["rsc", "with-rsc", "first", "then"].into_iter().filter_map(|name| constraint.get(name));
    let sets = constraint
        .all("resource_set")
        .map(|set| set.get("id-ref").and_then(|id| reader.by_id(id)).unwrap_or(set));
    let expand = |id: &'a str| match reader.by_id(id) {
        Some(tag) if tag.name == "tag" => tag.children.iter().map(Element::id).collect(),
        Some(template) if template.name == "template" => {
            reader.referrers(template).iter().map(|user| user.id()).chain([id]).collect()
        }
        _ => vec![id],
    };
    let ids: BTreeSet<&str> =
        direct.chain(sets.flat_map(|set| set.children.iter().map(Element::id))).collect();
    ids.into_iter().flat_map(expand).collect()
}
