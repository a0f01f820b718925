//! Locations, colocations and orders.

use cluster_resources::{
    CloneMode, Colocation, Configuration, ConstraintSide, Location, Nodes, Order, OrderKind, Role,
};
use support::Risk;

use super::reader::{Reader, Setting};
use super::resources::Names;
use super::rules;
use crate::element::Element;
use crate::finding::Fault;

/// Sets expand to pairs of resources, and their number grows with the square of the input.
const PAIRS_MAX: usize = 100_000;

struct Constraints<'a, 'r> {
    reader: &'r mut Reader<'a>,
    names: &'r Names<'a>,
    configuration: &'r mut Configuration,
}

struct Set<'a> {
    element: &'a Element,
    sides: Vec<ConstraintSide>,
    is_sequential: bool,
}

impl Set<'_> {
    /// The members that a neighbouring set is related to: all, or in a sequence the first or the last.
    fn edge(&self, is_last: bool) -> &[ConstraintSide] {
        match (self.is_sequential, is_last) {
            (false, _) => &self.sides,
            (true, false) => &self.sides[..self.sides.len().min(1)],
            (true, true) => &self.sides[self.sides.len().saturating_sub(1)..],
        }
    }
}

fn product(
    some: &[ConstraintSide],
    others: &[ConstraintSide],
) -> impl Iterator<Item = (ConstraintSide, ConstraintSide)> {
    some.iter().flat_map(move |one| others.iter().map(move |other| (*one, *other)))
}

pub fn read<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    names: &Names<'a>,
    configuration: &mut Configuration,
) {
    let Some(section) = reader.child(section, "constraints") else { return };
    let mut constraints = Constraints { reader, names, configuration };
    for element in &section.children {
        match element.name.as_str() {
            "rsc_location" => constraints.location(element),
            "rsc_colocation" => constraints.colocation(element),
            "rsc_order" => constraints.order(element),
            _ => continue,
        }
        constraints.reader.enter(element);
        constraints.reader.required(element, "id");
    }
}

