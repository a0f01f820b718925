//! Classifies the settings of upstream configuration formats as implemented, without effect, or unsupported.
//!
//! Each format has one table that gives every key a [`Support`]. Its reader turns each unsupported setting
//! that is in use into an [`Unsupported`]. Commands refuse to add such a setting; daemons report a stored one
//! and act on its [`Risk`].

#![forbid(unsafe_code)]

use std::fmt;

/// How far Lockstep supports a setting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Support {
    /// The setting has the effect that upstream documents.
    Implemented,
    /// The setting is accepted but needs no effect, for the given reason.
    NoEffect(&'static str),
    /// The setting is refused. The text names the missing feature.
    Unsupported(Risk, &'static str),
}

/// The consequence of ignoring an unsupported setting, which decides how a daemon treats one that is already
/// stored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Risk {
    /// A feature is missing but data is safe, so the daemon keeps serving.
    Degraded,
    /// Ignoring the unsupported setting could corrupt data or weaken access control, so the daemon does not
    /// act on the objects that it applies to.
    Unsafe,
}

/// An unsupported setting that a configuration uses.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Unsupported {
    /// The setting as the administrator would search for it, such as `features.quota=on`. Never a secret.
    pub setting: String,
    /// The feature that Lockstep lacks.
    pub reason: String,
    /// The consequence of ignoring the setting.
    pub risk: Risk,
}

impl Support {
    /// Returns a description of `setting` with its risk and reason if this support level is `Unsupported`,
    /// and `None` otherwise.
    pub fn check(self, setting: impl fmt::Display) -> Option<Unsupported> {
        match self {
            Self::Implemented | Self::NoEffect(_) => None,
            Self::Unsupported(risk, reason) => {
                Some(Unsupported { setting: setting.to_string(), reason: reason.to_owned(), risk })
            }
        }
    }
}

impl fmt::Display for Support {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Implemented => f.write_str("Implemented."),
            Self::NoEffect(reason) => write!(f, "Accepted, and needs no effect: {reason}."),
            Self::Unsupported(_, reason) => write!(f, "Unsupported: {reason}."),
        }
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is unsupported: {}", self.setting, self.reason)
    }
}

impl std::error::Error for Unsupported {}
