//! Rules and their expressions.

use std::time::Duration;

use cluster_model::{Agent, AttributeTest, Attributes, Comparison, Rule, ValueSource, ValueType};
use regex::{Captures, Regex, RegexBuilder};
use support::Risk;

use super::dates;
use super::reader::{Address, Reader, Setting};
use crate::dialect::Dialect;
use crate::element::Element;

/// `id-ref`s can nest rules more deeply than XML does.
const DEPTH_MAX: usize = 64;

const PATTERN_BYTES_MAX: usize = 1 << 20;

/// Compiling a pattern counts as this much expansion, which limits the number of patterns.
const PATTERN_COST_BYTES: usize = 32 << 10;

/// A rule before it is applied to a [`Subject`]. Date expressions and invalid parts are constants.
pub enum Condition<'a> {
    Constant(bool),
    All(Vec<Self>),
    Any(Vec<Self>),
    Attribute(AttributeTest),
    Resource { class: Option<&'a str>, provider: Option<&'a str>, name: Option<&'a str> },
    Operation { name: &'a str, interval: Option<Duration> },
}

/// What a rule is applied to. An expression about something that is absent is false, except that Pacemaker 3 takes
/// an absent node for one without attributes.
#[derive(Clone, Copy, Default)]
pub struct Subject<'s> {
    pub has_node: bool,
    pub agent: Option<&'s Agent>,
    pub operation: Option<(&'s str, Duration)>,
    /// The match of `rsc-pattern`.
    pub submatches: Option<&'s Captures<'s>>,
}

impl Subject<'_> {
    /// Replaces `%0` to `%9` in the name of a node attribute.
    pub fn expand(&self, reader: &mut Reader<'_>, name: &str) -> String {
        let Some(submatches) = self.submatches else { return name.to_owned() };
        let mut parts = name.split('%');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (head, tail) = match part.chars().next().and_then(|c| c.to_digit(10)) {
                Some(number) => {
                    (submatches.get(number as usize).map_or("", |found| found.as_str()), &part[1..])
                }
                None => ("%", part),
            };
            if reader.has_room_for(head.len()) {
                expanded.extend([head, tail]);
            }
        }
        expanded
    }
}

impl<'a> Condition<'a> {
    /// True if one of the rules in `owner` is; `None` if it has none.
    pub fn any_rule_of(reader: &mut Reader<'a>, owner: &'a Element) -> Option<Self> {
        let rules = reader.children(owner, "rule");
        let rules: Vec<Self> = rules.into_iter().map(|rule| Self::read(reader, rule)).collect();
        (!rules.is_empty()).then_some(Self::Any(rules))
    }

    pub fn read(reader: &mut Reader<'a>, rule: &'a Element) -> Self {
        Self::nested(reader, rule, &mut Vec::new())
    }

    fn nested(reader: &mut Reader<'a>, reference: &'a Element, outer: &mut Vec<Address>) -> Self {
        let Some(rule) = reader.resolve(reference) else { return Self::Constant(false) };
        if outer.contains(&(rule as Address)) || outer.len() == DEPTH_MAX {
            let reason = format!("it contains itself, or is nested more than {DEPTH_MAX} deep");
            reader.invalid(reference, "rule", Risk::Unsafe, reason);
            return Self::Constant(false);
        }
        // The schema demands a score of every rule. Only the outermost rule of a location uses these attributes.
        reader.attribute(rule, "score").map(|score| reader.score(score, Risk::Degraded));
        reader.attribute(rule, "score-attribute");
        reader.choice(rule, "role");
        if rule.children.is_empty() {
            reader.invalid(rule, "rule", Risk::Unsafe, "it has no expression".to_owned());
        }
        outer.push(rule);
        let mut terms: Vec<Self> = Vec::new();
        for child in &rule.children {
            if !reader.has_room_for(child.attributes.iter().map(|(_, value)| value.len()).sum()) {
                break;
            }
            let term = match child.name.as_str() {
                "rule" => Some(Self::nested(reader, child, outer)),
                "expression" => attribute_test(reader, child).map(Self::Attribute),
                "date_expression" => dates::holds(reader, child).map(Self::Constant),
                "rsc_expression" => Some(Self::resource(reader, child)),
                "op_expression" => Self::operation(reader, child),
                _ => continue,
            };
            reader.enter(child);
            if term.is_none() {
                reader.skip(child);
            }
            terms.push(term.unwrap_or(Self::Constant(false)));
        }
        outer.pop();
        if reader.choice(rule, "boolean-op") == Some("or") { Self::Any(terms) } else { Self::All(terms) }
    }

