//! The error type of all validation in this crate.

/// An on-disk structure failed validation. Names the structure, the field, and the actual and expected
/// values.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{place}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The name of the structure, in upstream's terms.
    pub place: &'static str,
    /// The name of the invalid field.
    pub field: &'static str,
    pub found: String,
    /// A description of the acceptable values.
    pub expected: String,
}

impl Malformed {
    /// Builds the error, formatting `found` and `expected` immediately.
    #[cold]
    pub fn new(
        place: &'static str,
        field: &'static str,
        found: impl std::fmt::Display,
        expected: impl std::fmt::Display,
    ) -> Self {
        Self { place, field, found: found.to_string(), expected: expected.to_string() }
    }
}

/// Returns a `Malformed` error built from the remaining arguments unless `holds` is true.
pub(crate) fn ensure(
    holds: bool,
    place: &'static str,
    field: &'static str,
    found: impl std::fmt::Display,
    expected: impl std::fmt::Display,
) -> Result<(), Malformed> {
    if holds { Ok(()) } else { Err(Malformed::new(place, field, found, expected)) }
}
