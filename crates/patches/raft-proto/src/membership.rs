//! How `raft` interprets the records of a membership change.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

pub fn new_conf_change_single(node_id: u64, change_type: ConfChangeType) -> ConfChangeSingle {
    ConfChangeSingle { change_type: change_type.into(), node_id }
}

/// Compares the lists as sets, because `raft` fills them in the order of a hash table.
pub fn conf_state_eq(one: &ConfState, other: &ConfState) -> bool {
    fn sets(state: &ConfState) -> [BTreeSet<&u64>; 4] {
        [&state.voters, &state.learners, &state.voters_outgoing, &state.learners_next]
            .map(BTreeSet::from_iter)
    }
    one.auto_leave == other.auto_leave && sets(one) == sets(other)
}

/// A membership change in either form.
pub trait ConfChangeI: Sized {
    fn as_v1(&self) -> Option<&ConfChange>;

    fn as_v2(&self) -> Cow<'_, ConfChangeV2>;

    fn into_v2(self) -> ConfChangeV2 {
        self.as_v2().into_owned()
    }
}

impl ConfChangeI for ConfChange {
    fn as_v1(&self) -> Option<&ConfChange> {
        Some(self)
    }

    fn as_v2(&self) -> Cow<'_, ConfChangeV2> {
        let changes = vec![new_conf_change_single(self.node_id, self.change_type())];
        Cow::Owned(ConfChangeV2 { changes, context: self.context.clone(), ..ConfChangeV2::default() })
    }
}

impl ConfChangeI for ConfChangeV2 {
    fn as_v1(&self) -> Option<&ConfChange> {
        None
    }

    fn as_v2(&self) -> Cow<'_, ConfChangeV2> {
        Cow::Borrowed(self)
    }
}

impl ConfChangeV2 {
    /// `None` if the change needs no joint consensus. Otherwise, whether Raft leaves the joint configuration by itself.
    pub fn enter_joint(&self) -> Option<bool> {
        match self.transition() {
            ConfChangeTransition::Auto => (self.changes.len() > 1).then_some(true),
            ConfChangeTransition::Implicit => Some(true),
            ConfChangeTransition::Explicit => Some(false),
        }
    }

    /// Whether this is the empty change that ends a joint configuration.
    pub fn leave_joint(&self) -> bool {
        self.changes.is_empty() && self.transition() == ConfChangeTransition::Auto
    }
}

#[cfg(test)]
mod tests {
    use super::ConfChangeTransition::{Auto, Explicit, Implicit};
    use super::*;

    #[test]
    fn only_one_automatic_change_avoids_joint_consensus() {
        let interpret = |transition: ConfChangeTransition, count| {
            let changes = vec![new_conf_change_single(1, ConfChangeType::AddNode); count];
            let change = ConfChangeV2 { transition: transition.into(), changes, context: Vec::new() };
            (change.enter_joint(), change.leave_joint())
        };
        assert_eq!(
            [0, 1, 2].map(|count| interpret(Auto, count)),
            [(None, true), (None, false), (Some(true), false)]
        );
        for count in 0..3 {
            assert_eq!(interpret(Implicit, count), (Some(true), false));
            assert_eq!(interpret(Explicit, count), (Some(false), false));
        }
    }

    #[test]
    fn voters_are_compared_in_any_order() {
        let voters = |ids: &[u64]| ConfState { voters: ids.to_vec(), ..ConfState::default() };
        assert!(conf_state_eq(&voters(&[1, 2]), &voters(&[2, 1])));
        assert!(!conf_state_eq(&voters(&[1, 2]), &voters(&[1])));
        assert!(!conf_state_eq(&voters(&[]), &ConfState { learners: vec![1], ..ConfState::default() }));
    }
}
