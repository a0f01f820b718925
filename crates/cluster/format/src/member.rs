//! Names of nodes, and of what they agree on.

/// A node's number in its configuration (`nodeid`).
pub type NodeId = u32;

/// A node in one of its lives: whoever starts anew remembers nothing, and is somebody else.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Member {
    /// Which node.
    pub node: NodeId,
    /// Drawn when it started.
    pub life: u64,
}

/// Names a set of members that have agreed to be the cluster (corosync's ring id). Whoever knows of one gives greater numbers to those that
/// follow.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ViewId {
    /// Counts up.
    pub number: u64,
    /// Who proposed it.
    pub representative: Member,
}

/// The latest views in which somebody was permitted to write, in their order; unused places name none. Whoever finds one there that he does
/// not know was passed over.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct History(pub [ViewId; History::LEN]);

impl History {
    /// Some of them may have got a vote and yet never written, so that the latest alone would not do.
    pub const LEN: usize = 4;

    /// Those that it names.
    pub fn views(&self) -> impl Iterator<Item = ViewId> {
        self.0.into_iter().filter(|view| *view != ViewId::default())
    }

    /// The same with this one.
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
    fn the_latest_views_are_kept_in_whatever_order_they_are_heard_of() {
        let view = |number| ViewId { number, representative: Member { node: 1, life: 1 } };
        let history = [7, 2, 9, 9, 4, 8, 1].map(view).into_iter().fold(History::default(), History::with);
        assert!(history.views().eq([4, 7, 8, 9].map(view)));
        assert_eq!(History::default().with(view(3)).views().count(), 1);
    }
}
