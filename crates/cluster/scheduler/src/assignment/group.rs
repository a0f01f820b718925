//! Assigns a group's members in their order.

use cluster_model::{Group, Score};

use super::Assigner;
use crate::cluster::{NodeId, ResourceId};

impl Assigner<'_, '_> {
    pub(super) fn assign_group(
        &mut self,
        id: ResourceId,
        group: &Group,
        preferred: Option<NodeId>,
    ) -> Option<NodeId> {
        let members: Vec<ResourceId> = self[id].children.clone();
        self.hand_down_colocations(id, &members);
        let mut first_node: Option<NodeId> = None;
        for &member in &members {
            first_node = first_node.or(self.assign(member, preferred));
        }
        self[id].next_role = self[*members.first()?].next_role;
        first_node.filter(|_| group.is_colocated)
    }

    /// The first member follows the group's primaries, and the last one carries the group's dependents.
    fn hand_down_colocations(&mut self, group: ResourceId, members: &[ResourceId]) {
        let (Some(&first), Some(&last)) = (members.first(), members.last()) else { return };
        let mut primaries: Vec<usize> = std::mem::take(&mut self[group].primaries);
        self[first].primaries.extend(&primaries);
        // An unmanaged member stays where it is, so it does not pass a mandatory colocation on.
        primaries.retain(|&link| self.colocations[link].score == Score::INFINITY);
        let unmanaged: Option<usize> = members.iter().position(|&member| !self[member].is_managed);
        for &member in &members[unmanaged.map_or(members.len(), |index| index + 1)..] {
            self[member].primaries.splice(0..0, primaries.iter().rev().copied());
        }
        let dependents: Vec<usize> = std::mem::take(&mut self[group].dependents);
        self[last].dependents.extend(dependents);
    }
}
