//! Assigns a group's members in their order.

use cluster_model::Group;

use super::Assigner;
use crate::cluster::{NodeId, ResourceId};

impl Assigner<'_, '_> {
    pub(super) fn assign_group(
        &mut self,
        id: ResourceId,
        group: &Group,
        preferred: Option<NodeId>,
    ) -> Option<NodeId> {
        let members = self[id].children.clone();
        let mut first_node: Option<NodeId> = None;
        for &member in &members {
            first_node = first_node.or(self.assign(member, preferred));
        }
        self[id].assignment.next_role = self[*members.first()?].assignment.next_role;
        first_node.filter(|_| group.is_colocated)
    }
}
