//! Rules over node attributes, and the attribute sets that they switch on.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Name-value pairs: node attributes, parameters or meta-attributes.
pub type Attributes = BTreeMap<String, String>;

/// A condition on a node's attributes. Date, resource and operation expressions have become constants.
#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
    Constant(bool),
    All(Vec<Rule>),
    Any(Vec<Rule>),
    Attribute(AttributeTest),
}

/// An `<expression>`.
#[derive(Clone, Debug, PartialEq)]
pub struct AttributeTest {
    pub attribute: String,
    pub comparison: Comparison,
    pub value: Option<String>,
    pub source: ValueSource,
    /// `None` lets the comparison and the values choose the type.
    pub value_type: Option<ValueType>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Comparison {
    Defined,
    NotDefined,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// `value-source`: whether the value is meant literally, or names a setting of the constrained resource.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueSource {
    Literal,
    Parameter,
    Meta,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueType {
    String,
    Integer,
    Number,
    Version,
}

/// An `<instance_attributes>` or `<utilization>` element.
#[derive(Clone, Debug, PartialEq)]
pub struct AttributeSet {
    pub rule: Rule,
    pub values: Attributes,
}

/// The values that hold on a node with these attributes. The first set that names a value counts.
pub fn evaluate(sets: &[AttributeSet], node: &Attributes) -> Attributes {
    let active = sets.iter().rev().filter(|set| set.rule.matches(node, &|_, _| None));
    active.flat_map(|set| set.values.clone()).collect()
}

impl Rule {
    /// `setting` looks up a parameter or meta-attribute of the constrained resource.
    pub fn matches(&self, node: &Attributes, setting: &dyn Fn(ValueSource, &str) -> Option<String>) -> bool {
        match self {
            Self::Constant(holds) => *holds,
            Self::All(rules) => rules.iter().all(|rule| rule.matches(node, setting)),
            Self::Any(rules) => rules.iter().any(|rule| rule.matches(node, setting)),
            Self::Attribute(test) => {
                let value = match test.source {
                    ValueSource::Literal => test.value.clone(),
                    source => test.value.as_deref().and_then(|name| setting(source, name)),
                };
                test.holds(node.get(&test.attribute).map(String::as_str), value.as_deref())
            }
        }
    }
}

impl AttributeTest {
    fn holds(&self, actual: Option<&str>, wanted: Option<&str>) -> bool {
        let order = actual.zip(wanted).map(|(actual, wanted)| self.compare(actual, wanted));
        let is_equal = order.map_or(actual == wanted, Ordering::is_eq);
        match self.comparison {
            Comparison::Defined => actual.is_some(),
            Comparison::NotDefined => actual.is_none(),
            Comparison::Equal => is_equal,
            Comparison::NotEqual => !is_equal,
            Comparison::Less => order.is_some_and(Ordering::is_lt),
            Comparison::LessOrEqual => order.is_some_and(Ordering::is_le),
            Comparison::Greater => order.is_some_and(Ordering::is_gt),
            Comparison::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }

    /// Values that do not parse as their type are compared as strings.
    fn compare(&self, actual: &str, wanted: &str) -> Ordering {
        let default = match self.comparison {
            Comparison::Equal | Comparison::NotEqual => ValueType::String,
            _ if actual.contains('.') || wanted.contains('.') => ValueType::Number,
            _ => ValueType::Integer,
        };
        let typed = match self.value_type.unwrap_or(default) {
            ValueType::String => None,
            ValueType::Integer => integer(actual).zip(integer(wanted)).map(|(a, b)| a.cmp(&b)),
            ValueType::Number => number(actual).zip(number(wanted)).and_then(|(a, b)| a.partial_cmp(&b)),
            ValueType::Version => Some(version(actual).cmp(&version(wanted))),
        };
        typed.unwrap_or_else(|| actual.to_ascii_lowercase().cmp(&wanted.to_ascii_lowercase()))
    }
}

/// Text after the digits is ignored, so `12.9` is 12.
fn integer(text: &str) -> Option<i64> {
    let text = text.trim_start();
    let is_part = |(at, c): &(usize, char)| c.is_ascii_digit() || *at == 0 && matches!(c, '+' | '-');
    text[..text.char_indices().take_while(is_part).count()].parse().ok()
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

/// Trailing zeros are dropped, so `1.0` equals `1`.
fn version(text: &str) -> Vec<i64> {
    let mut parts: Vec<i64> = text.split('.').map(|part| integer(part).unwrap_or_default()).collect();
    while parts.pop_if(|part| *part == 0).is_some() {}
    parts
}
