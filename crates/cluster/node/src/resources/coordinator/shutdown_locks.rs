//! The coordinator keeps the shutdown locks current, and equal on all members.

use cluster_controller::LockedMember;
use cluster_model::Configuration;

use super::Term;
use crate::resources::message::CoordinatorMessage;
use crate::resources::now;

impl Term<'_> {
    /// Returns whether all members have the locks. Until then nothing may be stopped: the node that shuts down may be
    /// this one, and its successor would start the resources elsewhere.
    pub(super) fn share_shutdown_locks(&mut self, configuration: &Configuration) -> bool {
        let absences = self.pooled_states(configuration.options.is_in_maintenance);
        let current = self.followers.iter().filter(|(_, follower)| !follower.is_evicted);
        let members = current.filter_map(|(name, follower)| {
            let latest = self.controller.latest(name)?;
            let is_shutting_down = follower.shutdown.is_shutting_down;
            Some((name.as_str(), LockedMember { report: &latest.report, is_shutting_down }))
        });
        self.shutdown_locks.update(configuration, &members.collect(), &absences, now().unix_s);
        self.controller.set_shutdown_locks(self.shutdown_locks.locks());
        let mut is_agreed = true;
        for follower in self.followers.values_mut() {
            if follower.shutdown.locks != self.shutdown_locks {
                is_agreed &= follower.is_evicted;
                if follower.sent_locks.as_ref() != Some(&self.shutdown_locks) {
                    follower.sent_locks = Some(self.shutdown_locks.clone());
                    follower.send(&CoordinatorMessage::ShutdownLocks(self.shutdown_locks.clone()));
                }
            }
        }
        is_agreed
    }

    /// Returns whether a cleanup of this resource on this node can be about a lock.
    pub(super) fn release_shutdown_lock(&mut self, resource: &str, node: &str) -> bool {
        let Some(configuration) = self.cib.as_ref().map(|cib| cib.configuration()) else { return false };
        let primitives = configuration.primitives_of(resource);
        self.shutdown_locks.release(primitives, node, now().unix_s);
        configuration.options.locks_at_shutdown
            && !primitives.is_empty()
            && configuration.node(node).is_some()
    }
}
