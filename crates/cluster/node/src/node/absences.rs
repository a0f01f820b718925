//! What a node knows of the configured nodes that are not in its view.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::{Member, NodeId};
use serde::{Deserialize, Serialize};

/// The life of a node that was not seen to go. Real lives are never 0.
pub const UNKNOWN_LIFE: u64 = 0;

/// What has become of an absent node. Where members differ, the greater value is the better knowledge.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Fate {
    /// Nothing is known: it may run anything.
    Unseen,
    /// The same, during maintenance: it may have left with its mirrors running and no longer bound by a permit.
    UnseenInMaintenance,
    /// It stopped answering.
    Lost,
    /// It left in order, or another node has fenced it.
    Left,
    /// It left in order while these unmanaged resources ran there. Its mirrors are no longer bound by a permit.
    Detached(BTreeSet<String>),
    /// It was fenced, or an administrator has confirmed that it is off.
    Off,
}

impl Fate {
    /// Whether no member has seen the node go.
    pub fn is_unseen(&self) -> bool {
        *self < Self::Lost
    }
}

/// By absent node.
pub type Fates = BTreeMap<NodeId, Fate>;

/// The fate of each absent node.
pub struct Absences {
    /// With the life that ended.
    absent: BTreeMap<NodeId, (Member, Fate)>,
    /// What each node would leave running, as the coordinator said while it was a member.
    unmanaged: BTreeMap<NodeId, BTreeSet<String>>,
}

fn unseen(node: NodeId) -> (Member, Fate) {
    (Member { node, life: UNKNOWN_LIFE }, Fate::Unseen)
}

impl Absences {
    /// For a node that has just started, and has seen none of the `others`.
    pub fn new(others: impl Iterator<Item = NodeId>) -> Self {
        Self { absent: others.map(|node| (node, unseen(node))).collect(), unmanaged: BTreeMap::new() }
    }

    /// The view has changed from the members `before` to those `now`.
    pub fn install(&mut self, before: &[Member], now: &[Member]) {
        self.absent.extend(before.iter().map(|member| (member.node, (*member, Fate::Lost))));
        self.absent.retain(|node, _| now.iter().all(|member| member.node != *node));
    }

    /// The others went on without this node, so any absent node may have returned and been lost again meanwhile.
    pub fn forget(&mut self) {
        *self = Self::new(self.absent.keys().copied());
    }

    /// Takes what the membership knows of lives that have left in order or are off.
    pub fn refresh(&mut self, is_gone: impl Fn(Member) -> bool) {
        for (member, fate) in self.absent.values_mut() {
            if *fate < Fate::Left && is_gone(*member) {
                let running = self.unmanaged.get(&member.node).filter(|running| !running.is_empty());
                *fate = running.cloned().map_or(Fate::Left, Fate::Detached);
            }
        }
    }

    /// Takes what the coordinator has gathered from all members.
    pub fn adopt(&mut self, fates: Fates, unmanaged: BTreeMap<NodeId, BTreeSet<String>>) {
        for (node, told) in fates {
            if let Some((_, fate)) = self.absent.get_mut(&node).filter(|(_, fate)| *fate < told) {
                *fate = told;
            }
        }
        self.unmanaged.extend(unmanaged);
    }

    /// This life is over for sure. That says nothing of a later one.
    pub fn set_off(&mut self, off: Member) {
        if let Some((_, fate)) = self.absent.get_mut(&off.node).filter(|(member, _)| *member == off) {
            *fate = Fate::Off;
        }
    }

    /// The life in which an absent node went.
    pub fn life(&self, node: NodeId) -> Option<Member> {
        self.absent.get(&node).map(|(member, _)| *member)
    }

    /// Whether something may still run in this life of an absent node.
    pub fn may_be_active(&self, life: Member) -> bool {
        let absence = self.absent.get(&life.node);
        absence.is_some_and(|(member, fate)| *member == life && !matches!(fate, Fate::Left | Fate::Off))
    }

    /// All of them.
    pub fn fates(&self) -> Fates {
        self.absent.iter().map(|(node, (_, fate))| (*node, fate.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: Member = Member { node: 1, life: 1 };
    const FIRST: Member = Member { node: 2, life: 3 };
    const SECOND: Member = Member { node: 2, life: 5 };

    fn lose(absences: &mut Absences, member: Member) {
        absences.install(&[ME], &[ME, member]);
        assert_eq!(absences.fates(), Fates::new());
        absences.install(&[ME, member], &[ME]);
    }

    #[test]
    fn the_end_of_an_earlier_life_does_not_clean_a_node() {
        let mut absences = Absences::new([2].into_iter());
        assert_eq!(absences.fates()[&2], Fate::Unseen);
        lose(&mut absences, FIRST);
        lose(&mut absences, SECOND);
        absences.set_off(FIRST);
        absences.refresh(|member| member == FIRST);
        assert_eq!(absences.fates()[&2], Fate::Lost);
        assert!(absences.may_be_active(SECOND) && !absences.may_be_active(FIRST));
        absences.set_off(SECOND);
        assert_eq!(absences.fates()[&2], Fate::Off);
    }

    #[test]
    fn a_node_that_was_passed_over_vouches_for_no_other() {
        let mut absences = Absences::new([2].into_iter());
        lose(&mut absences, FIRST);
        absences.set_off(FIRST);
        absences.forget();
        absences.refresh(|member| member == FIRST);
        assert_eq!(absences.fates()[&2], Fate::Unseen);
        absences.adopt([(2, Fate::Left)].into(), BTreeMap::new());
        absences.adopt([(2, Fate::Lost)].into(), BTreeMap::new());
        assert_eq!(absences.fates()[&2], Fate::Left);
    }

    #[test]
    fn a_node_that_leaves_resources_running_is_detached() {
        let mut absences = Absences::new([2].into_iter());
        for (running, fate) in [(vec!["db"], Fate::Detached(["db".to_owned()].into())), (vec![], Fate::Left)]
        {
            absences.adopt(Fates::new(), [(2, running.into_iter().map(str::to_owned).collect())].into());
            lose(&mut absences, FIRST);
            absences.refresh(|member| member == FIRST);
            assert_eq!(absences.fates()[&2], fate);
        }
    }
}
