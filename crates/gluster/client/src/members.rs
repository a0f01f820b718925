//! Subsets of the bricks of one replica set.

/// A set of bricks within one replica set, as a bit mask of replica indices (at most 32).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Members(u32);

impl Members {
    pub const NONE: Self = Self(0);

    /// The set of the replicas `0..count`.
    pub const fn first(count: usize) -> Self {
        Self(if count >= 32 { u32::MAX } else { (1 << count) - 1 })
    }

    pub const fn one(place: usize) -> Self {
        Self(1 << place)
    }

    pub const fn has(self, place: usize) -> bool {
        self.0 & 1 << place != 0
    }

    #[must_use]
    pub const fn with(self, place: usize) -> Self {
        Self(self.0 | 1 << place)
    }

    #[must_use]
    pub const fn or(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    #[must_use]
    pub const fn and(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    #[must_use]
    pub const fn minus(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..32).filter(move |place| self.has(*place))
    }
}

impl FromIterator<usize> for Members {
    fn from_iter<I: IntoIterator<Item = usize>>(places: I) -> Self {
        places.into_iter().fold(Self::NONE, Self::with)
    }
}
