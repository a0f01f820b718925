//! A primitive's stops, starts, role changes and migration.

use std::rc::Rc;

use cluster_model::{MultipleActive, NoQuorumPolicy, Requires, Role, Score};

use super::{DEMOTE, PROMOTE, Plan, Reason, START, STOP, Task};
use crate::cluster::{Demand, Kind, NodeId, ResourceId, State};
use crate::ordering::Link;

/// What a primitive needs before it can take its next role.
#[derive(Default)]
struct Course {
    must_restart: bool,
    must_promote_again: bool,
    migrates: bool,
    /// With `multiple-active=stop_unexpected`, the node on which it keeps running.
    spared: Option<NodeId>,
}

impl<'a> Plan<'a> {
    pub(super) fn add_demanded_actions(&mut self, resource: ResourceId) {
        for demand in self.cluster[resource].state.demands.clone() {
            let (task, node) = match demand {
                Demand::Stop(node) | Demand::StopAfterMigration(node) => (STOP, node),
                Demand::Demote(node) => (DEMOTE, node),
                Demand::ClearFailures(node) => (Task::ClearFailures, node),
                Demand::Unlock(node) => {
                    // It only changes the status, so the node may be offline.
                    let unlock = self.add(Some(resource), Task::Unlock, Some(node));
                    self[unlock].is_required = true;
                    continue;
                }
            };
            let action = self.want(resource, task, Some(node), true);
            self[action].ends_migration |= demand == Demand::StopAfterMigration(node);
        }
        let is_removed = matches!(self.cluster[resource].kind, Kind::Removed(_));
        if is_removed && self.cluster.configuration.options.stops_orphan_resources {
            for node in self.cluster.node_ids() {
                if self.cluster[node].is_online && self.cluster.fail_count(resource, node) != Score::ZERO {
                    let clear = self.want(resource, Task::ClearFailures, Some(node), true);
                    self.order(clear, (resource, STOP), Link::SEQUENCE);
                }
            }
        }
    }

    pub(super) fn add_primitive_actions(&mut self, resource: ResourceId) {
        let next_role = self.final_role(resource);
        self.cluster[resource].assignment.next_role = Some(next_role);
        let State { role, is_blocked, .. } = self.cluster[resource].state;
        let node = self.cluster[resource].assignment.node;
        let course = self.course(resource);
        if self.cluster[resource].state.is_start_pending {
            let start = self.want(resource, START, node, false);
            self[start].is_kept = true;
        }
        if role == Role::Promoted {
            self.demote(resource, course.must_restart, course.spared);
        }
        if role > Role::Stopped {
            self.stop(resource, course.must_restart, course.spared);
        }
        if role > Role::Stopped && role <= next_role && !is_blocked {
            self.start(resource, course.must_restart, course.spared);
            if role == Role::Promoted {
                self.promote(resource, course.must_restart || course.must_promote_again, course.spared);
            }
        }
        self.change_role(resource, role, next_role);
        self.add_recurring_actions(resource);
        if course.migrates {
            self.migrate(resource);
        }
    }

    fn final_role(&self, resource: ResourceId) -> Role {
        let own = &self.cluster[resource];
        let role = own.assignment.next_role.unwrap_or(if own.assignment.node.is_some() {
            Role::Started
        } else {
            Role::Stopped
        });
        let may_not_be_promoted = self.cluster.quorum_policy() == NoQuorumPolicy::Demote
            && own.requires > Requires::Nothing
            && own.state.is_managed;
        if may_not_be_promoted && own.state.role >= Role::Unpromoted {
            role.min(Role::Unpromoted)
        } else {
            role
        }
    }

    fn course(&mut self, resource: ResourceId) -> Course {
        let own = &self.cluster[resource];
        let path = self.cluster.current_node(resource).zip(own.assignment.node);
        let moves =
            path.is_some_and(|(from, to)| from != to) && own.assignment.next_role > Some(Role::Stopped);
        let is_fit = own.state.allows_migration
            && own.state.is_managed
            && !own.state.is_failed
            && !own.state.is_start_pending;
        let mut course = Course {
            must_restart: moves,
            migrates: moves && is_fit && path.is_some_and(|(from, _)| !self.cluster[from].is_unclean()),
            ..Course::default()
        };
        let has_required_start = || self.all(resource, START).any(|start| self[start].is_required);
        if !moves && own.state.is_failed {
            course.must_restart = own.state.needs_full_recovery;
            course.must_promote_again = own.assignment.next_role == Some(Role::Promoted);
        } else if !moves {
            course.must_restart = own.state.is_blocked
                || own.state.role > Role::Started && path.is_some() && has_required_start();
        }
        if own.state.partial_migration.is_some() {
            if !(course.migrates && own.state.running_on.len() == 2 && own.state.partial_migration == path) {
                course.must_restart = true;
                course.migrates = false;
                self.cluster[resource].state.partial_migration = None;
            }
        } else if self.cluster.is_multiply_active(resource) {
            let policy = own.options.multiple_active;
            course.must_restart |=
                matches!(policy, MultipleActive::StopStart | MultipleActive::StopUnexpected);
            course.spared = own.assignment.node.filter(|_| policy == MultipleActive::StopUnexpected);
            course.migrates = false;
            let warning = format!("{} is active on {} nodes", own.id, own.state.running_on.len());
            self.cluster.warn(warning);
        }
        course
    }

