//! When shutdown locks begin and end.

use std::collections::BTreeMap;

use cluster_manager_api::{Condition, Level, Report, ShutdownLock, ShutdownLocks};
use cluster_model::{Configuration, Primitive};
use serde::{Deserialize, Serialize};

use crate::holds::AbsenceState;

/// The cluster's locks. Every member keeps a copy in memory, for the next coordinator. As in Pacemaker, they are
/// gone once all nodes have stopped.
///
/// *Invariant:* each change raises the revision.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LockTable {
    revision: i64,
    locks: ShutdownLocks,
}

/// A member, as far as locks are concerned.
pub struct LockedMember<'a> {
    pub report: &'a Report,
    pub is_shutting_down: bool,
}

impl LockTable {
    pub fn locks(&self) -> &ShutdownLocks {
        &self.locks
    }

    /// Becomes `other` if that is newer.
    pub fn merge(&mut self, other: &Self) {
        if other.revision > self.revision {
            self.clone_from(other);
        }
    }

    /// Locks what is active only on a member that shuts down, and ends the locks that are over.
    pub fn update(
        &mut self,
        configuration: &Configuration,
        members: &BTreeMap<&str, LockedMember<'_>>,
        absences: &BTreeMap<String, AbsenceState>,
        now_s: i64,
    ) {
        let options = &configuration.options;
        let lock = |primitive: &Primitive| {
            let instances = members
                .iter()
                .filter_map(|(node, member)| Some((*node, member, member.report.get(&primitive.id)?)));
            let old = self.locks.get(&primitive.id);
            let mut active = Vec::new();
            for (node, member, instance) in instances {
                let is_home = old.is_some_and(|lock| lock.node == node);
                match instance.condition {
                    Condition::Stuck => return None,
                    Condition::Absent if is_home => return None,
                    _ if instance.level > Level::Stopped => active.push((node, member.is_shutting_down)),
                    _ => {}
                }
            }
            let lock = match active[..] {
                [] => old?.clone(),
                [(node, true)] => {
                    let new = || ShutdownLock { node: node.to_owned(), since_s: now_s };
                    return Some(old.filter(|lock| lock.node == node).cloned().unwrap_or_else(new));
                }
                _ => return None,
            };
            let has_failed =
                matches!(absences.get(&lock.node), Some(AbsenceState::Lost | AbsenceState::Fenced));
            let has_expired = options.shutdown_lock_expiry_s(lock.since_s).is_some_and(|at_s| at_s <= now_s);
            (!has_failed && !has_expired && configuration.node(&lock.node).is_some()).then_some(lock)
        };
        let plain = configuration
            .resources
            .iter()
            .filter(|own| options.locks_at_shutdown && own.as_clone().is_none());
        let lockable = plain.flat_map(|own| own.primitives()).filter(|own| !own.is_fence_device());
        let locks = lockable.filter_map(|primitive| Some((primitive.id.clone(), lock(primitive)?))).collect();
        self.replace(locks, now_s);
    }

    /// Ends the locks of these primitives on a node.
    pub fn release(&mut self, primitives: &[Primitive], node: &str, now_s: i64) {
        let mut locks = self.locks.clone();
        locks.retain(|id, lock| lock.node != node || primitives.iter().all(|primitive| primitive.id != *id));
        self.replace(locks, now_s);
    }

    /// With the time in it, the revision also exceeds that of a node that was cut off while all others restarted.
    fn replace(&mut self, locks: ShutdownLocks, now_s: i64) {
        if locks != self.locks {
            *self = Self { revision: self.revision.saturating_add(1).max(now_s), locks };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_manager_api::Instance;
    use cluster_model::{Node, Resource};

    use super::*;

    /// The state of `db` on `a`, which shuts down unless it is `back`, or that of an absent `a`.
    fn is_locked_after(steps: &str) -> bool {
        let mut configuration = Configuration::default();
        configuration.options.locks_at_shutdown = true;
        configuration.options.shutdown_lock_limit = Duration::from_secs(3);
        configuration.nodes.push(Node { name: "a".to_owned(), ..Node::default() });
        configuration
            .resources
            .push(Resource::Primitive(Primitive { id: "db".to_owned(), ..Primitive::default() }));
        let mut table = LockTable::default();
        for (step, now_s) in steps.split(' ').zip(0..) {
            let level =
                if step.ends_with("started") || step == "stuck" { Level::Started } else { Level::Stopped };
            let condition = if step == "stuck" { Condition::Stuck } else { Condition::Good };
            let report = [("db".to_owned(), Instance { level, condition, ..Instance::default() })].into();
            let absence = [("left", AbsenceState::Left), ("lost", AbsenceState::Lost)]
                .into_iter()
                .find(|(word, _)| *word == step);
            let member = LockedMember { report: &report, is_shutting_down: !step.starts_with("back") };
            let members = absence.is_none().then_some(("a", member)).into_iter().collect();
            let absences = absence.map(|(_, state)| ("a".to_owned(), state)).into_iter().collect();
            table.update(&configuration, &members, &absences, now_s);
            // Each step has a new coordinator.
            let previous = std::mem::take(&mut table);
            table.merge(&previous);
        }
        table.locks().contains_key("db")
    }

    #[test]
    fn a_lock_lasts_from_a_clean_shutdown_to_the_next_start() {
        for steps in
            ["started", "started stopped left", "started left back-stopped", "started left left left"]
        {
            assert!(is_locked_after(steps), "{steps}");
        }
        for steps in [
            "stopped left",
            "back-started left",
            "started stuck left",
            "started lost",
            "started left back-started",
            "started left left left left",
        ] {
            assert!(!is_locked_after(steps), "{steps}");
        }
    }
}
