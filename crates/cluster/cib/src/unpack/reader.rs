//! Access to a CIB that remembers what was consumed, and collects problems.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use support::{Risk, Support, Unsupported};

use super::table::{self, Scope};
use crate::element::Element;
use crate::finding::Fault;
use crate::{repair, value};

/// Pacemaker reads this set of properties before all others.
const BOOTSTRAP: &str = "cib-bootstrap-options";

/// An element's identity: ids may be missing or duplicate.
pub type Address = *const Element;

/// An attribute, or a name-value pair.
#[derive(Clone, Copy)]
pub struct Setting<'a> {
    pub element: &'a Element,
    pub name: &'a str,
    pub value: &'a str,
}

impl fmt::Display for Setting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// The pairs of all sets of one kind in an element, in the order of precedence.
#[derive(Default)]
pub struct Pairs<'a>(Vec<Setting<'a>>);

impl<'a> Pairs<'a> {
    /// The value that counts for each name. It marks nothing.
    pub fn effective(&self) -> BTreeMap<&'a str, &'a str> {
        self.0.iter().rev().map(|pair| (pair.name, pair.value)).collect()
    }

    /// These, and then those that they override.
    pub fn before(mut self, others: &Self) -> Self {
        self.0.extend(&others.0);
        self
    }
}

/// A finding whose effect on resources is not known yet.
pub struct Problem<'a> {
    pub element: &'a Element,
    pub what: Unsupported,
    pub fault: Fault,
}

#[derive(Default)]
pub struct Reader<'a> {
    parents: HashMap<Address, &'a Element>,
    by_id: HashMap<&'a str, &'a Element>,
    referrers: HashMap<&'a str, Vec<&'a Element>>,
    entered: HashSet<Address>,
    skipped: HashSet<Address>,
    attributes: HashSet<(Address, &'a str)>,
    /// The pairs whose names the table classifies.
    offered: Vec<(Scope<'a>, Setting<'a>)>,
    taken: HashSet<Address>,
    problems: Vec<Problem<'a>>,
    warnings: Vec<String>,
}

impl<'a> Reader<'a> {
    pub fn new(cib: &'a Element) -> Self {
        let mut reader = Self::default();
        reader.parents.extend(cib.children.iter().map(|child| (child as Address, cib)));
        let elements: Vec<&Element> =
            cib.child("configuration").map(Element::descendants).unwrap_or_default();
        for element in &elements {
            reader.parents.extend(element.children.iter().map(|child| (child as Address, *element)));
            if let Some(id) = element.get("id-ref") {
                reader.referrers.entry(id).or_default().push(element);
            }
        }
        for element in elements.into_iter().filter(|element| repair::has_xml_id(element)) {
            let what: String = format!("the id of {} `{}`", element.name, element.id());
            if let Some(first) = reader.by_id.get(element.id()) {
                let risk =
                    if first.is_resource() && element.is_resource() { Risk::Unsafe } else { Risk::Degraded };
                let reason: String = format!("it is a duplicate: a {} has the same id", first.name);
                reader.record(element, Fault::Invalid, risk, what, reason);
                continue;
            }
            if !repair::is_valid_id(element.id()) {
                let reason = "an id starts with a letter, and has only letters, digits, `_`, `-` and `.`";
                reader.record(element, Fault::Invalid, Risk::Degraded, what, reason.to_owned());
            }
            reader.by_id.insert(element.id(), element);
        }
        reader
    }

    /// The element, and then all that contain it.
    pub fn lineage(&self, element: &'a Element) -> impl Iterator<Item = &'a Element> {
        std::iter::successors(Some(element), |element| self.parents.get(&(*element as Address)).copied())
    }

    pub fn by_id(&self, id: &str) -> Option<&'a Element> {
        self.by_id.get(id).copied()
    }

    /// The elements that name this one in `id-ref`.
    pub fn referrers(&self, element: &Element) -> &[&'a Element] {
        self.referrers.get(element.id()).map_or(&[], Vec::as_slice)
    }

    /// Consumes an element and its id, but not its other attributes or its children.
    pub fn enter(&mut self, element: &'a Element) {
        self.entered.insert(element);
        self.attributes.insert((element, "id"));
    }

    /// Consumes everything in an element that has been reported as a whole.
    pub fn skip(&mut self, element: &'a Element) {
        self.skipped.insert(element);
    }

    pub fn child(&mut self, parent: &'a Element, name: &str) -> Option<&'a Element> {
        parent.child(name).inspect(|child| self.enter(child))
    }

    pub fn children(&mut self, parent: &'a Element, name: &'a str) -> Vec<&'a Element> {
        parent.all(name).inspect(|child| self.enter(child)).collect()
    }

