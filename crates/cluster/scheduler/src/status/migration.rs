//! Where a live migration has left a resource.
//!
//! A migration is `migrate_to` on the source, `migrate_from` on the target, and a stop on the source. If it was
//! interrupted or has failed, the resource counts as active on each of the two nodes that has no later record.

use cluster_model::{ExecutionStatus, OperationRecord, Role, exit_code};

use super::records::is_newer;
use super::replay::Replay;
use crate::cluster::{Demand, NodeId};

/// One of the two nodes of a migration.
struct End<'a> {
    /// `None` unless it is online.
    node: Option<NodeId>,
    records: &'a [OperationRecord],
}

impl<'a> End<'a> {
    fn step(&self, action: &str, of: &OperationRecord) -> Option<&'a OperationRecord> {
        self.records.iter().find(|record| record.action == action && record.migration == of.migration)
    }

    fn is_unknown(&self) -> bool {
        self.records.iter().all(|record| record.exit_code == exit_code::UNKNOWN)
    }

    fn has_acted_since(&self, event: &OperationRecord, is_own: bool) -> bool {
        self.records.iter().any(|record| {
            matches!(&*record.action, "start" | "stop" | "migrate_to" | "migrate_from")
                && is_newer(record, event, is_own)
        })
    }

    /// Compares with its own step of the migration if there is one, because call ids are more exact than times.
    fn has_newer_state(&self, own_step: Option<&OperationRecord>, other_step: &OperationRecord) -> bool {
        let event = own_step.unwrap_or(other_step);
        let found_stopped = |record: &OperationRecord| {
            record.action == "monitor"
                && record.exit_code == exit_code::NOT_RUNNING
                && is_newer(record, event, own_step.is_some())
        };
        self.has_acted_since(event, own_step.is_some()) || self.records.iter().any(found_stopped)
    }
}

impl<'a> Replay<'_, 'a> {
    /// `record` is a successful `migrate_to`.
    pub(super) fn apply_migration(&mut self, record: &'a OperationRecord) {
        let Some((source, target)) = self.ends(record) else { return };
        let arrival = target.step("migrate_from", record);
        let has_source_moved_on = source.has_acted_since(record, true);
        let has_target_moved_on = target.has_newer_state(arrival, record);
        if has_source_moved_on && (arrival.is_some() || has_target_moved_on) {
            return;
        }
        if arrival.is_some_and(is_success) {
            self.role = Some(Role::Stopped);
            return self.cluster[self.resource].state.demand(Demand::StopAfterMigration(self.node));
        }
        self.role = Some(Role::Started);
        let has_arrival_failed = arrival.is_some_and(|step| step.execution != ExecutionStatus::Pending);
        if !has_arrival_failed && target.node.is_some() && target.is_unknown() {
            // The probe of the target will tell.
            return;
        }
        match target.node.filter(|_| !has_target_moved_on) {
            Some(target) => {
                self.cluster.mark_active(self.resource, target);
                if !has_arrival_failed && source.node.is_some() {
                    self.cluster[self.resource].state.partial_migration = Some((self.node, target));
                }
            }
            None if has_source_moved_on => {}
            None => {
                self.cluster[self.resource].state.is_failed = true;
                self.cluster[self.resource].state.needs_full_recovery = true;
                self.cluster[self.resource].state.allows_migration = false;
            }
        }
    }

    pub(super) fn apply_failed_migration(&mut self, record: &'a OperationRecord) {
        let Some((source, target)) = self.ends(record) else { return };
        self.role = Some(Role::Started);
        let is_departure = record.action == "migrate_to";
        let (other, action) = if is_departure { (&target, "migrate_from") } else { (&source, "migrate_to") };
        let step = other.step(action, record).filter(|step| is_success(step));
        if !other.is_unknown() && !other.has_newer_state(step, record) {
            if let Some(node) = other.node {
                self.cluster.mark_active(self.resource, node);
            }
        } else if is_departure && !source.has_acted_since(record, true) {
            self.cluster[self.resource].state.demand(Demand::StopAfterMigration(self.node));
        }
    }

    fn ends(&self, record: &OperationRecord) -> Option<(End<'a>, End<'a>)> {
        let (source, target) = record.migration.as_ref()?;
        let id = self.cluster[self.resource].agent_id();
        let end = |name: &str| {
            let node = self.cluster.find_node(name);
            let mut histories =
                node.and_then(|node| self.cluster[node].status).into_iter().flat_map(|own| &own.resources);
            End {
                node: node.filter(|&node| self.cluster[node].is_online),
                records: histories
                    .find(|history| history.id == id)
                    .map_or(&[], |history| &history.operations),
            }
        };
        Some((end(source), end(target)))
    }
}

fn is_success(record: &OperationRecord) -> bool {
    record.execution == ExecutionStatus::Done && record.exit_code == exit_code::SUCCESS
}
