//! The class of every element, attribute, option and enumerated value of a CIB.

mod options;
mod schema;

use std::collections::HashMap;
use std::sync::LazyLock;

use support::Support;

use crate::value::{boolean, duration};

/// Where a name occurs. In a [`Row`], the text lists several contexts, separated by spaces.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Scope<'a> {
    /// A child of this element.
    Child(&'a str),
    /// An attribute of this element. Those of `op` are also the names in `op_defaults`.
    Attribute(&'a str),
    /// A cluster property.
    Property,
    /// A node attribute.
    NodeAttribute,
    /// A meta-attribute of this element.
    Meta(&'a str),
    /// A parameter of a fence device that is meant for the cluster manager.
    FenceParameter,
    /// A resource agent, as `class:provider:type`.
    Agent,
    /// A value of this option or attribute, written as `name` or `element/name`.
    Value(&'a str),
}

/// Names of one scope that have the same class.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    scope: Scope<'static>,
    /// A final `*` matches any ending. The first row that matches counts.
    names: &'static str,
    support: Support,
    accepted: &'static str,
    syntax: Syntax,
}

/// What the value of a setting without effect must look like for `crm_verify`.
#[derive(Clone, Copy, Debug)]
pub enum Syntax {
    Text,
    Boolean,
    Number,
    Duration,
}

const fn row(scope: Scope<'static>, names: &'static str, support: Support) -> Row {
    Row { scope, names, support, accepted: "", syntax: Syntax::Text }
}

impl Row {
    const fn except(self, accepted: &'static str) -> Self {
        Self { accepted, ..self }
    }

    const fn of(self, syntax: Syntax) -> Self {
        Self { syntax, ..self }
    }

    /// What the value must look like, if the setting has no effect.
    pub fn syntax(&self) -> Syntax {
        self.syntax
    }

    /// Where its names occur.
    pub fn scope(&self) -> Scope<'static> {
        self.scope
    }

    /// Its names. A final `*` stands for any ending.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names.split(' ')
    }

    /// Their class.
    pub fn support(&self) -> Support {
        self.support
    }

    /// The values of an unsupported setting that ask for what Lockstep does anyway.
    pub fn accepted(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.accepted.split_whitespace()
    }

    /// The class of a setting with this value.
    pub(crate) fn support_of(&self, value: &str) -> Support {
        let equals = |accepted: &str| match accepted {
            "true" | "false" => boolean(value) == boolean(accepted),
            _ => {
                accepted.eq_ignore_ascii_case(value)
                    || duration(value).is_some_and(|own| Some(own) == duration(accepted))
            }
        };
        if self.accepted().any(equals) { Support::Implemented } else { self.support }
    }

    /// Its scope, for each of its contexts.
    fn scopes(&self) -> Vec<Scope<'static>> {
        let each = |contexts: &'static str, scope: fn(&'static str) -> Scope<'static>| {
            contexts.split(' ').map(scope).collect()
        };
        match self.scope {
            Scope::Child(all) => each(all, Scope::Child),
            Scope::Attribute(all) => each(all, Scope::Attribute),
            Scope::Meta(all) => each(all, Scope::Meta),
            Scope::Value(all) => each(all, Scope::Value),
            other => vec![other],
        }
    }

    fn has(&self, name: &str) -> bool {
        let is_value = matches!(self.scope, Scope::Value(_));
        self.names().any(|own| match own.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => own == name || is_value && own.eq_ignore_ascii_case(name),
        })
    }
}

/// The whole table.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    options::ROWS.iter().chain(schema::ROWS)
}

fn rows_of(scope: Scope<'_>) -> Vec<&'static Row> {
    static INDEX: LazyLock<HashMap<Scope<'static>, Vec<&'static Row>>> = LazyLock::new(|| {
        let mut index: HashMap<Scope<'static>, Vec<&'static Row>> = HashMap::new();
        for row in rows() {
            row.scopes().into_iter().for_each(|scope| index.entry(scope).or_default().push(row));
        }
        index
    });
    let index = &INDEX;
    index.get(&scope).cloned().unwrap_or_default()
}

/// The row of a name. An element that is not implemented stands for everything in it.
pub fn find(scope: Scope<'_>, name: &str) -> Option<&'static Row> {
    rows_of(scope).into_iter().find(|row| row.has(name))
}

/// The row of a value of an option, or of an attribute of `element`.
pub fn find_value(element: &str, name: &str, value: &str) -> Option<&'static Row> {
    values_of(element, name).into_iter().find(|row| row.has(value))
}

/// The rows that enumerate the values of a setting; empty if it has no enumeration.
pub fn values_of(element: &str, name: &str) -> Vec<&'static Row> {
    let of = |key: &str| rows_of(Scope::Value(key));
    Some(of(&format!("{element}/{name}"))).filter(|rows| !rows.is_empty()).unwrap_or_else(|| of(name))
}

/// An enumerated value as the table spells it.
pub(crate) fn spelling(element: &str, name: &str, value: &str) -> Option<&'static str> {
    find_value(element, name, value)?.names().find(|own| own.eq_ignore_ascii_case(value))
}

/// The name of a scope that an unknown name is probably a misspelling of.
///
/// Users may invent names, so only a slip of one letter counts, or of two in a long name.
pub(crate) fn misspelt(scope: Scope<'_>, name: &str) -> Option<&'static str> {
    const LONG_BYTES: usize = 12;
    const NAME_BYTES: std::ops::RangeInclusive<usize> = 5..=64;
    if !NAME_BYTES.contains(&name.len()) {
        return None;
    }
    let plain = |name: &str| name.to_ascii_lowercase().replace('_', "-");
    let allowed: usize = if name.len() < LONG_BYTES { 1 } else { 2 };
    let known = rows_of(scope).into_iter().flat_map(Row::names).filter(|own| !own.ends_with('*'));
    let distances = known.map(|own| (strsim::osa_distance(&plain(own), &plain(name)), own));
    distances.filter(|(errors, _)| *errors <= allowed).min().map(|(_, own)| own)
}
