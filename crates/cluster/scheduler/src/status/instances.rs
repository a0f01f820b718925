//! Finds the primitive to which a history belongs.
//!
//! The histories of an anonymous clone carry no instance number. Each node's history goes to the instance that
//! is already active there, or else to the first inactive one. What finds no owner becomes an orphan.

use cluster_model::{CloneSet, ResourceHistory};

use crate::cluster::{Cluster, Kind, NodeId, ResourceId};

impl<'a> Cluster<'a> {
    pub(super) fn owner_of(&mut self, node: NodeId, entry: &'a ResourceHistory) -> ResourceId {
        let name: &str = entry.id.rsplit_once(':').map_or(&entry.id, |(name, _)| name);
        let anonymous: Option<(ResourceId, &'a CloneSet, usize)> = self.find(name).and_then(|clone| {
            let set = self[clone].clone_set().filter(|set| !set.is_unique)?;
            Some((clone, set, set.child.primitives().iter().position(|member| member.id == name)?))
        });
        let owner = if let Some((clone, set, position)) = anonymous {
            let instance = match self.free_instance(clone, position, node) {
                Some(instance) => instance,
                None => self.add_orphan_instance(clone, set),
            };
            self.member_at(instance, position)
        } else {
            match self.find(&entry.id) {
                Some(found) if self[found].is_primitive() => found,
                // The id may now be that of a group or a clone, and still have an orphan.
                found => match found.and_then(|_| self.orphan_named(&entry.id)) {
                    Some(orphan) => orphan,
                    None => self.add_orphan(entry),
                },
            }
        };
        self[owner].state.history_id = Some(&entry.id);
        owner
    }

    fn orphan_named(&self, id: &str) -> Option<ResourceId> {
        let mut roots = self.roots.iter().copied();
        roots.rfind(|&root| matches!(self[root].kind, Kind::Removed(_)) && self[root].id == id)
    }

    fn member_at(&self, instance: ResourceId, position: usize) -> ResourceId {
        self[instance].children.get(position).copied().unwrap_or(instance)
    }

    fn free_instance(&self, clone: ResourceId, position: usize, node: NodeId) -> Option<ResourceId> {
        let mut local: Option<ResourceId> = None;
        let mut inactive: Option<ResourceId> = None;
        let mut is_duplicate = false;
        for &instance in &self[clone].children {
            let member = self.member_at(instance, position);
            match self.occupied_node(instance) {
                Some(occupied) if occupied != node => {}
                Some(_) if self[member].is_active() => is_duplicate = true,
                Some(_) => {
                    local = Some(instance);
                    break;
                }
                None if inactive.is_none() && !self[instance].state.is_blocked => inactive = Some(instance),
                None => {}
            }
        }
        let instance = local.or(inactive.filter(|_| !is_duplicate))?;
        // An instance that needs no fencing may start elsewhere at once, so a lost node must not hold its number.
        let must_yield = !self[self.member_at(instance, position)].needs_fencing()
            && !self[node].is_clean()
            && self.clone_max(clone) != self.nodes.len();
        (!must_yield).then_some(instance)
    }

    /// The node on which any part of the instance is active or has an action in progress.
    fn occupied_node(&self, instance: ResourceId) -> Option<NodeId> {
        let own = self[instance]
            .state
            .running_on
            .first()
            .copied()
            .or(self[instance].state.pending.map(|(_, node)| node));
        own.or_else(|| self[instance].children.iter().find_map(|&member| self.occupied_node(member)))
    }
}
