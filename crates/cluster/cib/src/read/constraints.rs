//! What all kinds of constraints share: the resources that they name, directly or through sets, tags and templates.

use cluster_model::{Configuration, Rule};
use support::Risk;

use super::reader::{Reader, Setting};
use super::resources::{Named, Names};
use super::rules::{Condition, Subject};
use crate::element::Element;
use crate::finding::Fault;

/// Sets expand to pairs of resources, and their number grows with the square of the input.
const PAIRS_MAX: usize = 100_000;

pub struct Constraints<'a, 'r> {
    pub reader: &'r mut Reader<'a>,
    pub configuration: &'r mut Configuration,
    names: Names<'a>,
    /// The pairs of resources that constraints have related so far.
    pairs: usize,
}

/// A resource that a constraint names.
#[derive(Clone)]
pub struct Member {
    pub id: String,
    pub is_promotable: bool,
    pub is_critical: bool,
}

/// A `<resource_set>`.
pub struct Set<'a> {
    pub element: &'a Element,
    pub members: Vec<Member>,
    /// `None` if the attribute is missing, which means true within the set.
    pub sequential: Option<bool>,
}

pub fn read<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    names: Names<'a>,
    configuration: &mut Configuration,
) {
    let mut constraints = Constraints { reader, configuration, names, pairs: 0 };
    constraints.tags(section);
    let Some(section) = constraints.reader.child(section, "constraints") else { return };
    for element in &section.children {
        let Configuration { locations, colocations, orders, .. } = &*constraints.configuration;
        let before = [locations.len(), colocations.len(), orders.len()];
        match element.name.as_str() {
            "rsc_location" => constraints.location(element),
            "rsc_colocation" => constraints.colocation(element),
            "rsc_order" => constraints.order(element),
            _ => continue,
        }
        constraints.reader.enter(element);
        constraints.reader.required(element, "id");
        if !constraints.is_alive(element) {
            constraints.configuration.locations.truncate(before[0]);
            constraints.configuration.colocations.truncate(before[1]);
            constraints.configuration.orders.truncate(before[2]);
        }
    }
}

pub fn product<'m>(
    some: &'m [Member],
    others: &'m [Member],
) -> impl Iterator<Item = (&'m Member, &'m Member)> {
    some.iter().flat_map(move |one| others.iter().map(move |other| (one, other)))
}

impl Set<'_> {
    pub fn first(&self) -> &[Member] {
        &self.members[..self.members.len().min(1)]
    }

    pub fn last(&self) -> &[Member] {
        &self.members[self.members.len().saturating_sub(1)..]
    }
}

