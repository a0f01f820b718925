//! Identifiers of nodes, their incarnations and membership views.

/// A node's `nodeid` from the cluster configuration.
pub type NodeId = u32;

/// One incarnation of a node. A restarted daemon has lost its state and counts as a different member.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Member {
    pub node: NodeId,
    /// A random number chosen when the daemon starts.
    pub incarnation: u64,
}

/// Identifies a view: a set of members that agreed to form the cluster (like Corosync's ring id). A node that
/// knows a view gives higher numbers to the views that it proposes later.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ViewId {
    /// The sequence number of the membership view. A later view has a higher number.
    pub number: u64,
    /// The cluster member that proposed this membership view.
    pub coordinator: Member,
}

/// The ids of the latest membership views in which a member held a write lease, oldest first. Unused entries
/// hold the default id. A node that finds an unknown view here knows that it was evicted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ViewHistory(pub [ViewId; ViewHistory::LEN]);

impl ViewHistory {
    /// The number of view ids kept. One would not be enough, because a view may get the witness's vote and
    /// yet never hold a write lease.
    pub const LEN: usize = 4;

    /// The recorded view ids, oldest first, without the unused entries.
    pub fn views(&self) -> impl Iterator<Item = ViewId> {
        self.0.into_iter().filter(|view| *view != ViewId::default())
    }

    /// Returns a copy of this history of membership views with `view` added and the oldest view dropped. A
    /// duplicate, or a view older than all recorded ones, is ignored.
    #[must_use]
    pub fn with(mut self, view: ViewId) -> Self {
        if !self.0.contains(&view) && view > self.0[0] {
            self.0[0] = view;
            self.0.sort_unstable();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_the_latest_views_in_any_insertion_order() {
        let view = |number| ViewId { number, coordinator: Member { node: 1, incarnation: 1 } };
        let history =
            [7, 2, 9, 9, 4, 8, 1].map(view).into_iter().fold(ViewHistory::default(), ViewHistory::with);
        assert!(history.views().eq([4, 7, 8, 9].map(view)));
        assert_eq!(ViewHistory::default().with(view(3)).views().count(), 1);
    }
}
