//! Access to a CIB that remembers what was consumed, and collects problems.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use cluster_model::Score;
use jiff::ZonedDateTime;
use support::{Risk, Support, Unsupported};

use crate::dialect::Dialect;
use crate::element::Element;
use crate::finding::Fault;
use crate::table::{self, Scope};
use crate::{repair, value};

/// Defaults, templates, `id-ref`s, sets and patterns multiply the input. This limits the bytes that they expand to.
const EXPANSION_BYTES_MAX: usize = 256 << 20;

/// What one value costs besides its text.
const ITEM_BYTES: usize = 128;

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

/// A finding whose effect on resources is not known yet.
pub struct Problem<'a> {
    pub element: &'a Element,
    pub what: Unsupported,
    pub fault: Fault,
}

pub struct Reader<'a> {
    cib: &'a Element,
    dialect: Dialect,
    now: &'a ZonedDateTime,
    valid_until_s: Option<i64>,
    /// `None` once [`EXPANSION_BYTES_MAX`] has been exceeded and reported.
    room_bytes: Option<usize>,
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
    /// Shared and inherited settings are read many times, but reported once.
    reported: BTreeSet<(Address, Unsupported)>,
    warnings: BTreeSet<String>,
}

impl<'a> Reader<'a> {
    pub fn new(cib: &'a Element, now: &'a ZonedDateTime) -> Self {
        let mut reader = Self {
            cib,
            dialect: Dialect::of(cib),
            now,
            valid_until_s: None,
            room_bytes: Some(EXPANSION_BYTES_MAX),
            parents: HashMap::new(),
            by_id: HashMap::new(),
            referrers: HashMap::new(),
            entered: HashSet::new(),
            skipped: HashSet::new(),
            attributes: HashSet::new(),
            offered: Vec::new(),
            taken: HashSet::new(),
            problems: Vec::new(),
            reported: BTreeSet::new(),
            warnings: BTreeSet::new(),
        };
        reader.parents.extend(cib.children.iter().map(|child| (child as Address, cib)));
        let elements = cib.child("configuration").map(Element::descendants).unwrap_or_default();
        for element in &elements {
            reader.parents.extend(element.children.iter().map(|child| (child as Address, *element)));
            if let Some(id) = element.get("id-ref").or(element.get("template")) {
                reader.referrers.entry(id).or_default().push(element);
            }
        }
        for element in elements.into_iter().filter(|element| repair::has_xml_id(element)) {
            let what = || format!("the id of {} `{}`", element.name, element.id());
            if let Some(first) = reader.by_id.get(element.id()) {
                let risk =
                    if first.is_resource() && element.is_resource() { Risk::Unsafe } else { Risk::Degraded };
                let reason = format!("it is a duplicate: a {} has the same id", first.name);
                reader.record(element, Fault::Invalid, risk, what(), reason);
                continue;
            }
            if !repair::is_valid_id(element.id()) {
                let reason = "an id starts with a letter, and has only letters, digits, `_`, `-` and `.`";
                reader.record(element, Fault::Invalid, Risk::Degraded, what(), reason.to_owned());
            }
            reader.by_id.insert(element.id(), element);
        }
        reader
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    pub fn now(&self) -> &'a ZonedDateTime {
        self.now
    }

    /// Notes a time at which a date expression may change its value.
    pub fn expire_at(&mut self, time_s: i64) {
        self.valid_until_s = Some(self.valid_until_s.map_or(time_s, |earlier| earlier.min(time_s)));
    }

    pub fn valid_until_s(&self) -> Option<i64> {
        self.valid_until_s
    }

    /// Accounts for one expanded value with this much text. If it does not fit, all resources are held.
    pub fn has_room_for(&mut self, text_bytes: usize) -> bool {
        let Some(room_bytes) = self.room_bytes else { return false };
        self.room_bytes = room_bytes.checked_sub(ITEM_BYTES + text_bytes);
        if self.room_bytes.is_none() {
            let reason = format!(
                "its defaults, templates, references and sets expand to more than {} MiB",
                EXPANSION_BYTES_MAX >> 20
            );
            self.unsupported(self.cib, "the configuration", Risk::Unsafe, &reason);
        }
        self.room_bytes.is_some()
    }

