//! Each member of a lockspace has a slot for as long as it is one: GFS2 takes the journal of that number, less one.
//!
//! As in the kernel (`dlm_slots_assign`), the member with the lowest number gives the lowest ones that are free to those who have none, and all hear
//! of it from him.

use std::collections::BTreeMap;

use cluster_format::NodeId;

/// What this node knows of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    /// This node's; 0: none yet.
    pub(super) own: u16,
    /// Counts changes.
    pub(super) generation: u32,
    /// All of them, where this node gives them.
    pub(super) all: Vec<(NodeId, u16)>,
    /// What the others have said of theirs since the members changed: slot and generation.
    said: BTreeMap<NodeId, (u16, u32)>,
}

impl Slots {
    /// The members are others from now on.
    pub(super) fn start(&mut self) {
        self.all.clear();
        self.said.clear();
    }

    /// A member says what it has.
    pub(super) fn hear(&mut self, from: NodeId, slot: u16, generation: u32) {
        self.said.insert(from, (slot, generation));
    }

    /// The one that gives slots has done so.
    pub(super) fn learn(&mut self, me: NodeId, generation: u32, all: &[(NodeId, u16)]) {
        if let Some((_, slot)) = all.iter().find(|(node, _)| *node == me) {
            (self.own, self.generation) = (*slot, generation);
        }
    }

    /// Gives slots to all who have none.
    pub(super) fn assign(&mut self, me: NodeId, members: &[NodeId]) {
        self.said.insert(me, (self.own, self.generation));
        let has = |node: &NodeId| self.said.get(node).copied().unwrap_or_default();
        let latest = members.iter().map(|node| has(node).1).max().unwrap_or(0);
        self.generation = latest.wrapping_add(1);
        let mut all: Vec<(NodeId, u16)> = members.iter().map(|node| (*node, has(node).0)).collect();
        for at in 0..all.len() {
            if all[at].1 == 0 {
                let is_free = |slot: &u16| all.iter().all(|(_, other)| other != slot);
                all[at].1 = (1..=u16::MAX).find(is_free).expect("there are fewer nodes");
            }
        }
        self.own = all.iter().find(|(node, _)| *node == me).map_or(0, |(_, slot)| *slot);
        self.all = all;
    }
}
