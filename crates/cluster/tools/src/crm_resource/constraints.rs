//! `--constraints` and `--stack`: the location and colocation constraints of a resource.

use std::collections::BTreeSet;

use cluster_cib::Element;
use cluster_model::{Colocation, ConstraintSide, Location, LocationScore, Role, Score};

use super::Context;
use crate::display::Item;
use crate::tool::{Failure, Output};

/// Colocation chains are followed recursively, so their length is limited.
const DEPTH_MAX: usize = 200;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Direction {
    Dependents,
    Primaries,
}

struct Walk<'a> {
    context: &'a Context<'a>,
    is_recursive: bool,
    visited: BTreeSet<&'a str>,
    elements: Vec<Element>,
}

pub fn print(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let id = context.id()?;
    let id = context.top(id).filter(|_| !context.line.force).map_or(id, |top| top.id());
    let is_recursive = context.line.recursive || context.line.command.stack;
    let mut walk = Walk { context, is_recursive, visited: BTreeSet::new(), elements: Vec::new() };
    let mut items: Vec<Item> = Vec::from_iter(walk.locations(id));
    for direction in [Direction::Dependents, Direction::Primaries] {
        walk.visited.clear();
        items.extend(walk.colocations(id, direction, 0));
    }
    items.iter().for_each(|item| output.line(item.render(0)));
    output.element(Element::new("constraints").with_children(walk.elements));
    Ok(())
}

impl<'a> Walk<'a> {
    /// The nodes to which a constraint applies, with their scores.
    fn scores(&self, location: &'a Location) -> Vec<(&'a str, Score)> {
        let nodes = self.context.snapshot.state().nodes.iter();
        let scores = nodes.filter_map(|node| {
            let holds = |rule: &cluster_model::Rule| rule.matches(&node.attributes, &|_, _| None);
            let score = match &location.score {
                LocationScore::Node { node: name, score } => {
                    name.eq_ignore_ascii_case(&node.name).then_some(*score)?
                }
                LocationScore::Rule { rule, score, .. } => holds(rule).then_some(*score)?,
                LocationScore::Attribute { rule, attribute, .. } => {
                    Score::parse(node.attributes.get(attribute).filter(|_| holds(rule))?)?
                }
            };
            Some((node.name.as_str(), score))
        });
        scores.collect()
    }

    fn locations(&mut self, resource: &str) -> Option<Item> {
        let mut items: Vec<Item> = Vec::new();
        for location in
            self.context.snapshot.configuration().locations.iter().filter(|own| own.resource == resource)
        {
            for (node, score) in self.scores(location) {
                items.push(Item::line(format!(
                    "Node {node} (score={score}, id={}, rsc={resource})",
                    location.id
                )));
                let element = Element::new("rsc_location").with("node", node).with("rsc", resource);
                self.elements.push(element.with("id", &location.id).with("score", score.to_string()));
            }
        }
        Item::list_if_any("Locations", items)
    }

    fn colocations(&mut self, resource: &'a str, direction: Direction, depth: usize) -> Option<Item> {
        self.visited.insert(resource);
        let mut items: Vec<Item> = Vec::new();
        for colocation in &self.context.snapshot.configuration().colocations {
            let (own, other, relation) = match direction {
                Direction::Dependents => (&colocation.primary, &colocation.dependent, "needs"),
                Direction::Primaries => (&colocation.dependent, &colocation.primary, "with"),
            };
            let id: &str = &colocation.id;
            let name: &str = &other.resource;
            if own.resource != resource {
                continue;
            } else if self.visited.contains(name) {
                items.push(Item::line(format!("{name} (id={id} - loop)")));
                continue;
            }
            self.elements.push(element(colocation));
            let role =
                role(&colocation.primary).map(|role| format!("{relation} role={role}, ")).unwrap_or_default();
            let mut details: Vec<Item> = Vec::from_iter(self.locations(name));
            if self.is_recursive && depth < DEPTH_MAX {
                details.extend(self.colocations(name, direction, depth + 1));
            }
            items.push(Item::line_above(
                format!("{name} (score={}, {role}id={id})", colocation.score),
                details,
            ));
        }
        let heading = match direction {
            Direction::Dependents => format!("Resources colocated with {resource}"),
            Direction::Primaries => format!("Resources {resource} is colocated with"),
        };
        Item::list_if_any(heading, items)
    }
}

fn role(side: &ConstraintSide) -> Option<Role> {
    side.role.filter(|role| *role > Role::Started)
}

fn element(colocation: &Colocation) -> Element {
    let Colocation { id, dependent, primary, score, .. } = colocation;
    let mut element = Element::new("rsc_colocation").with("id", id).with("rsc", &dependent.resource);
    element = element.with("with-rsc", &primary.resource).with("score", score.to_string());
    colocation.node_attribute.as_ref().inspect(|name| element.set("node-attribute", *name));
    role(dependent).inspect(|role| element.set("rsc-role", role.to_string()));
    role(primary).inspect(|role| element.set("with-rsc-role", role.to_string()));
    element
}
