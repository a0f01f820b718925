//! The error type of all validation in this crate.

/// An on-disk structure failed validation. Names the structure, the field, and the actual and expected
/// values.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{structure}: {field} is {found}, expected {expected}")]
pub struct Malformed {
    /// The name of the on-disk GFS2 structure that failed validation, in upstream's terms.
    pub structure: &'static str,
    pub field: &'static str,
    pub found: String,
    /// A description of the values that the invalid on-disk field may have.
    pub expected: String,
}

impl Malformed {
    /// Builds the error, formatting `found` and `expected` immediately.
    #[cold]
    pub fn new(
        structure: &'static str,
        field: &'static str,
        found: impl std::fmt::Display,
        expected: impl std::fmt::Display,
    ) -> Self {
        Self { structure, field, found: found.to_string(), expected: expected.to_string() }
    }
}

/// Returns a `Malformed` error built from the remaining arguments unless `holds` is true.
pub(crate) fn ensure(
    holds: bool,
    structure: &'static str,
    field: &'static str,
    found: impl std::fmt::Display,
    expected: impl std::fmt::Display,
) -> Result<(), Malformed> {
    if holds { Ok(()) } else { Err(Malformed::new(structure, field, found, expected)) }
}