impl<'a> Constraints<'a, '_> {
    /// The resource that an attribute names.
    fn side(&mut self, element: &'a Element, name: &'a str, role: Role) -> Option<ConstraintSide> {
        let id: &str = self.reader.required(element, name)?.value;
        if let Some(side) = self.names.sides.get(id) {
            return Some(ConstraintSide { role, ..*side });
        }
        let other = self
            .reader
            .by_id(id)
            .filter(|other| ["tag", "template", "bundle", "primitive"].contains(&&*other.name));
        match other {
            Some(other) => {
                let reason = "a constraint can only name primitives, groups and clones outside bundles";
                self.reader.unsupported(element, format!("{} {id}", other.name), Risk::Unsafe, reason);
            }
            None => {
                let reason: String = format!("there is no resource `{id}`");
                self.reader.report(element, Fault::UnknownResource, Risk::Unsafe, id, reason);
            }
        }
        None
    }

    /// The role that a role or an action stands for.
    fn role(&mut self, element: &'a Element, name: &'a str) -> Option<Role> {
        match self.reader.choice(element, name)? {
            "start" => Some(Role::Started),
            "promote" => Some(Role::Promoted),
            role => super::role(role),
        }
    }

    fn score(&mut self, element: &'a Element) -> Option<i32> {
        self.reader.attribute(element, "score").and_then(|score| self.reader.score(score, Risk::Unsafe))
    }

    fn flag(&mut self, element: &'a Element, name: &'a str) -> bool {
        self.reader.attribute(element, name).and_then(|flag| self.reader.boolean(flag)) != Some(false)
    }

    /// `role` is the attribute that counts in this kind of constraint.
    fn sets(&mut self, constraint: &'a Element, role: &'a str) -> Vec<Set<'a>> {
        let mut sets: Vec<Set<'a>> = Vec::new();
        for element in self.reader.children(constraint, "resource_set") {
            let role: Role = self.role(element, role).unwrap_or(Role::Started);
            // Tools write both defaults into every set.
            for (name, default) in [("role", "Started"), ("action", "start")] {
                if element.get(name) == Some(default) {
                    self.reader.attribute(element, name);
                }
            }
            let members: Vec<&Element> = self.reader.children(element, "resource_ref");
            if members.is_empty() && element.get("id-ref").is_none() {
                self.reader.invalid(element, "resource_set", Risk::Degraded, "it has no members".to_owned());
            }
            let sides: Vec<ConstraintSide> =
                members.into_iter().filter_map(|member| self.side(member, "id", role)).collect();
            sets.push(Set { element, sides, is_sequential: self.flag(element, "sequential") });
        }
        sets
    }

    /// Collects pairs of resources, unless there are too many.
    fn bounded<T>(&mut self, element: &'a Element, pairs: impl Iterator<Item = T>) -> Vec<T> {
        let Configuration { locations, colocations, orders, .. } = &*self.configuration;
        let room: usize = PAIRS_MAX.saturating_sub(locations.len() + colocations.len() + orders.len());
        let pairs: Vec<T> = pairs.take(room + 1).collect();
        if pairs.len() <= room {
            return pairs;
        }
        let reason: String = format!("the constraints relate more than {PAIRS_MAX} pairs");
        self.reader.unsupported(element, &element.name, Risk::Unsafe, &reason);
        Vec::new()
    }

    fn location(&mut self, element: &'a Element) {
        self.reader.choice(element, "resource-discovery");
        let sides: Vec<ConstraintSide> = if element.child("resource_set").is_some() {
            self.sets(element, "role").into_iter().flat_map(|set| set.sides).collect()
        } else {
            let role: Role = self.role(element, "role").unwrap_or(Role::Started);
            let is_named = element.get("rsc-pattern").is_none();
            is_named.then(|| self.side(element, "rsc", role)).flatten().into_iter().collect()
        };
        let mut places: Vec<(Nodes, Option<Role>, i32)> = Vec::new();
        if element.child("rule").is_none() || element.get("node").is_some() {
            let node: Option<Setting<'a>> = self.reader.required(element, "node");
            let score = self.reader.required(element, "score").and_then(|_| self.score(element));
            places.extend(node.zip(score).map(|(node, score)| (rules::only(node.value), None, score)));
        } else {
            for rule in self.reader.children(element, "rule") {
                if ["score-attribute", "id-ref"].iter().all(|other| rule.get(other).is_none()) {
                    self.reader.required(rule, "score");
                }
                let (role, score) = (self.role(rule, "role"), self.score(rule));
                places.extend(
                    rules::nodes(self.reader, rule).zip(score).map(|(nodes, score)| (nodes, role, score)),
                );
            }
        }
        let locations = sides.iter().flat_map(|side| {
            places.iter().map(|(nodes, role, score)| Location {
                what: ConstraintSide { role: role.unwrap_or(side.role), ..*side },
                nodes: nodes.clone(),
                score: *score,
            })
        });
        let locations: Vec<Location> = self.bounded(element, locations);
        self.configuration.locations.extend(locations);
    }

    fn colocation(&mut self, element: &'a Element) {
        let score: Option<i32> = self.score(element);
        if element.get("score").is_none() && element.all("resource_set").all(|set| set.get("score").is_none())
        {
            self.reader.warn(element, &element.name, "it has no score, and so no effect");
        }
        let score: i32 = score.unwrap_or_default();
        let mut pairs: Vec<((ConstraintSide, ConstraintSide), i32)> = Vec::new();
        if element.child("resource_set").is_none() {
            let [what, with] = [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")].map(|(name, role)| {
                let role: Role = self.role(element, role).unwrap_or(Role::Started);
                self.side(element, name, role)
            });
            pairs.extend(what.zip(with).map(|pair| (pair, score)));
        }
        let sets: Vec<Set<'a>> = self.sets(element, "role");
        let scores: Vec<i32> = sets.iter().map(|set| self.score(set.element).unwrap_or(score)).collect();
        let within = sets.iter().zip(scores).filter(|(set, _)| set.is_sequential).flat_map(|(set, score)| {
            // Each goes with the one before it, or stays apart from all before it.
            (1..set.sides.len()).flat_map(move |at| {
                let with: &[ConstraintSide] = &set.sides[if score < 0 { 0 } else { at - 1 }..at];
                product(&set.sides[at..=at], with).map(move |pair| (pair, score))
            })
        });
        let between = sets.windows(2).flat_map(|two| product(two[0].edge(false), two[1].edge(true)));
        pairs.extend(self.bounded(element, within.chain(between.map(|pair| (pair, score)))));
        for ((what, with), score) in pairs {
            if what.unit != with.unit {
                self.configuration.colocations.push(Colocation { what, with, score });
            } else if score < 0 || what.role != with.role {
                let reason = "it separates parts of one group or clone";
                self.reader.unsupported(element, &element.name, Risk::Unsafe, reason);
            }
        }
    }

    fn kind(&mut self, element: &'a Element) -> Option<OrderKind> {
        let score: Option<i32> = self.score(element);
        match self.reader.choice(element, "kind") {
            Some("Optional") => Some(OrderKind::Optional),
            Some(_) => Some(OrderKind::Mandatory),
            None => score.map(|score| if score == 0 { OrderKind::Optional } else { OrderKind::Mandatory }),
        }
    }

    fn order(&mut self, element: &'a Element) {
        let kind: OrderKind = self.kind(element).unwrap_or(OrderKind::Mandatory);
        let is_symmetrical: bool = self.flag(element, "symmetrical");
        let mut pairs: Vec<((ConstraintSide, ConstraintSide), OrderKind)> = Vec::new();
        if element.child("resource_set").is_none() {
            let first: Role = self.role(element, "first-action").unwrap_or(Role::Started);
            let then: Role = self.role(element, "then-action").unwrap_or(first);
            let (first, then) = (self.side(element, "first", first), self.side(element, "then", then));
            pairs.extend(first.zip(then).map(|pair| (pair, kind)));
        }
        let sets: Vec<Set<'a>> = self.sets(element, "action");
        let kinds: Vec<OrderKind> = sets.iter().map(|set| self.kind(set.element).unwrap_or(kind)).collect();
        let within = sets.iter().zip(kinds).filter(|(set, _)| set.is_sequential);
        let within =
            within.flat_map(|(set, kind)| set.sides.windows(2).map(move |two| ((two[0], two[1]), kind)));
        let between = sets.windows(2).flat_map(|two| product(two[0].edge(true), two[1].edge(false)));
        pairs.extend(self.bounded(element, within.chain(between.map(|pair| (pair, kind)))));
        for ((first, then), kind) in pairs {
            if self.can_order(element, first, then, kind) {
                self.configuration.orders.push(Order { first, then, kind, is_symmetrical });
            }
        }
    }

    fn can_order(
        &mut self,
        element: &'a Element,
        first: ConstraintSide,
        then: ConstraintSide,
        kind: OrderKind,
    ) -> bool {
        let copies = |side: ConstraintSide| self.configuration.units[side.unit].clone_mode;
        let is_futile = |side: ConstraintSide| {
            side.role == Role::Promoted && !matches!(copies(side), CloneMode::Promotable(..))
        };
        if is_futile(first) || is_futile(then) {
            let remark =
                "it has no effect, because it orders the promotion of a resource that is not promotable";
            self.reader.warn(element, &element.name, remark);
            return false;
        }
        if first.unit == then.unit {
            // A group orders its members anyway, and a start comes before a promotion.
            let is_implied = first.role < then.role
                || first.role == then.role
                    && first.member.zip(then.member).is_some_and(|(first, then)| first < then);
            if !is_implied {
                let risk: Risk = if first == then { Risk::Degraded } else { Risk::Unsafe };
                self.reader.unsupported(
                    element,
                    &element.name,
                    risk,
                    "it changes the order within a group or clone",
                );
            }
            return false;
        }
        let are_clones = copies(first) != CloneMode::Single && copies(then) != CloneMode::Single;
        if let Some(setting) =
            self.names.not_interleaved.get(&then.unit).filter(|_| are_clones && kind == OrderKind::Mandatory)
        {
            let reason =
                "an instance that is ordered after a clone waits only for the instance on its own node";
            self.reader.unsupported(setting.element, setting, Risk::Degraded, reason);
        }
        true
    }
}
