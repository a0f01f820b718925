//! The row type and lookups of the support tables for corosync.conf and cluster.conf.

use conf::Span;
use support::{Risk, Support, Unsupported};

/// The wildcard in the table of supported settings. It matches every key of a section, and every section
/// below it.
pub const ANY: &str = "*";

/// A row of the table of supported settings: configuration keys of one section that Lockstep supports to the
/// same degree.
#[derive(Debug)]
pub struct Keys {
    section: &'static str,
    names: &'static str,
    support: Support,
    /// The manual page's description of what the keys do. Empty for unsupported keys.
    help: &'static str,
    /// The values that an unsupported configuration key may have without causing a warning, because they ask
    /// for nothing that Lockstep lacks.
    accepted: &'static [&'static str],
}

/// An unsupported setting and its location in the file.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The name of the unsupported setting, and the reason why Lockstep does not support it.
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

/// Builds a row of the support table for keys that Lockstep does not implement. None of them is
/// [`Risk::Unsafe`] to ignore, because Lockstep still requires quorum or fencing, and implements every
/// setting that asks for authentication.
pub const fn unsupported(
    section: &'static str,
    names: &'static str,
    accepted: &'static [&'static str],
    reason: &'static str,
) -> Keys {
    Keys { section, names, support: Support::Unsupported(Risk::Degraded, reason), help: "", accepted }
}

impl Keys {
    /// The path of the configuration section, with dots between its levels; empty for the top level.
    pub fn section(&self) -> &'static str {
        self.section
    }

    /// The names of the configuration keys that this row of the table of supported settings describes. `*`
    /// stands for all keys of the section.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + Clone + use<> {
        self.names.split_whitespace()
    }

    pub fn is_implemented(&self) -> bool {
        matches!(self.support, Support::Implemented)
    }

    /// Text for the manual page: how far these keys are supported, and what they do or why they are
    /// unsupported.
    pub fn description(&self) -> String {
        match (self.support, self.accepted) {
            (Support::Implemented, _) => format!("{}.", self.help),
            (support, []) => support.to_string(),
            (support, values) => format!("{support} Accepted values: `{}`.", values.join("`, `")),
        }
    }

    /// Returns a finding if the key is unsupported with this value, and `None` otherwise. `setting` is the
    /// key's name as shown to the administrator.
    pub(crate) fn check(&self, setting: String, value: &str, span: Span) -> Option<Finding> {
        let unsupported = self.support.check(setting).filter(|_| !self.accepted.contains(&value))?;
        Some(Finding { unsupported, span })
    }

    fn covers(&self, section: &str) -> bool {
        let is_below = || section.strip_prefix(self.section).is_some_and(|rest| rest.starts_with('.'));
        self.names == ANY && (self.section == section || is_below())
    }
}

/// Finds the row of the support table for a configuration key: the row that names it, or else the first that
/// covers its whole section.
pub fn find(table: &'static [Keys], section: &str, key: &str) -> Option<&'static Keys> {
    let named = table.iter().find(|keys| keys.section == section && keys.names().any(|name| name == key));
    named.or_else(|| covering(table, section))
}

/// Finds the row of the support table that applies to all keys of `section`, if there is one.
pub fn covering(table: &'static [Keys], section: &str) -> Option<&'static Keys> {
    table.iter().find(|keys| keys.covers(section))
}

/// The names of the configuration sections that the support table lists directly below `section`.
pub fn subsections(table: &'static [Keys], section: &str) -> Vec<&'static str> {
    let below = table.iter().filter_map(|keys| match section {
        "" => Some(keys.section),
        _ => keys.section.strip_prefix(section)?.strip_prefix('.'),
    });
    below.filter_map(|path| path.split('.').next()).filter(|name| !name.is_empty()).collect()
}

/// Appends `name` to the dotted path of a configuration section. The empty path is the top level.
pub fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}
