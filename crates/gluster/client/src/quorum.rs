//! Client quorum of a replica set.

/// How many bricks have to take a change (`quorum-type`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Quorum {
    /// Any one.
    None,
    /// So many.
    Fixed(usize),
    /// More than half; of exactly half that with the first brick.
    Auto,
}

impl Quorum {
    /// From the options `quorum-type` and `quorum-count`, where they are set.
    pub fn of(kind: Option<&str>, count: Option<&str>, replicas: usize) -> Self {
        match kind {
            Some("fixed") => Self::Fixed(count.and_then(|count| count.parse().ok()).unwrap_or(0)),
            Some("auto") => Self::Auto,
            None if replicas > 2 => Self::Auto,
            _ => Self::None,
        }
    }

    /// Whether `count` of the replicas suffice.
    pub fn is_met(self, count: usize, replicas: usize, has_first: bool) -> bool {
        match self {
            Self::None => count > 0,
            Self::Fixed(least) => count >= least.max(1),
            Self::Auto if 2 * count == replicas => has_first,
            Self::Auto => 2 * count > replicas,
        }
    }
}
