//! The error of every decoder in this crate.

/// Invalid input from a disk, a file or a peer: its location, the value found and what was expected.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{place}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The name of the structure that was being decoded.
    pub place: &'static str,
    /// The name of the invalid field within the structure that was being decoded.
    pub field: &'static str,
    pub found: String,
    /// A description of the values that the decoder would have accepted, for the error message.
    pub expected: &'static str,
}