    fn change_role(&mut self, resource: ResourceId, role: Role, next_role: Role) {
        if role == next_role {
            return;
        }
        if role == Role::Promoted {
            self.demote(resource, true, None);
        }
        // Only an agent outside a promotable clone that claims to be promoted has to go back to `Started`.
        let is_reset = role > Role::Started && next_role == Role::Started;
        if next_role == Role::Stopped || is_reset {
            self.stop(resource, true, None);
        }
        if role == Role::Stopped || is_reset {
            self.start(resource, true, None);
        }
        if next_role == Role::Promoted {
            self.promote(resource, true, None);
        }
    }

    fn demote(&mut self, resource: ResourceId, is_required: bool, spared: Option<NodeId>) {
        for node in self.cluster[resource].state.running_on.clone() {
            if Some(node) != spared {
                self.want(resource, DEMOTE, Some(node), is_required);
            }
        }
    }

    fn stop(&mut self, resource: ResourceId, is_required: bool, spared: Option<NodeId>) {
        let arrival = self.cluster[resource].state.partial_migration.map(|(_, target)| target);
        for node in self.cluster[resource].state.running_on.clone() {
            if Some(node) == spared || Some(node) == arrival {
                continue;
            }
            let stop = self.want(resource, STOP, Some(node), is_required);
            if self.cluster[resource].assignment.node.is_none() {
                self[stop].reason = Some(Reason::Text("node availability"));
            } else if spared.is_some() {
                self[stop].reason = Some(Reason::Text("being multiply active"));
            }
            self[stop].is_runnable &= self.cluster[resource].state.is_managed;
            if self.cluster[resource].requires == Requires::Unfencing {
                let unfence = self.node_action(node, Task::Unfence);
                self.connect(stop, unfence, Link::INVERSE);
            }
        }
    }

    fn start(&mut self, resource: ResourceId, is_required: bool, spared: Option<NodeId>) {
        let node = self.cluster[resource].assignment.node;
        let start = self.want(resource, START, node, false);
        self.await_unfencing(start, Link::REQUIRES_THEN);
        self[start].is_required |= is_required && self[start].is_runnable;
        self[start].is_pseudo |= spared.is_some() && node == spared;
    }

    fn promote(&mut self, resource: ResourceId, is_required: bool, spared: Option<NodeId>) {
        let node = self.cluster[resource].assignment.node;
        if self.find(resource, START, node).is_none_or(|start| self[start].is_runnable) {
            let promote = self.want(resource, PROMOTE, node, is_required);
            self[promote].is_pseudo |= spared.is_some() && node == spared;
        } else if let Some(promote) = self.find(resource, PROMOTE, node) {
            self[promote].is_runnable = false;
        }
    }

    /// The migration replaces the start. If the orders rule it out, the stop and the start remain.
    fn migrate(&mut self, resource: ResourceId) {
        let Some((source, target)) =
            self.cluster.current_node(resource).zip(self.cluster[resource].assignment.node)
        else {
            return;
        };
        let start = self.want(resource, START, Some(target), false);
        let stop = self.want(resource, STOP, Some(source), false);
        let has_left = self.cluster[resource].state.partial_migration.is_some();
        let departure = (!has_left).then(|| self.want(resource, Task::MigrateTo, Some(source), false));
        let arrival = self.want(resource, Task::MigrateFrom, Some(target), false);
        let names = [("migrate_source", source), ("migrate_target", target)];
        let meta =
            Rc::new(names.map(|(key, node)| (key.to_owned(), self.cluster[node].name.to_owned())).into());
        for action in departure.into_iter().chain([arrival]) {
            self[action].meta.push(Rc::clone(&meta));
        }
        for action in departure.into_iter().chain([arrival, start, stop]) {
            self[action].is_migratable = true;
        }
        self[start].is_pseudo = true;
        let step = Link::SEQUENCE | Link::MIGRATION_STEP;
        self.order((resource, Task::Probe), departure.unwrap_or(arrival), Link::SEQUENCE);
        if let Some(departure) = departure {
            self.order(departure, arrival, step);
        }
        self.order(arrival, (resource, STOP), step);
        self.order(arrival, (resource, START), step | Link::REPLACES_THEN);
    }
}
