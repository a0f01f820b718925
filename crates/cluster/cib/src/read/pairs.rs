//! Sets of name-value pairs, and their precedence.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use cluster_model::{AttributeSet, Attributes, Rule, Score};
use support::Risk;

use super::reader::{Reader, Setting};
use super::rules::{Condition, Subject};
use crate::element::Element;
use crate::table::Scope;
use crate::value;

/// Pacemaker reads this set of properties before all others.
const BOOTSTRAP: &str = "cib-bootstrap-options";

/// The sets of one kind in an element, in the order of precedence.
#[derive(Default)]
pub struct Sets<'a>(Vec<Set<'a>>);

struct Set<'a> {
    condition: Option<Condition<'a>>,
    pairs: Vec<Setting<'a>>,
}

/// The pairs of some sets, in the order of precedence.
#[derive(Clone, Default)]
pub struct Pairs<'a>(Vec<Pair<'a>>);

#[derive(Clone, Copy)]
struct Pair<'a> {
    setting: Setting<'a>,
    /// Whether the rule of its set holds. Other pairs are still checked, because their rule may hold later.
    is_active: bool,
}

impl<'a> Sets<'a> {
    /// The sets called `tag` in `owners`: a template, if there is one, and then the element itself. With a scope, the
    /// pairs that are never taken are reported.
    pub fn read(
        reader: &mut Reader<'a>,
        owners: &[&'a Element],
        tag: &'a str,
        scope: Option<Scope<'a>>,
    ) -> Self {
        let mut ranked: Vec<(bool, Score, &Element)> = Vec::new();
        for owner in owners {
            for set in reader.children(owner, tag) {
                let Some(set) = reader.has_room_for(0).then(|| reader.resolve(set)).flatten() else {
                    continue;
                };
                ranked.push((set.id() == BOOTSTRAP, reader.score_of(set).unwrap_or_default(), set));
            }
        }
        // Of sets with the same score, Pacemaker prefers the last.
        ranked.reverse();
        ranked.sort_by_key(|(is_first, score, _)| Reverse((*is_first, *score)));
        let sets = Self(ranked.into_iter().map(|(.., set)| Set::read(reader, set)).collect());
        if let Some(scope) = scope {
            sets.0.iter().flat_map(|set| &set.pairs).for_each(|pair| reader.offer(scope, *pair));
            if owners.len() == 1 {
                sets.warn_of_conflicts(reader);
            }
        }
        sets
    }

    fn warn_of_conflicts(&self, reader: &mut Reader<'a>) {
        let mut winners: HashMap<&str, Setting<'a>> = HashMap::new();
        for pair in self.0.iter().filter(|set| set.condition.is_none()).flat_map(|set| &set.pairs) {
            if winners.entry(pair.name).or_insert(*pair).value != pair.value {
                reader.warn(pair.element, pair.name, "it is set twice, and one value is overridden");
            }
        }
    }

    /// The pairs for a subject, evaluated without node attributes.
    pub fn pairs(&self, reader: &mut Reader<'a>, subject: &Subject<'_>) -> Pairs<'a> {
        let mut pairs: Vec<Pair<'a>> = Vec::new();
        for set in &self.0 {
            if !reader.has_room_for(0) {
                break;
            }
            let is_active =
                set.condition.as_ref().is_none_or(|own| own.bind(reader, subject) == Rule::Constant(true));
            let fitting = set.pairs.iter().take_while(|_| reader.has_room_for(0));
            pairs.extend(fitting.map(|setting| Pair { setting: *setting, is_active }));
        }
        Pairs(pairs)
    }

    /// The pairs of all sets that hold on at least some nodes.
    pub fn possible_pairs(&self) -> Pairs<'a> {
        let settings = self.0.iter().flat_map(|set| &set.pairs);
        Pairs(settings.map(|setting| Pair { setting: *setting, is_active: true }).collect())
    }

    /// The sets, to be evaluated for each node.
    pub fn for_nodes(&self, reader: &mut Reader<'a>) -> Vec<AttributeSet> {
        let subject = Subject { has_node: true, ..Subject::default() };
        let mut sets: Vec<AttributeSet> = Vec::new();
        for set in &self.0 {
            if !reader.has_room_for(0) {
                break;
            }
            let rule: Rule =
                set.condition.as_ref().map_or(Rule::Constant(true), |own| own.bind(reader, &subject));
            if rule != Rule::Constant(false) {
                sets.push(AttributeSet { rule, values: attributes(reader, set.pairs.iter()) });
            }
        }
        sets
    }
}

impl<'a> Set<'a> {
    fn read(reader: &mut Reader<'a>, element: &'a Element) -> Self {
        let mut pairs: Vec<Setting<'a>> = Vec::new();
        for child in reader.children(element, "nvpair") {
            pairs.extend(reader.has_room_for(0).then(|| pair(reader, child)).flatten());
        }
        Self { condition: Condition::any_rule_of(reader, element), pairs }
    }
}

