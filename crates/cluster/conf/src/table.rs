//! The row type and lookups of the support tables for corosync.conf and cluster.conf.

use conf::Span;
use support::{Risk, Support, Unsupported};

/// Stands for every name in a section, and for every section below it.
pub const ANY: &str = "*";

/// A table row: keys of one section that have the same level of support.
#[derive(Debug)]
pub struct Keys {
    section: &'static str,
    names: &'static str,
    support: Support,
    /// The effect of an implemented key.
    help: &'static str,
    /// Values with which an unsupported key asks for nothing that Lockstep lacks.
    accepted: &'static [&'static str],
}

/// An unsupported setting and its location in the file.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The setting, and what Lockstep lacks.
    pub unsupported: Unsupported,
    /// The location of the setting in its file.
    pub span: Span,
}

pub const fn implemented(section: &'static str, names: &'static str, help: &'static str) -> Keys {
    Keys { section, names, support: Support::Implemented, help, accepted: &[] }
}

pub const fn no_effect(section: &'static str, names: &'static str, reason: &'static str) -> Keys {
    Keys { section, names, support: Support::NoEffect(reason), help: "", accepted: &[] }
}

/// Builds a row for unsupported keys. None is [`Risk::Unsafe`]: without it, Lockstep still needs quorum or
/// fencing, and every request for authentication is implemented.
pub const fn unsupported(
    section: &'static str,
    names: &'static str,
    accepted: &'static [&'static str],
    reason: &'static str,
) -> Keys {
    Keys { section, names, support: Support::Unsupported(Risk::Degraded, reason), help: "", accepted }
}

impl Keys {
    /// The section's path, with dots between its levels; empty for the top level.
    pub fn section(&self) -> &'static str {
        self.section
    }

    /// The keys' names. `*` stands for all that the section has.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + Clone + use<> {
        self.names.split_whitespace()
    }

    /// The level of support with its reason or effect, as sentences for the manual page.
    pub fn description(&self) -> String {
        match (self.support, self.accepted) {
            (Support::Implemented, _) => format!("{}.", self.help),
            (support, []) => support.to_string(),
            (support, values) => format!("{support} Accepted values: `{}`.", values.join("`, `")),
        }
    }

    /// A finding, unless the key is supported with this value. `setting` names the key for the administrator.
    pub(crate) fn check(&self, setting: String, value: &str, span: Span) -> Option<Finding> {
        let unsupported = self.support.check(setting).filter(|_| !self.accepted.contains(&value))?;
        Some(Finding { unsupported, span })
    }

    fn covers(&self, section: &str) -> bool {
        let is_below = || section.strip_prefix(self.section).is_some_and(|rest| rest.starts_with('.'));
        self.names == ANY && (self.section == section || is_below())
    }
}

/// Finds the row for a key: the one that names it, or else the first that covers its whole section.
pub fn find(table: &'static [Keys], section: &str, key: &str) -> Option<&'static Keys> {
    let named = table.iter().find(|keys| keys.section == section && keys.names().any(|name| name == key));
    named.or_else(|| covering(table, section))
}

/// The row that classifies a section as a whole.
pub fn covering(table: &'static [Keys], section: &str) -> Option<&'static Keys> {
    table.iter().find(|keys| keys.covers(section))
}

/// The names of the sections that the table has directly below `section`.
pub fn subsections(table: &'static [Keys], section: &str) -> Vec<&'static str> {
    let below = table.iter().filter_map(|keys| match section {
        "" => Some(keys.section),
        _ => keys.section.strip_prefix(section)?.strip_prefix('.'),
    });
    below.filter_map(|path| path.split('.').next()).filter(|name| !name.is_empty()).collect()
}

/// The path of `name` in `section`.
pub fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}
