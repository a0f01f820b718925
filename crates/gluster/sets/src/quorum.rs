//! Client quorum of a replica set.

/// How many bricks of a replica set must accept a change (`quorum-type`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Quorum {
    None,
    /// At least this many bricks (`quorum-count`).
    Fixed(usize),
    /// More than half of the bricks, or exactly half if they include the first brick.
    Auto,
}

impl Quorum {
    /// Interprets the options `quorum-type` and `quorum-count`. The default is `Auto` for more than two
    /// replicas, otherwise `None`.
    pub fn of(kind: Option<&str>, count: Option<&str>, replicas: usize) -> Self {
        match kind {
            Some("fixed") => Self::Fixed(count.and_then(|count| count.parse().ok()).unwrap_or(0)),
            Some("auto") => Self::Auto,
            None if replicas > 2 => Self::Auto,
            _ => Self::None,
        }
    }

    /// Whether `count` of `replicas` bricks are a quorum. `has_first` says whether they include the first
    /// brick.
    pub fn is_met(self, count: usize, replicas: usize, has_first: bool) -> bool {
        match self {
            Self::None => count > 0,
            Self::Fixed(least) => count >= least.max(1),
            Self::Auto if 2 * count == replicas => has_first,
            Self::Auto => 2 * count > replicas,
        }
    }

    /// The number of bricks that always form a quorum; 0 if quorum is off (`afr_get_quorum_count`).
    pub const fn count(self, replicas: usize) -> usize {
        match self {
            Self::None => 0,
            Self::Fixed(least) => least,
            Self::Auto => replicas / 2 + 1,
        }
    }

    /// Whether `count` of `replicas` bricks intersect every quorum, so that at least one of them has seen each
    /// acknowledged change.
    pub(crate) const fn is_blocked_by(self, count: usize, replicas: usize, has_first: bool) -> bool {
        2 * self.count(replicas) > replicas && (2 * count > replicas || 2 * count == replicas && has_first)
    }
}