fn pair<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<Setting<'a>> {
    let target = reader.resolve(element)?;
    let name = reader.attribute(element, "name").or_else(|| reader.required(target, "name"))?.value;
    let value = reader.attribute(target, "value")?.value;
    (!value.eq_ignore_ascii_case("#default")).then_some(Setting { element, name, value })
}

fn attributes<'a: 'p, 'p>(
    reader: &mut Reader<'a>,
    pairs: impl DoubleEndedIterator<Item = &'p Setting<'a>>,
) -> Attributes {
    let fitting = pairs.rev().take_while(|pair| reader.has_room_for(pair.name.len() + pair.value.len()));
    fitting.map(|pair| (pair.name.to_owned(), pair.value.to_owned())).collect()
}

impl<'a> Pairs<'a> {
    /// Attributes of an element that stand for pairs.
    pub fn of(settings: impl Iterator<Item = Setting<'a>>) -> Self {
        Self(settings.map(|setting| Pair { setting, is_active: true }).collect())
    }

    /// These, and then those that they override.
    pub fn before(mut self, others: &Self) -> Self {
        self.0.extend(&others.0);
        self
    }

    pub fn reversed(mut self) -> Self {
        self.0.reverse();
        self
    }

    /// The value that counts for each name. It takes nothing.
    pub fn effective(&self, reader: &mut Reader<'a>) -> Attributes {
        attributes(reader, self.0.iter().filter(|pair| pair.is_active).map(|pair| &pair.setting))
    }

    /// The effective pairs of a `<utilization>`. As in Pacemaker, an invalid amount is its leading digits, or else zero.
    pub fn amounts(&self, reader: &mut Reader<'a>) -> Attributes {
        let amount = |text: &str| value::leading_integer(text).unwrap_or_default();
        for Pair { setting, .. } in
            self.0.iter().filter(|pair| pair.setting.value.trim().parse::<i64>().is_err())
        {
            let remark = format!("a whole number is expected, so it counts as {}", amount(setting.value));
            reader.warn(setting.element, format_args!("{}={}", setting.name, setting.value), &remark);
        }
        self.effective(reader).into_iter().map(|(name, text)| (name, amount(&text).to_string())).collect()
    }

    /// Takes the pairs whose names are `wanted`, and returns them.
    pub fn take_all(&self, reader: &mut Reader<'a>, wanted: impl Fn(&str) -> bool) -> Vec<Setting<'a>> {
        let settings = self.0.iter().map(|pair| pair.setting).filter(|setting| wanted(setting.name));
        settings.inspect(|setting| reader.take(*setting)).collect()
    }

    /// Takes the pairs of a name, and parses the one that counts. An empty value counts as none.
    pub fn value<T>(
        &self,
        reader: &mut Reader<'a>,
        name: &str,
        mut parse: impl FnMut(&mut Reader<'a>, Setting<'a>) -> Option<T>,
    ) -> Option<T> {
        let mut found: Option<Option<T>> = None;
        for Pair { setting, is_active } in self.0.iter().filter(|pair| pair.setting.name == name) {
            reader.take(*setting);
            if !setting.value.is_empty() {
                let parsed = parse(reader, *setting);
                found = found.or(is_active.then_some(parsed));
            }
        }
        found.flatten()
    }

    pub fn setting(&self, reader: &mut Reader<'a>, name: &str) -> Option<Setting<'a>> {
        self.value(reader, name, |_, setting| Some(setting))
    }

    pub fn text(&self, reader: &mut Reader<'a>, name: &str) -> Option<&'a str> {
        self.setting(reader, name).map(|setting| setting.value)
    }

    pub fn flag(&self, reader: &mut Reader<'a>, name: &str) -> Option<bool> {
        self.value(reader, name, Reader::boolean)
    }

    pub fn word(&self, reader: &mut Reader<'a>, name: &str) -> Option<&'static str> {
        self.value(reader, name, Reader::word)
    }

    pub fn duration(&self, reader: &mut Reader<'a>, name: &str) -> Option<Duration> {
        self.value(reader, name, Reader::duration)
    }

    pub fn score(&self, reader: &mut Reader<'a>, name: &str) -> Option<Score> {
        self.value(reader, name, |reader, setting| {
            (setting.value != "default").then(|| reader.score(setting, Risk::Degraded))
        })
    }

    /// An invalid count is its leading digits, or else zero.
    pub fn count(&self, reader: &mut Reader<'a>, name: &str, risk: Risk) -> Option<usize> {
        self.value(reader, name, |reader, setting| {
            let count = |text: &str| usize::try_from(value::score(text)?).ok();
            let leading = || Score::new(value::leading_integer(setting.value).unwrap_or_default()).value();
            let valid: Option<usize> = reader.parse(setting, risk, "a number that is not negative", count);
            Some(valid.unwrap_or_else(|| usize::try_from(leading()).unwrap_or_default()))
        })
    }
}
