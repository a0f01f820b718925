//! What every decoder of this crate answers when bytes do not make sense.

/// Bytes from a disk, a file or a peer that no correct implementation writes: where, what was found, what would be right.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{place}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The structure that was being read, in upstream's words.
    pub place: &'static str,
    /// The field of it.
    pub field: &'static str,
    /// The value found.
    pub found: String,
    /// What would have been accepted.
    pub expected: &'static str,
}
