//! The error type of all decoders in this crate.

/// Invalid data from a disk or a peer, with the field that is wrong, its value and the expected value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{place}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The name of the structure or packet that was being decoded.
    pub place: &'static str,
    /// The name of the invalid field.
    pub field: &'static str,
    /// The invalid value, formatted for display.
    pub found: String,
    /// A description of the valid values.
    pub expected: String,
}

impl Malformed {
    /// Creates the error, formatting `found` and `expected` with `Display`.
    pub fn new(
        place: &'static str,
        field: &'static str,
        found: impl std::fmt::Display,
        expected: impl std::fmt::Display,
    ) -> Self {
        Self { place, field, found: found.to_string(), expected: expected.to_string() }
    }
}
