//! Phase 1: what the status says about nodes and resources.
//!
//! A node's membership decides whether it is online or must be fenced. Each resource's history on each node is
//! then replayed from its oldest record, which yields the role there and the recovery that its failures call for.

mod digests;
mod failures;
mod instances;
mod migration;
mod nodes;
mod records;
mod replay;
mod shutdown_locks;

use cluster_model::{Configuration, MultipleActive, ResourceHistory, Role, Score, Status};

use crate::cluster::{Cause, Cluster, Demand, Detail, History, NodeId, ResourceId};
pub use digests::Drift;
use failures::Recovery;
use replay::Replay;

pub fn interpret<'a>(
    configuration: &'a Configuration,
    status: &'a Status,
    now_s: i64,
    detail: Detail,
) -> Cluster<'a> {
    let mut cluster = Cluster::new(configuration, status, nodes::read(configuration, status), now_s, detail);
    nodes::apply_pending_timeout(&mut cluster);
    nodes::apply_suicide_policy(&mut cluster);
    for state in &status.nodes {
        let is_own = |node: &NodeId| cluster[*node].status.is_some_and(|own| std::ptr::eq(own, state));
        let Some(node) = cluster.node_ids().find(is_own) else { continue };
        // Without fencing, a node that is gone is assumed to run nothing.
        if cluster[node].is_online || configuration.options.is_fencing_enabled {
            for entry in state.resources.iter().filter(|entry| !entry.operations.is_empty()) {
                cluster.read_history(node, entry);
            }
        }
    }
    for resource in cluster.resource_ids() {
        if cluster[resource].state.role == Role::Started && cluster.root(resource).is_promotable() {
            cluster[resource].state.role = Role::Unpromoted;
        }
        // An interrupted migration may have left it on a target that has no record of it.
        if cluster[resource].is_primitive() && cluster[resource].state.role == Role::Stopped {
            for node in cluster[resource].state.running_on.clone() {
                cluster[resource].state.demand(Demand::Stop(node));
            }
        }
    }
    cluster.read_shutdown_locks();
    cluster
}

impl<'a> Cluster<'a> {
    fn read_history(&mut self, node: NodeId, entry: &'a ResourceHistory) {
        let resource = self.owner_of(node, entry);
        let records = records::in_order(&entry.operations);
        let mut replay = Replay::new(self, resource, node, entry);
        for record in &records {
            replay.apply(record);
        }
        let Replay { role, recovery, expired, .. } = replay;
        let current = records::since_last_start(&records).to_vec();
        self.histories.push(History { resource, node, entry, current, expired });
        if role.is_some() {
            self.mark_known(resource, node);
        }
        if role == Some(Role::Stopped) && self.root(resource).is_promotable() {
            let name = self[resource].name;
            self[node].stopped_promotables.insert(name);
        }
        self.conclude(resource, node, role.unwrap_or(Role::Stopped), recovery);
        if let Some(limit) = self.target_role(resource) {
            self[resource].assignment.next_role =
                Some(self[resource].assignment.next_role.map_or(limit, |role| role.min(limit)));
        }
    }

    fn mark_known(&mut self, resource: ResourceId, node: NodeId) {
        for holder in [Some(resource), self[resource].parent, Some(self[resource].root)].into_iter().flatten()
        {
            if !self[holder].state.known_on.contains(&node) {
                self[holder].state.known_on.push(node);
            }
        }
    }

    /// Applies the result of one node's history.
    fn conclude(&mut self, resource: ResourceId, node: NodeId, role: Role, recovery: Recovery<'a>) {
        let is_active = role > Role::Stopped;
        self[resource].state.role = self[resource].state.role.max(role);
        if is_active
            && !self[node].is_online
            && !self[node].is_in_maintenance
            && self[resource].state.is_managed
        {
            let reason = format!("{} is thought to be active there", self[resource].id);
            self[node].mark_unclean(reason);
        }
        // Fencing recovers everything on the node.
        let recovery = if self[node].is_unclean() { Recovery::NONE } else { recovery };
        self.recover(resource, node, is_active, recovery);
        if is_active {
            self.mark_active(resource, node);
            self[resource].state.is_failed |= recovery.is_needed();
            self[resource].state.needs_full_recovery |= recovery.needs_stop();
        } else if self[resource].state.history_id.is_some_and(|id| id.contains(':')) {
            self[resource].state.history_id = None;
        }
    }

    fn mark_active(&mut self, resource: ResourceId, node: NodeId) {
        if self[resource].state.running_on.contains(&node) {
            return;
        }
        self[resource].state.running_on.push(node);
        if self[node].is_in_maintenance {
            self[resource].state.is_managed = false;
            self[resource].state.is_in_maintenance = true;
        }
        if !self[resource].state.is_managed {
            self.add_score(resource, node, Score::INFINITY, Cause::Unmanaged);
        } else if self.is_multiply_active(resource) {
            self.apply_multiple_active(resource);
        }
        if self[resource].state.is_managed || self[node].is_online {
            for holder in [self[resource].parent, Some(self[resource].root)].into_iter().flatten() {
                if !self[holder].state.running_on.contains(&node) {
                    self[holder].state.running_on.push(node);
                    if !self[holder].state.is_managed && self[resource].state.is_managed {
                        self.add_score(holder, node, Score::INFINITY, Cause::Unmanaged);
                    }
                }
            }
        }
    }

    fn apply_multiple_active(&mut self, resource: ResourceId) {
        match self[resource].options.multiple_active {
            MultipleActive::StopOnly => self.ban_everywhere(resource, Cause::MultipleActive),
            MultipleActive::Block => {
                let group = self[resource].parent.filter(|&parent| {
                    self[parent].is_group() && self[parent].options.multiple_active == MultipleActive::Block
                });
                for member in self.primitives(group.unwrap_or(resource)) {
                    self[member].state.block();
                }
            }
            MultipleActive::StopStart | MultipleActive::StopUnexpected => {}
        }
    }
}