    pub fn attribute(&mut self, element: &'a Element, name: &'a str) -> Option<Setting<'a>> {
        let value: &str = element.get(name)?;
        self.attributes.insert((element, name));
        Some(Setting { element, name, value })
    }

    pub fn required(&mut self, element: &'a Element, name: &'a str) -> Option<Setting<'a>> {
        let found = self.attribute(element, name);
        if found.is_none() {
            self.invalid(element, &element.name, Risk::Unsafe, format!("the attribute `{name}` is missing"));
        }
        found
    }

    /// The element itself, or the one that its `id-ref` names.
    pub fn resolve(&mut self, element: &'a Element) -> Option<&'a Element> {
        let Some(reference) = self.attribute(element, "id-ref") else { return Some(element) };
        let is_fit = |target: &&Element| target.name == element.name && target.get("id-ref").is_none();
        let target = self.by_id(reference.value).filter(is_fit);
        if target.is_none() {
            self.invalid(
                element,
                reference,
                Risk::Unsafe,
                format!("there is no {} with this id", element.name),
            );
        }
        target
    }

    /// The pairs in an element's sets called `tag`. With a scope, those that are never taken are reported.
    pub fn pairs(&mut self, owner: &'a Element, tag: &'a str, scope: Option<Scope<'a>>) -> Pairs<'a> {
        let mut sets: Vec<(bool, i32, &Element)> = Vec::new();
        for set in self.children(owner, tag) {
            let Some(set) = self.resolve(set) else { continue };
            let score = self.attribute(set, "score").and_then(|score| self.score(score, Risk::Unsafe));
            sets.push((set.id() == BOOTSTRAP, score.unwrap_or_default(), set));
        }
        sets.sort_by_key(|(is_first, score, _)| Reverse((*is_first, *score)));
        let mut pairs: Vec<Setting<'a>> = Vec::new();
        for (.., set) in sets {
            let own: Vec<&Element> = self.children(set, "nvpair");
            let own: Vec<Setting<'a>> = own.into_iter().filter_map(|pair| self.pair(pair)).collect();
            // The rule stays unconsumed, and is reported.
            pairs.extend(own.into_iter().filter(|_| set.child("rule").is_none()));
        }
        if let Some(scope) = scope {
            self.offered.extend(pairs.iter().map(|pair| (scope, *pair)));
        }
        Pairs(pairs)
    }

    fn pair(&mut self, element: &'a Element) -> Option<Setting<'a>> {
        let target: &Element = self.resolve(element)?;
        let name: &str = self.attribute(element, "name").or_else(|| self.required(target, "name"))?.value;
        let value: &str = self.attribute(target, "value")?.value;
        (!value.eq_ignore_ascii_case("#default")).then_some(Setting { element, name, value })
    }

    /// Consumes the pairs of a name, and returns the one that counts. An empty value counts as none.
    pub fn take(&mut self, pairs: &Pairs<'a>, name: &str) -> Option<Setting<'a>> {
        let named = || pairs.0.iter().filter(|pair| pair.name == name);
        self.taken.extend(named().map(|pair| pair.element as Address));
        let first: Setting<'a> = *named().next()?;
        if let Some(other) = named().find(|other| other.value != first.value) {
            self.warn(other.element, other, &format!("it is overridden by {first}"));
        }
        (!first.value.is_empty()).then_some(first)
    }

    /// Consumes the pairs whose names are `wanted`, to pass them to an agent.
    pub fn take_all(&mut self, pairs: &Pairs<'a>, wanted: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
        let pairs = || pairs.0.iter().rev().filter(|pair| wanted(pair.name));
        self.taken.extend(pairs().map(|pair| pair.element as Address));
        pairs().map(|pair| (pair.name.to_owned(), pair.value.to_owned())).collect()
    }

    /// Parses a value, or reports that it is not `expected`.
    pub fn parse<T>(
        &mut self,
        setting: Setting<'a>,
        risk: Risk,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let parsed: Option<T> = parse(setting.value);
        if parsed.is_none() {
            self.invalid(setting.element, setting, risk, format!("{expected} is expected"));
        }
        parsed
    }

    pub fn boolean(&mut self, setting: Setting<'a>) -> Option<bool> {
        self.parse(setting, Risk::Unsafe, "true or false", value::boolean)
    }

    pub fn flag(&mut self, pairs: &Pairs<'a>, name: &str) -> Option<bool> {
        self.take(pairs, name).and_then(|setting| self.boolean(setting))
    }

    pub fn score(&mut self, setting: Setting<'a>, risk: Risk) -> Option<i32> {
        self.parse(setting, risk, "a whole number or INFINITY", value::score)
    }

    pub fn duration(&mut self, setting: Setting<'a>) -> Option<Duration> {
        self.parse(
            setting,
            Risk::Degraded,
            "a duration of up to 49 days, such as 30s, 2min or PT30S,",
            value::duration,
        )
    }

    /// An enumerated value as the table spells it; none if it is reported.
    pub fn word(&mut self, setting: Setting<'a>) -> Option<&'static str> {
        let (element, name) = (setting.element.name.as_str(), setting.name);
        match table::find_value(element, name, setting.value).map(table::Row::support) {
            Some(Support::Unsupported(risk, reason)) => {
                self.unsupported(setting.element, setting, risk, reason)
            }
            Some(_) => return table::spelling(element, name, setting.value),
            None => {
                let rows = table::values_of(element, name).into_iter();
                let usable = rows.filter(|row| !matches!(row.support(), Support::Unsupported(..)));
                let words: Vec<&str> = usable.flat_map(table::Row::names).collect();
                self.invalid(
                    setting.element,
                    setting,
                    Risk::Unsafe,
                    format!("one of {} is expected", words.join(", ")),
                );
            }
        }
        None
    }

    /// The enumerated value of an attribute.
    pub fn choice(&mut self, element: &'a Element, name: &'a str) -> Option<&'static str> {
        self.attribute(element, name).and_then(|setting| self.word(setting))
    }

    pub fn unsupported(&mut self, element: &'a Element, what: impl fmt::Display, risk: Risk, reason: &str) {
        self.report(element, Fault::Unsupported, risk, what, reason.to_owned());
    }

    pub fn invalid(&mut self, element: &'a Element, what: impl fmt::Display, risk: Risk, reason: String) {
        self.report(element, Fault::Invalid, risk, what, reason);
    }

    pub fn report(
        &mut self,
        element: &'a Element,
        fault: Fault,
        risk: Risk,
        what: impl fmt::Display,
        reason: String,
    ) {
        self.record(element, fault, risk, self.locate(element, what), reason);
    }

    fn record(&mut self, element: &'a Element, fault: Fault, risk: Risk, setting: String, reason: String) {
        self.problems.push(Problem { element, what: Unsupported { setting, reason, risk }, fault });
    }

    pub fn warn(&mut self, element: &'a Element, what: impl fmt::Display, remark: &str) {
        self.remark(format!("{}: {remark}", self.locate(element, what)));
    }

    pub fn remark(&mut self, sentence: String) {
        self.warnings.push(sentence);
    }

    /// `what`, followed by the object that has it. The text must not change with ids that a repair can replace.
    fn locate(&self, element: &'a Element, what: impl fmt::Display) -> String {
        let mut text: String = what.to_string();
        for owner in self.lineage(element) {
            let name: String = match owner.name.as_str() {
                "op" => format!("op {}", owner.get("name").unwrap_or_default()),
                "node" => format!("node {}", owner.get("uname").unwrap_or(owner.id())),
                "rsc_defaults" | "op_defaults" | "crm_config" | "fencing-topology" => owner.name.clone(),
                _ if repair::is_anonymous(owner) || !repair::has_xml_id(owner) => continue,
                tag => format!("{tag} {}", owner.id()),
            };
            text = if text == owner.name { name } else { format!("{text} in {name}") };
            if owner.name != "op" {
                break;
            }
        }
        text
    }

    pub fn is_entered(&self, element: &Element) -> bool {
        self.entered.contains(&(element as Address))
    }

    pub fn is_skipped(&self, element: &Element) -> bool {
        self.skipped.contains(&(element as Address))
    }

    pub fn is_consumed(&self, element: &Element, attribute: &'a str) -> bool {
        self.attributes.contains(&(element as Address, attribute))
    }

    pub fn pairs_left(&self) -> Vec<(Scope<'a>, Setting<'a>)> {
        let is_left = |pair: &Setting<'_>| !self.taken.contains(&(pair.element as Address));
        self.offered.iter().copied().filter(|(_, pair)| is_left(pair)).collect()
    }

    pub fn problems(&self) -> &[Problem<'a>] {
        &self.problems
    }

    pub fn into_warnings(mut self) -> Vec<String> {
        self.warnings.sort();
        self.warnings.dedup();
        self.warnings
    }
}
