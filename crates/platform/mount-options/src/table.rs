//! A table of mount options, and reading a list of options by it.

use fuse::MountFlags;
use support::{Risk, Support, Unsupported};

use crate::generic;

/// What one mount option does. `S` is the type of the settings that are specific to the file system, such as
/// GFS2 or GlusterFS.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect<S> {
    /// Set (`true`) or clear (`false`) a flag of mount(2).
    Flag(MountFlags, bool),
    /// Pass this SELinux option to mount(2).
    Label(String),
    /// The option selects a setting that is specific to this type of file system.
    Own(S),
}

/// Why a mount option is refused.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Mistake {
    /// The mount option is neither a generic one nor one that this file system knows.
    #[error("unknown mount option `{0}`: it is misspelt or unsupported")]
    Unknown(String),
    /// Lockstep does not implement the option, or this value of it.
    #[error("mount option {0}")]
    Unsupported(Unsupported),
    /// The option's value is invalid.
    #[error("mount option `{option}`: {expected}")]
    Value {
        /// The option as it was given, with its value.
        option: String,
        /// A description of the values that the mount option accepts, for the error message.
        expected: String,
    },
}

impl Mistake {
    /// The refused mount option, as the user wrote it.
    pub fn option(&self) -> &str {
        match self {
            Self::Unknown(option) | Self::Value { option, .. } => option,
            Self::Unsupported(unsupported) => &unsupported.setting,
        }
    }
}

/// Why the value of a mount option is refused: it is invalid, or Lockstep does not support it.
pub enum Fault {
    Expected(String),
    Unsupported(Risk, String),
}

impl From<&str> for Fault {
    fn from(expected: &str) -> Self {
        Self::Expected(expected.to_owned())
    }
}

/// The result of parsing a mount option's value. It is `Ok(None)` if the option asks for what Lockstep does
/// anyway.
pub type Reading<S> = Result<Option<Effect<S>>, Fault>;

/// The result for an option that selects one of the file system's own settings.
pub fn own<S>(setting: S) -> Reading<S> {
    Ok(Some(Effect::Own(setting)))
}

enum Class<S> {
    Implemented(&'static str, fn(&str) -> Reading<S>),
    NoEffect(&'static str),
    Unsupported(Risk, &'static str),
}

/// One option of a [`Table`].
pub struct Row<S> {
    /// The option's name and the form of its value, as in `commit=SECONDS`.
    syntax: &'static str,
    class: Class<S>,
}

impl<S> Row<S> {
    pub const fn implemented(syntax: &'static str, help: &'static str, read: fn(&str) -> Reading<S>) -> Self {
        Self { syntax, class: Class::Implemented(help, read) }
    }

    pub const fn no_effect(syntax: &'static str, reason: &'static str) -> Self {
        Self { syntax, class: Class::NoEffect(reason) }
    }

    pub const fn unsupported(syntax: &'static str, risk: Risk, reason: &'static str) -> Self {
        Self { syntax, class: Class::Unsupported(risk, reason) }
    }

    pub const fn syntax(&self) -> &'static str {
        self.syntax
    }

    pub const fn support(&self) -> Support {
        match self.class {
            Class::Implemented(..) => Support::Implemented,
            Class::NoEffect(reason) => Support::NoEffect(reason),
            Class::Unsupported(risk, reason) => Support::Unsupported(risk, reason),
        }
    }

    pub fn help(&self) -> String {
        match self.class {
            Class::Implemented(help, _) => help.to_owned(),
            _ => self.support().to_string(),
        }
    }

    fn read(&self, value: &str) -> Reading<S> {
        match self.class {
            Class::Implemented(..) if !value.is_empty() && !self.syntax.contains('=') => {
                Err("it takes no value".into())
            }
            Class::Implemented(_, read) => read(value),
            Class::NoEffect(_) => Ok(None),
            Class::Unsupported(risk, reason) => Err(Fault::Unsupported(risk, reason.to_owned())),
        }
    }
}

/// The mount options that one mount helper accepts, in addition to the generic options of mount(8), which all
/// helpers accept.
pub struct Table<S: 'static>(&'static [Row<S>]);

impl<S> Table<S> {
    pub const fn new(rows: &'static [Row<S>]) -> Self {
        Self(rows)
    }

    pub(crate) const fn rows(&self) -> &'static [Row<S>] {
        self.0
    }

    fn row(&self, name: &str) -> Option<&Row<S>> {
        self.0.iter().find(|row| cli::name_of(row.syntax) == name)
    }

    /// Whether the mount option `name` is implemented, needs no effect or is unsupported; `None` if it is
    /// unknown. Some values of an implemented option may still be unsupported.
    pub fn support(&self, name: &str) -> Option<Support> {
        self.row(name).map(Row::support).or_else(|| generic::support(name))
    }

    /// Whether the mount option `name` can be written with a value.
    pub fn takes_value(&self, name: &str) -> bool {
        self.row(name).is_some_and(|row| row.syntax.contains('='))
    }

    /// Parses a comma-separated list of options into their effects, in order. Options that need no effect are
    /// left out.
    pub fn read<'a>(&'a self, list: &'a str) -> impl Iterator<Item = Result<Effect<S>, Mistake>> + 'a {
        split(list).filter_map(|option| self.read_one(option).transpose())
    }

    fn read_one(&self, option: &str) -> Result<Option<Effect<S>>, Mistake> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let reading = self.row(name).map(|row| row.read(value)).or_else(|| generic::read(option));
        reading.ok_or_else(|| Mistake::Unknown(option.to_owned()))?.map_err(|fault| match fault {
            Fault::Expected(expected) => Mistake::Value { option: option.to_owned(), expected },
            Fault::Unsupported(risk, reason) => {
                Mistake::Unsupported(Unsupported { setting: option.to_owned(), reason, risk })
            }
        })
    }
}

/// Splits an option list at commas outside double quotes, as mount(8) does. SELinux labels contain commas.
fn split(list: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let separates = move |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    list.split(separates).filter(|option| !option.is_empty())
}
