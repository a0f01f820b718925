//! `shutdown-lock`: a resource waits for the node that was shut down with it.

use cluster_model::ResourceHistory;

use crate::cluster::{Cause, Cluster, Demand, NodeId, ResourceId};

impl Cluster<'_> {
    /// Reads the locks of the status, and has those deleted that are over.
    pub(super) fn read_shutdown_locks(&mut self) {
        if !self.configuration.options.locks_at_shutdown {
            return;
        }
        for node in self.node_ids() {
            for entry in self[node].status.into_iter().flat_map(|status| &status.resources) {
                self.read_shutdown_lock(node, entry);
            }
        }
    }

    fn read_shutdown_lock(&mut self, node: NodeId, entry: &ResourceHistory) {
        let Some(since_s) = entry.locked_since_s else { return };
        let Some(resource) = self.find(&entry.id).filter(|&own| self.is_lockable(own)) else { return };
        let expiry_s = self.configuration.options.shutdown_lock_expiry_s(since_s);
        let is_active = self[resource].is_active() && self.node_shutting_down(resource) != Some(node);
        if is_active || expiry_s.is_some_and(|expiry_s| expiry_s <= self.now_s) {
            return self[resource].state.demand(Demand::Unlock(node));
        }
        expiry_s.into_iter().for_each(|expiry_s| self.recheck_at(expiry_s));
        self.shutdown_locks.insert(resource, node);
    }

    /// Bans each locked resource, and each that is about to be locked, from all other nodes.
    pub fn apply_shutdown_locks(&mut self) {
        if !self.configuration.options.locks_at_shutdown {
            return;
        }
        for resource in self.resource_ids() {
            let home =
                self.shutdown_locks.get(&resource).copied().or_else(|| self.node_shutting_down(resource));
            let Some(home) = home.filter(|_| self.is_lockable(resource)) else { continue };
            for node in self.node_ids().filter(|&node| node != home) {
                self.ban(resource, node, Cause::ShutdownLock(home));
            }
        }
    }

    fn is_lockable(&self, resource: ResourceId) -> bool {
        self[resource].primitive().is_some()
            && !self[resource].is_fence_device()
            && !self.root(resource).is_clone()
    }

    /// The only node on which the resource is active, if that shuts down cleanly.
    fn node_shutting_down(&self, resource: ResourceId) -> Option<NodeId> {
        let [node] = self[resource].state.running_on[..] else { return None };
        (self[node].is_shutting_down && !self[node].is_unclean()).then_some(node)
    }
}