impl<'a> Constraints<'a, '_> {
    fn tags(&mut self, section: &'a Element) {
        let Some(tags) = self.reader.child(section, "tags") else { return };
        for tag in self.reader.children(tags, "tag") {
            let members = self.reader.children(tag, "obj_ref");
            for id in members.iter().map(|member| member.id()) {
                if self.reader.by_id(id).is_none() {
                    let reason = format!("there is no resource `{id}`");
                    self.reader.report(tag, Fault::UnknownResource, Risk::Degraded, id, reason);
                }
            }
            self.names.lists.entry(tag.id()).or_insert(members.into_iter().map(Element::id).collect());
        }
    }

    /// Whether the rules of the constraint's `<lifetime>`, if it has one, hold.
    fn is_alive(&mut self, constraint: &'a Element) -> bool {
        let lifetime = self.reader.child(constraint, "lifetime");
        let condition = lifetime.and_then(|own| Condition::any_rule_of(self.reader, own));
        condition.is_none_or(|own| own.bind(self.reader, &Subject::default()) == Rule::Constant(true))
    }

    /// The resources that an attribute names. `instance` is the attribute that may select one instance of a clone.
    pub fn members(&mut self, element: &'a Element, name: &'a str, instance: Option<&'a str>) -> Vec<Member> {
        let instance = instance.and_then(|name| self.reader.attribute(element, name));
        let Some(Setting { value: id, .. }) = self.reader.required(element, name) else { return Vec::new() };
        let ids: Vec<&str> = match self.names.lists.get(id).filter(|_| !self.names.resources.contains_key(id))
        {
            Some(list) => list.iter().copied().take_while(|id| self.reader.has_room_for(id.len())).collect(),
            None => vec![id],
        };
        ids.into_iter().filter_map(|id| self.member(element, id, instance)).collect()
    }

    /// Whether an attribute names a tag or a template.
    pub fn names_a_list(&self, element: &Element, name: &str) -> bool {
        element.get(name).is_some_and(|id| self.names.lists.contains_key(id))
    }

    fn member(&mut self, element: &'a Element, id: &str, instance: Option<Setting<'a>>) -> Option<Member> {
        let find = |id: &str| self.names.resources.get(id).copied();
        let numbered = || {
            let (base, number) = id.rsplit_once(':')?;
            number
                .parse::<u32>()
                .ok()
                .and(find(base))
                .filter(|named| named.clone.is_some_and(|(own, _)| own != base))
        };
        let (id, named) = match (find(id), instance) {
            (Some(named @ Named { clone: Some((_, child)), .. }), Some(number)) => {
                (format!("{child}:{}", number.value), named)
            }
            (Some(_), Some(number)) => {
                self.reader.invalid(element, number, Risk::Unsafe, format!("`{id}` is not a clone"));
                return None;
            }
            // Something in a clone stands for the clone.
            (Some(Named { clone: Some((clone, _)), .. }), None) => (clone.to_owned(), find(clone)?),
            (Some(named), None) => (id.to_owned(), named),
            (None, _) => match numbered() {
                Some(named) => (id.to_owned(), named),
                None => return self.report_unknown(element, id),
            },
        };
        Some(Member { id, is_promotable: named.is_promotable, is_critical: named.is_critical })
    }

    fn report_unknown(&mut self, element: &'a Element, id: &str) -> Option<Member> {
        match self.reader.by_id(id).filter(|other| ["bundle", "primitive"].contains(&&*other.name)) {
            Some(other) => {
                let reason = "a constraint can only name resources outside bundles";
                self.reader.unsupported(element, format!("{} {id}", other.name), Risk::Unsafe, reason);
            }
            None => {
                let reason = format!("there is no resource `{id}`");
                self.reader.report(element, Fault::UnknownResource, Risk::Unsafe, id, reason);
            }
        }
        None
    }

    pub fn sets(&mut self, constraint: &'a Element) -> Vec<Set<'a>> {
        let mut sets: Vec<Set<'a>> = Vec::new();
        for element in self.reader.children(constraint, "resource_set") {
            let Some(element) = self.reader.resolve(element) else { continue };
            // Tools write these defaults into every set, whatever the kind of constraint.
            for (name, default) in
                [("role", "Started"), ("action", "start"), ("require-all", "true"), ("ordering", "group")]
            {
                if element.get(name) == Some(default) {
                    self.reader.attribute(element, name);
                }
            }
            let references = self.reader.children(element, "resource_ref");
            if references.is_empty() {
                self.reader.invalid(element, "resource_set", Risk::Degraded, "it has no members".to_owned());
            }
            let mut members: Vec<Member> = Vec::new();
            for reference in references {
                if self.reader.has_room_for(reference.id().len()) {
                    members.extend(self.members(reference, "id", None));
                }
            }
            sets.push(Set { element, members, sequential: self.reader.flag(element, "sequential") });
        }
        sets
    }

    /// Warns of attributes that the schema allows in a set, but that this kind of constraint does not use.
    pub fn disregard(&mut self, set: &Set<'a>, names: &[&'a str]) {
        for name in names {
            if !self.reader.is_consumed(set.element, name)
                && let Some(setting) = self.reader.attribute(set.element, name)
            {
                self.reader.warn(set.element, setting, "it has no effect in this kind of constraint");
            }
        }
    }

    /// Accounts for one more pair of resources with these ids. If there are too many, the constraint is reported.
    pub fn has_room(&mut self, constraint: &'a Element, one: &str, other: &str) -> bool {
        self.pairs += 1;
        if self.pairs > PAIRS_MAX {
            let reason = format!("the constraints relate more than {PAIRS_MAX} pairs");
            self.reader.unsupported(constraint, &constraint.name, Risk::Unsafe, &reason);
        }
        self.pairs <= PAIRS_MAX && self.reader.has_room_for(constraint.id().len() + one.len() + other.len())
    }
}
