//! Probes each primitive on every online node that does not know its state.

use cluster_model::{Role, exit_code};

use super::{Plan, START, Task};
use crate::cluster::{NodeId, ResourceId};
use crate::ordering::Link;

impl<'a> Plan<'a> {
    pub(super) fn add_probes(&mut self) {
        if !self.cluster.configuration.options.probes_at_startup {
            return;
        }
        for node in self.cluster.node_ids() {
            if self.cluster[node].is_clean() {
                for index in 0..self.cluster.roots.len() {
                    self.probe(self.cluster.roots[index], node);
                }
            }
        }
    }

    fn probe(&mut self, resource: ResourceId, node: NodeId) {
        let own = &self.cluster[resource];
        if own.is_clone() && !own.is_unique {
            // One instance stands for all.
            let instances = || own.children.iter().copied();
            let known = instances().find(|&one| self.cluster[one].state.known_on.contains(&node));
            let assigned = || instances().find(|&one| self.cluster.location(one) == Some(node));
            if let Some(instance) = known.or_else(assigned).or(instances().next()) {
                self.probe(instance, node);
            }
        } else if !own.is_primitive() {
            for index in 0..own.children.len() {
                self.probe(self.cluster[resource].children[index], node);
            }
        } else if !(own.state.known_on.contains(&node)
            || own.state.is_orphan
            || own.container.is_some()
            || own.preferences.undiscovered_on.contains(&node)
            || self.cluster.is_outside_exclusive_nodes(resource, node))
        {
            self.add_probe(resource, node);
        }
    }

    fn add_probe(&mut self, resource: ResourceId, node: NodeId) {
        let probe = self.add(Some(resource), Task::Probe, Some(node));
        let own = &self.cluster[resource];
        let gate = if self.cluster.root(resource).is_clone() { own.root } else { resource };
        self[probe].expected_code = match own.state.role {
            _ if !own.state.running_on.contains(&node) => exit_code::NOT_RUNNING,
            Role::Promoted => exit_code::RUNNING_PROMOTED,
            _ => exit_code::SUCCESS,
        };
        self[probe].is_required = true;
        self[probe].is_runnable = !self.cluster[node].is_pending;
        self.await_unfencing(probe, Link::SEQUENCE);
        // A probe that cannot run prevents a first start, but does not stop what is active.
        let prevents_start = !self[probe].is_runnable && !self.cluster[gate].is_active();
        self.order(
            probe,
            (gate, START),
            if prevents_start { Link::SEQUENCE | Link::NEEDS_FIRST } else { Link::SEQUENCE },
        );
        self.order(probe, (gate, Task::Reload), Link::SEQUENCE);
    }
}
