//! Starts and cancels recurring operations.
//!
//! A stop ends the recurring operations on its node, so only a change of role or of configuration needs a cancel.

use cluster_model::{Operation, Role, exit_code};

use super::{ActionId, DEMOTE, PROMOTE, Plan, START, STOP, Task};
use crate::cluster::{NodeId, ResourceId, State};
use crate::ordering::Link;

/// A recurring operation that is active on a node.
#[derive(Clone, Copy)]
pub struct Monitor<'a> {
    pub node: NodeId,
    pub name: &'a str,
    pub interval_ms: u64,
    /// It must be started anew.
    pub is_outdated: bool,
}

/// Identifies a recurring operation among those of a resource.
#[derive(Clone, Copy, Eq, PartialEq)]
struct OperationKey<'a> {
    name: &'a str,
    interval_ms: u64,
}

impl<'a> Plan<'a> {
    pub(super) fn add_recurring_actions(&mut self, resource: ResourceId) {
        let own = &self.cluster[resource];
        if own.state.is_blocked || own.state.is_in_maintenance {
            return;
        }
        let runs = own.assignment.next_role != Some(Role::Stopped) || !own.state.is_managed;
        let host = own.assignment.node.filter(|&node| runs && !self.cluster[node].is_in_maintenance);
        let start = host.map(|node| (self.want(resource, START, host, false), node));
        let mut seen = Vec::new();
        for operation in self.cluster[resource].operations() {
            let interval_ms = operation.interval.as_millis().try_into().unwrap_or(u64::MAX);
            let key = OperationKey { name: &operation.name, interval_ms };
            if key.interval_ms == 0
                || matches!(key.name, "start" | "stop" | "promote" | "demote")
                || seen.contains(&key)
            {
                continue;
            }
            seen.push(key);
            if operation.role == Some(Role::Stopped) {
                self.watch_inactive(resource, key);
            } else if let Some((start, node)) = start {
                self.watch_active(resource, operation, key, start, node);
            }
        }
    }

    fn monitor(&self, resource: ResourceId, node: NodeId, key: OperationKey<'_>) -> Option<Monitor<'a>> {
        let mut monitors = self.monitors[resource.0].iter().copied();
        monitors.find(|monitor| {
            monitor.node == node && monitor.name == key.name && monitor.interval_ms == key.interval_ms
        })
    }

    fn watch_active(
        &mut self,
        resource: ResourceId,
        operation: &Operation,
        key: OperationKey<'a>,
        start: ActionId,
        node: NodeId,
    ) {
        let State { role, is_managed, .. } = self.cluster[resource].state;
        let next_role = self.cluster[resource].assignment.next_role;
        let surviving = self.monitor(resource, node, key).filter(|_| !self[start].is_required);
        let is_promoted = next_role == Some(Role::Promoted);
        if operation.role.map_or(is_promoted, |own| Some(own) != next_role) {
            if surviving.is_some() {
                let cancel = self.want(resource, Task::Cancel(key.name, key.interval_ms), Some(node), true);
                let change = if role == Role::Promoted { DEMOTE } else { PROMOTE };
                self.order(cancel, (resource, change), Link::NEEDS_FIRST);
            }
            return;
        }
        let is_required = surviving.is_none_or(|monitor| monitor.is_outdated);
        let monitor =
            self.want(resource, Task::Recurring(key.name, key.interval_ms), Some(node), is_required);
        self[monitor].is_runnable &= self[start].is_runnable && self.cluster[node].is_clean();
        if is_promoted {
            self[monitor].expected_code = exit_code::RUNNING_PROMOTED;
        }
        if is_managed {
            for task in [START, Task::Reload] {
                self.order((resource, task), monitor, Link::REQUIRES_THEN | Link::NEEDS_FIRST);
            }
            if is_promoted || role == Role::Promoted {
                let change = if is_promoted { PROMOTE } else { DEMOTE };
                self.order((resource, change), monitor, Link::SEQUENCE | Link::NEEDS_FIRST);
            }
        }
    }

    /// A monitor for the role `Stopped` runs on every node but the resource's own.
    fn watch_inactive(&mut self, resource: ResourceId, key: OperationKey<'a>) {
        let own = &self.cluster[resource];
        let host = own.assignment.node;
        let is_managed = own.state.is_managed;
        if !own.is_unique {
            return;
        }
        for node in self.cluster.node_ids() {
            let existing = self.monitor(resource, node, key);
            if Some(node) == host {
                if existing.is_some() {
                    let cancel = self.want(resource, Task::Cancel(key.name, key.interval_ms), host, true);
                    self.order(cancel, (resource, START), Link::NEEDS_FIRST);
                }
                continue;
            }
            let is_required = existing.is_none_or(|monitor| monitor.is_outdated);
            let monitor =
                self.want(resource, Task::Recurring(key.name, key.interval_ms), Some(node), is_required);
            self[monitor].expected_code = exit_code::NOT_RUNNING;
            self[monitor].is_runnable &=
                self.cluster[node].is_clean() && !self.cluster[node].is_in_maintenance;
            if let Some(probe) = self.find(resource, Task::Probe, Some(node))
                && is_managed
            {
                self.connect(probe, monitor, Link::NEEDS_FIRST);
            }
            if let Some(stop) = self.find(resource, STOP, Some(node)) {
                self[monitor].is_runnable &= self[stop].is_runnable;
                if is_managed {
                    self.connect(stop, monitor, Link::REQUIRES_THEN | Link::NEEDS_FIRST);
                }
            }
        }
    }
}