    fn resource(reader: &mut Reader<'a>, element: &'a Element) -> Self {
        let [class, provider, name] =
            ["class", "provider", "type"].map(|name| reader.attribute(element, name).map(|own| own.value));
        if reader.dialect() < Dialect::V2_1_8
            && provider.is_none()
            && class.is_none_or(|class| class == "ocf")
        {
            reader.warn(element, &element.name, "without a provider it matches no OCF agent");
        }
        Self::Resource { class, provider, name }
    }

    fn operation(reader: &mut Reader<'a>, element: &'a Element) -> Option<Self> {
        let interval = match reader.attribute(element, "interval") {
            Some(interval) => Some(reader.duration(interval)?),
            None => None,
        };
        Some(Self::Operation { name: reader.required(element, "name")?.value, interval })
    }

    /// What remains to be decided for each node. Without a node, the result is a constant.
    pub fn bind(&self, reader: &mut Reader<'_>, subject: &Subject<'_>) -> Rule {
        if !reader.has_room_for(0) {
            return Rule::Constant(false);
        }
        match self {
            Self::Constant(holds) => Rule::Constant(*holds),
            Self::All(terms) => combine(terms.iter().map(|term| term.bind(reader, subject)), true, Rule::All),
            Self::Any(terms) => {
                combine(terms.iter().map(|term| term.bind(reader, subject)), false, Rule::Any)
            }
            Self::Attribute(test) => {
                let text_bytes: usize = test.attribute.len() + test.value.as_ref().map_or(0, String::len);
                if !reader.has_room_for(text_bytes) {
                    return Rule::Constant(false);
                }
                if !subject.has_node {
                    let holds = Rule::Attribute(test.clone()).matches(&Attributes::new(), &|_, _| None);
                    return Rule::Constant(holds && reader.dialect() >= Dialect::V3);
                }
                Rule::Attribute(AttributeTest {
                    attribute: subject.expand(reader, &test.attribute),
                    ..test.clone()
                })
            }
            Self::Resource { class, provider, name } => Rule::Constant(subject.agent.is_some_and(|agent| {
                class.is_none_or(|class| class == agent.class)
                    && (*provider == agent.provider.as_deref()
                        || provider.is_none() && reader.dialect() >= Dialect::V2_1_8)
                    && name.is_none_or(|name| name == agent.name)
            })),
            Self::Operation { name, interval } => Rule::Constant(
                subject
                    .operation
                    .is_some_and(|own| own.0 == *name && interval.is_none_or(|wanted| wanted == own.1)),
            ),
        }
    }
}

/// Folds constants. `neutral` is the value of a term that does not affect the result.
fn combine(terms: impl Iterator<Item = Rule>, neutral: bool, join: fn(Vec<Rule>) -> Rule) -> Rule {
    let mut open: Vec<Rule> = terms.filter(|term| *term != Rule::Constant(neutral)).collect();
    match open.len() {
        _ if open.contains(&Rule::Constant(!neutral)) => Rule::Constant(!neutral),
        0 => Rule::Constant(neutral),
        1 => open.remove(0),
        _ => join(open),
    }
}

fn attribute_test<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<AttributeTest> {
    let attribute = reader.required(element, "attribute")?.value.to_owned();
    let comparison = match reader.required(element, "operation").and_then(|own| reader.word(own))? {
        "defined" => Comparison::Defined,
        "not_defined" => Comparison::NotDefined,
        "eq" => Comparison::Equal,
        "ne" => Comparison::NotEqual,
        "lt" => Comparison::Less,
        "lte" => Comparison::LessOrEqual,
        "gt" => Comparison::Greater,
        _ => Comparison::GreaterOrEqual,
    };
    let value = match comparison {
        Comparison::Defined | Comparison::NotDefined => reader.attribute(element, "value"),
        _ => reader.required(element, "value"),
    };
    let source = match reader.choice(element, "value-source") {
        Some("param") => ValueSource::Parameter,
        Some("meta") => ValueSource::Meta,
        _ => ValueSource::Literal,
    };
    let value_type = reader.choice(element, "type").map(|word| match word {
        "integer" => ValueType::Integer,
        "number" => ValueType::Number,
        "version" => ValueType::Version,
        _ => ValueType::String,
    });
    Some(AttributeTest {
        attribute,
        comparison,
        value: value.map(|own| own.value.to_owned()),
        source,
        value_type,
    })
}

/// Compiles `text`, which is the value of `setting` or a part of it.
pub fn pattern<'a>(reader: &mut Reader<'a>, setting: Setting<'a>, text: &str) -> Option<Regex> {
    if !reader.has_room_for(PATTERN_COST_BYTES) {
        return None;
    }
    reader.parse(setting, Risk::Unsafe, "an extended regular expression", |_| {
        RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build().ok()
    })
}
