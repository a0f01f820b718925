//! Reacts to differences between what runs and what is configured: a changed agent, changed parameters, removed
//! operations and removed resources.

use cluster_model::{ExecutionStatus, OperationRecord, Score};

use super::recurring::Monitor;
use super::{DEMOTE, Plan, Reason, START, STOP, Task};
use crate::cluster::{History, NodeId, ResourceId, State};
use crate::ordering::Link;
use crate::status::Drift;

const CHANGED: Reason = Reason::Text("resource definition change");

impl<'a> Plan<'a> {
    pub(super) fn react_to_changed_definitions(&mut self) {
        for history in std::mem::take(&mut self.cluster.histories) {
            let History { resource, node, .. } = history;
            if !self.cluster[node].is_online {
                continue;
            }
            let recurring = history
                .current
                .iter()
                .filter(|own| own.interval_ms > 0 && own.execution != ExecutionStatus::Pending);
            self.monitors[resource.0].extend(recurring.map(|record| Monitor {
                node,
                name: &record.action,
                interval_ms: record.interval_ms,
                is_outdated: false,
            }));
            if self.cluster[node].is_available() || self.cluster[node].is_in_maintenance {
                self.compare_history(&history);
            }
        }
    }

    fn compare_history(&mut self, history: &History<'a>) {
        let History { resource, node, .. } = *history;
        let own = &self.cluster[resource];
        // Old Pacemakers left histories under several instance numbers on a node.
        let is_active = own.state.running_on.contains(&node)
            && own.state.history_id.is_none_or(|id| id == history.entry.id);
        if own.state.is_orphan && own.is_unique {
            return self.delete_history(resource, node);
        }
        if own.state.is_orphan && is_active {
            return;
        }
        if own.agent() != Some(&history.entry.agent) {
            self.unfence_for_device(resource, node, "Device definition changed");
            if is_active {
                self.want(resource, STOP, Some(node), true);
                self.cluster[resource].state.is_start_pending = true;
            }
            self.delete_history(resource, node);
        }
        if !is_active {
            return;
        }
        for &record in &history.current {
            let is_paused =
                self.cluster[resource].state.is_in_maintenance || self.cluster[node].is_in_maintenance;
            let has_changed = match &*record.action {
                _ if record.interval_ms > 0 && is_paused => {
                    self.cancel(resource, node, record);
                    false
                }
                _ if record.interval_ms > 0 => self.compare_recurring(history, record),
                "monitor" | "start" | "promote" | "migrate_from" => {
                    self.compare_activation(resource, node, record)
                }
                _ => false,
            };
            if has_changed && self.cluster.fail_count(resource, node) != Score::ZERO {
                self.want(resource, Task::ClearFailures, Some(node), true);
            }
        }
    }

    fn drift(&self, resource: ResourceId, node: NodeId, record: &OperationRecord) -> Drift {
        match self.cluster.drift(resource, node, record) {
            Drift::None => Drift::None,
            _ if self.cluster.differs_only_in_secrets(resource, node, record) => Drift::None,
            drift => drift,
        }
    }

    fn compare_recurring(&mut self, history: &History<'a>, record: &'a OperationRecord) -> bool {
        let History { resource, node, .. } = *history;
        if self.cluster[resource].operation(&record.action, record.interval_ms).is_none() {
            if self.cluster.configuration.options.stops_orphan_actions {
                self.cancel(resource, node, record);
            }
            return true;
        }
        let has_changed = self.drift(resource, node, record) != Drift::None;
        if has_changed {
            self.unfence_for_device(resource, node, "Device parameters changed (reschedule)");
        }
        if has_changed || history.expired.contains(&record) {
            for monitor in &mut self.monitors[resource.0] {
                monitor.is_outdated |= monitor.node == node && monitor.interval_ms == record.interval_ms;
            }
        }
        has_changed
    }

    fn compare_activation(&mut self, resource: ResourceId, node: NodeId, record: &OperationRecord) -> bool {
        match self.drift(resource, node, record) {
            Drift::None => return false,
            Drift::Reloadable => {
                self.unfence_for_device(resource, node, "Device parameters changed (reload)");
                self.reload(resource, node);
            }
            Drift::NeedsRestart => {
                self.unfence_for_device(resource, node, "Device parameters changed");
                let start = self.want(resource, START, self.cluster[resource].assignment.node, true);
                self[start].reason.get_or_insert(CHANGED);
            }
        }
        true
    }

    fn reload(&mut self, resource: ResourceId, node: NodeId) {
        let State { is_managed, is_failed, is_start_pending, .. } = self.cluster[resource].state;
        if !is_managed || is_failed {
            return;
        }
        if is_start_pending {
            self.want(resource, STOP, Some(node), true);
        } else {
            let reload = self.want(resource, Task::Reload, Some(node), true);
            self[reload].reason = Some(CHANGED);
            for task in [STOP, DEMOTE] {
                self.order(reload, (resource, task), Link::SEQUENCE | Link::SUPERSEDES_FIRST);
            }
        }
    }

    fn cancel(&mut self, resource: ResourceId, node: NodeId, record: &'a OperationRecord) {
        let cancel = self.want(resource, Task::Cancel(&record.action, record.interval_ms), Some(node), true);
        self.order((resource, STOP), cancel, Link::SEQUENCE);
    }

    /// A failed resource keeps its history until the administrator has seen it.
    fn delete_history(&mut self, resource: ResourceId, node: NodeId) {
        if !self.cluster[resource].state.is_failed && self.cluster[node].is_clean() {
            let delete = self.want(resource, Task::DeleteHistory, Some(node), true);
            // Any instance of an anonymous clone may be the next to use this history.
            for user in self.cluster.primitives(self.cluster.with_equals(resource)) {
                if self.cluster[user].name == self.cluster[resource].name {
                    self.order((user, STOP), delete, Link::SEQUENCE);
                    self.order(delete, (user, START), Link::SEQUENCE);
                }
            }
        }
    }
}