    /// Whether the expansion was cut short, so that parts of the CIB have not been read.
    pub fn is_exhausted(&self) -> bool {
        self.room_bytes.is_none()
    }

    /// The element, and then all that contain it.
    pub fn lineage(&self, element: &'a Element) -> impl Iterator<Item = &'a Element> {
        std::iter::successors(Some(element), |element| self.parents.get(&(*element as Address)).copied())
    }

    pub fn by_id(&self, id: &str) -> Option<&'a Element> {
        self.by_id.get(id).copied()
    }

    /// The elements that name this one in `id-ref` or `template`.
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
        let value = element.get(name)?;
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

    /// Has a pair classified by the table unless it is [taken](Self::take).
    pub fn offer(&mut self, scope: Scope<'a>, pair: Setting<'a>) {
        self.offered.push((scope, pair));
    }

    pub fn take(&mut self, pair: Setting<'a>) {
        self.taken.insert(pair.element);
    }

    /// Parses a value, or reports that it is not `expected`.
    pub fn parse<T>(
        &mut self,
        setting: Setting<'a>,
        risk: Risk,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(setting.value);
        if parsed.is_none() {
            self.invalid(setting.element, setting, risk, format!("{expected} is expected"));
        }
        parsed
    }

    pub fn boolean(&mut self, setting: Setting<'a>) -> Option<bool> {
        self.parse(setting, Risk::Unsafe, "true or false", value::boolean)
    }

    pub fn flag(&mut self, element: &'a Element, name: &'a str) -> Option<bool> {
        self.attribute(element, name).and_then(|setting| self.boolean(setting))
    }

    /// An invalid score counts as its leading digits, or else as zero.
    pub fn score(&mut self, setting: Setting<'a>, risk: Risk) -> Score {
        let score: Option<i32> = self.parse(setting, risk, "a whole number or INFINITY", value::score);
        Score::new(score.map(i64::from).or_else(|| value::leading_integer(setting.value)).unwrap_or_default())
    }

    /// The attribute `score`.
    pub fn score_of(&mut self, element: &'a Element) -> Option<Score> {
        self.attribute(element, "score").map(|score| self.score(score, Risk::Unsafe))
    }

    pub fn duration(&mut self, setting: Setting<'a>) -> Option<Duration> {
        self.parse(
            setting,
            Risk::Degraded,
            "a duration of up to 49 days, such as 30s, 2min or PT30S,",
            value::duration,
        )
    }

    /// An enumerated value as the table spells it, even if it is reported as unsupported.
    pub fn word(&mut self, setting: Setting<'a>) -> Option<&'static str> {
        let element = setting.element.name.as_str();
        let name = setting.name;
        match table::find_value(element, name, setting.value).map(table::Row::support) {
            Some(Support::Unsupported(risk, reason)) => {
                self.unsupported(setting.element, setting, risk, reason)
            }
            Some(_) => {}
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
        table::spelling(element, name, setting.value)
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
        // No mistake in an alert endangers data, unless something else shares that part of it.
        let is_in_alert = self.lineage(element).any(|outer| outer.name == "alerts")
            && self.lineage(element).all(|outer| self.referrers(outer).is_empty());
        let risk = if is_in_alert { Risk::Degraded } else { risk };
        let what = Unsupported { setting, reason, risk };
        if self.reported.insert((element, what.clone())) {
            self.problems.push(Problem { element, what, fault });
        }
    }

    pub fn warn(&mut self, element: &'a Element, what: impl fmt::Display, remark: &str) {
        self.remark(format!("{}: {remark}", self.locate(element, what)));
    }

    pub fn remark(&mut self, sentence: String) {
        self.warnings.insert(sentence);
    }

    /// `what`, followed by the object that has it. The text must not change with ids that a repair can replace.
    fn locate(&self, element: &'a Element, what: impl fmt::Display) -> String {
        let mut text = what.to_string();
        for owner in self.lineage(element) {
            let name = match owner.name.as_str() {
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

    pub fn into_warnings(self) -> Vec<String> {
        self.warnings.into_iter().collect()
    }
}
