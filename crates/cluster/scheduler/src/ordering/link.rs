//! The meanings that an edge from a `first` to a `then` action can have.

use std::ops::BitOr;

/// A set of meanings. Any meaning makes `then` wait for `first` if both are in the graph.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Link(u16);

impl Link {
    /// The edge has been removed.
    pub const NONE: Self = Self(0);
    pub const SEQUENCE: Self = Self(1);
    /// If `first` is required, so is `then`.
    pub const REQUIRES_THEN: Self = Self(1 << 1);
    /// If `first` cannot run, neither can `then`.
    pub const NEEDS_FIRST: Self = Self(1 << 2);
    /// The way down of a mandatory, symmetrical order.
    pub const INVERSE: Self = Self(1 << 3);
    /// `first` is a stop. It is required if `then` is, or if `then` is the same resource's unrunnable start.
    pub const RESTART: Self = Self(1 << 4);
    /// `first` is a demotion. It is required if the promoted resource is to stop.
    pub const DEMOTE_FIRST: Self = Self(1 << 5);
    /// Like [`Self::NEEDS_FIRST`], but a resource that is already in the state of `then` stays in it.
    pub const ONE_WAY: Self = Self(1 << 6);
    /// `first` is part of a migration. It is required with `then`, and runnable while `then` is migratable.
    pub const MIGRATION_STEP: Self = Self(1 << 7);
    /// `then` is a pseudo-action as long as `first` can run.
    pub const REPLACES_THEN: Self = Self(1 << 8);
    /// If `then` is required, `first` is dropped.
    pub const SUPERSEDES_FIRST: Self = Self(1 << 9);
    /// `first` is one of the inputs that `then` counts.
    pub const COUNTED: Self = Self(1 << 10);
    pub const UNLESS_FIRST_MIGRATES: Self = Self(1 << 11);
    /// The edge holds only between required actions on the same node.
    pub const SAME_NODE: Self = Self(1 << 12);
    /// The edge makes room on a node. It yields if it closes a cycle of migrations.
    pub const CAPACITY: Self = Self(1 << 13);
    /// If `then` is required, `first` is in the graph.
    pub const KEEPS_FIRST: Self = Self(1 << 14);
    /// If `first` is required and runnable, `then` is in the graph.
    pub const KEEPS_THEN: Self = Self(1 << 15);

    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn has_any(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn only(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl BitOr for Link {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
