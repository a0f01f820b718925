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
        // An unmanaged member stays where it is, so it does not pass a mandatory colocation on.
        let unmanaged: Option<usize> = members.iter().position(|&member| !self[member].is_managed);
        let detached: &[ResourceId] = &members[unmanaged.map_or(members.len(), |index| index + 1)..];
        for link in std::mem::take(&mut self[group].primaries) {
            self.add_primary(first, link);
            if self.colocations[link].score == Score::INFINITY {
                detached.iter().for_each(|&member| self.add_primary(member, link));
            }
        }
        for link in std::mem::take(&mut self[group].dependents) {
            self.add_dependent(last, link);
        }
    }
}
