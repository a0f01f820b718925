//! Lockspace slots. A member keeps its slot for as long as it is a member, and GFS2 uses journal `slot - 1`.
//!
//! As in the kernel (`dlm_slots_assign`), the member with the lowest id gives the lowest free slots to
//! members without one, and the others get the table from that member.

use std::collections::BTreeMap;

use cluster_format::NodeId;
use serde::{Deserialize, Serialize};

/// What this node knows about the slot numbers of the lockspace's members.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Slots {
    /// This node's slot number in the lockspace, or 0 before the first assignment.
    pub(super) own: u16,
    /// A counter that increases each time the lockspace members' slot numbers are assigned.
    pub(super) generation: u32,
    /// The slot of every member. Filled only on the node that assigns slots.
    pub(super) all: Vec<(NodeId, u16)>,
    /// The slot and generation that each member has reported in the current recovery.
    reported: BTreeMap<NodeId, (u16, u32)>,
    /// The slot of each member, as of the latest assignment that this node has seen.
    assigned: Vec<(NodeId, u16)>,
}

impl Slots {
    /// Clears the slot table and the slots that members have reported, at the start of a recovery.
    pub(super) fn start(&mut self) {
        self.all.clear();
        self.reported.clear();
    }

    /// Forgets the nodes that are not among `members`, and returns their slots.
    pub(super) fn take_departed(&mut self, members: &[NodeId]) -> Vec<u16> {
        self.assigned.extract_if(.., |(node, _)| !members.contains(node)).map(|(_, slot)| slot).collect()
    }

    /// Records the slot and generation from a member's status reply.
    pub(super) fn record_report(&mut self, from: NodeId, slot: u16, generation: u32) {
        self.reported.insert(from, (slot, generation));
    }

    /// Takes this node's slot from the assigning node's table, if the table has an entry for it.
    pub(super) fn accept_assignment(&mut self, me: NodeId, generation: u32, all: &[(NodeId, u16)]) {
        if let Some((_, slot)) = all.iter().find(|(node, _)| *node == me) {
            self.own = *slot;
            self.generation = generation;
            self.assigned = all.to_vec();
        }
    }

    /// Gives the lowest free slot numbers to the lockspace members that have none, and increments the slot
    /// generation.
    pub(super) fn assign(&mut self, me: NodeId, members: &[NodeId]) {
        self.reported.insert(me, (self.own, self.generation));
        let has = |node: &NodeId| self.reported.get(node).copied().unwrap_or_default();
        let latest = members.iter().map(|node| has(node).1).max().unwrap_or(0);
        self.generation = latest.wrapping_add(1);
        let mut all: Vec<(NodeId, u16)> = members.iter().map(|node| (*node, has(node).0)).collect();
        for at in 0..all.len() {
            if all[at].1 == 0 {
                let is_free = |slot: &u16| all.iter().all(|(_, other)| other != slot);
                all[at].1 = (1..=u16::MAX).find(is_free).expect("there are more slots than nodes");
            }
        }
        self.own = all.iter().find(|(node, _)| *node == me).map_or(0, |(_, slot)| *slot);
        self.assigned.clone_from(&all);
        self.all = all;
    }
}
