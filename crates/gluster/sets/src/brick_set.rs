//! Subsets of the bricks of one replica set.

/// A set of bricks within one replica set, as a bit mask of replica indices (at most 32).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BrickSet(u32);

impl BrickSet {
    pub const NONE: Self = Self(0);

    pub const fn first(count: usize) -> Self {
        Self(if count >= 32 { u32::MAX } else { (1 << count) - 1 })
    }

    pub const fn one(replica: usize) -> Self {
        Self(1 << replica)
    }

    pub const fn contains(self, replica: usize) -> bool {
        self.0 & 1 << replica != 0
    }

    #[must_use]
    pub const fn with(self, replica: usize) -> Self {
        Self(self.0 | 1 << replica)
    }

    #[must_use]
    pub const fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    #[must_use]
    pub const fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    #[must_use]
    pub const fn difference(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn filter(self, is_kept: impl FnMut(&usize) -> bool) -> Self {
        self.iter().filter(is_kept).collect()
    }

    /// The bricks with the `key` that more than half of them have. All of them if there is no such key.
    #[must_use]
    pub fn majority_by<K: PartialEq>(self, key: impl Fn(usize) -> K) -> Self {
        let mut groups = self.iter().map(|one| self.filter(|other| key(*other) == key(one)));
        groups.find(|group| 2 * group.len() > self.len()).unwrap_or(self)
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..32).filter(move |replica| self.contains(*replica))
    }
}

impl FromIterator<usize> for BrickSet {
    fn from_iter<I: IntoIterator<Item = usize>>(places: I) -> Self {
        places.into_iter().fold(Self::NONE, Self::with)
    }
}
