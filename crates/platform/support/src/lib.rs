//! The three classes of a setting in a foreign format.
//!
//! Each format has one table that gives every key a [`Support`]. Its reader turns each unsupported setting that is in
//! use into an [`Unsupported`]. Commands refuse to add one; daemons report a stored one and act on its [`Risk`].

#![forbid(unsafe_code)]

use std::fmt;

/// What Lockstep does with a setting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Support {
    /// It has the effect that the original documents.
    Implemented,
    /// It is accepted, and needs no effect for the given reason.
    NoEffect(&'static str),
    /// It is refused. The text says what Lockstep lacks.
    Unsupported(Risk, &'static str),
}

/// What ignoring an unsupported setting could do. It decides how a daemon treats one that is already stored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Risk {
    /// A feature is missing, and data is safe: keep serving.
    Degraded,
    /// Data could be corrupted or access control weakened: hold what the setting affects as it is.
    Unsafe,
}

/// An unsupported setting that a configuration uses.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Unsupported {
    /// The setting as the administrator would search for it, such as `features.quota=on`. Never a secret.
    pub setting: String,
    /// What Lockstep lacks.
    pub reason: String,
    /// What ignoring the setting could do.
    pub risk: Risk,
}

impl Support {
    /// The finding for a use of `setting`, if this class is the unsupported one.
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
