//! The error of every decoder in this crate.

/// Invalid input from a disk, a file or a peer: its location, the value found and what was expected.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{place}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The name of the structure that was being decoded.
    pub place: &'static str,
    /// The field of that structure that is invalid.
    pub field: &'static str,
    pub found: String,
    /// A description of the valid values.
    pub expected: &'static str,
}
