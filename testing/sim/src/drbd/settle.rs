//! The end of a run: removes all faults, waits for the pair to resync, and runs the final checks.

use crate::drbd::check;
use crate::drbd::disk::Failures;
use crate::drbd::node::Node;
use crate::drbd::world::World;
use crate::world::S;

/// The current UUID of freshly created metadata.
const JUST_CREATED: u64 = 4;

impl World {
    pub(crate) fn stuck(&mut self, what: &str) {
        if self.fault.is_none() {
            let states: Vec<String> =
                self.nodes.iter().map(|n| format!("cs:{} ds:{}", n.connection(), n.disk_state())).collect();
            self.expect(Err((
                "the_pair_comes_together",
                format!("{what} does not end: {}", states.join(" | ")),
            )));
        }
    }

    /// Stops injecting faults, repairs the simulated pair, and waits until it is in sync and idle.
    pub(crate) fn settle(&mut self) {
        for node in &mut self.nodes {
            node.disk.failures = Failures::default();
        }
        self.handlers_refuse = false;
        if self.plan.net.allow_two_primaries {
            // A corrupted packet drops the connection, which for two Primaries means a split brain.
            self.plan.altered_per_10000 = 0;
        }
        self.heal_network();
        let timeout = self.sync_timeout();
        for _ in 0..4 {
            self.repair();
            self.retry_first_promotion();
            if self.fault.is_some() || self.run_until(timeout, |w| w.was_in_sync) {
                break;
            }
        }
        if !self.was_in_sync {
            return self.stuck("the last sync");
        }
        self.ensure_primary();
        self.run_for(S);
        self.stop_work();
        if !self.run_until(30 * S, |w| w.work.pending() == 0) && self.fault.is_none() {
            let left = self.work.pending();
            return self.expect(Err(("requests_complete", format!("{left} requests are never answered"))));
        }
        // With one Primary, a connection that a corrupted packet dropped recovers by itself.
        self.run_until(timeout, |w| w.was_in_sync);
        // Leave time for the last epoch to be closed as idle, and for its flush.
        self.run_for(2 * S);
        // Idle extents may be dropped from the activity log at any time.
        self.run_until(S, |w| w.nodes.iter().all(|n| n.disk.busy() == 0));
    }

    /// Promotes a simulated DRBD node again at the end of a run if both disks still have freshly created
    /// metadata. That happens when a disk failure prevented the initial promotion or lost the superblock that
    /// recorded it.
    fn retry_first_promotion(&mut self) {
        let untouched = |n: &Node| n.device().is_some_and(|d| d.uuids[0] & !1 == JUST_CREATED);
        if self.fault.is_some() || !self.nodes.iter().all(untouched) {
            return;
        }
        if self.work.acked != 0 {
            let acked = self.work.acked;
            return self.expect(Err((
                "an_acknowledged_write_has_a_generation",
                format!("{acked} writes were acknowledged, and both disks are as just created"),
            )));
        }
        if let Some(node) = self.primary() {
            self.demote(node);
        }
        self.model = None;
        self.orphaned_writes = Default::default();
        self.promote(0, true);
    }

    /// Checks the idle simulated pair: the disks are identical and hold every acknowledged write that no
    /// fault could have lost, and no buffer, lock or request has leaked.
    pub(crate) fn inspect(&mut self) {
        if self.fault.is_some() {
            return;
        }
        if !self.was_in_sync {
            return self.stuck("a quiet minute");
        }
        self.expect(check::disks_are_identical(&self.nodes[0], &self.nodes[1]));
        if self.found_altered > self.altered {
            let found = self.found_altered;
            let altered = self.altered;
            self.expect(Err(("only_what_changed_is_refused", format!("{altered} changed, {found} refused"))));
        }
        for node in 0..2 {
            if let Some(model) = &mut self.model {
                let checked = check::disk_holds_promises(model, &self.nodes[node], node);
                self.expect(checked);
            }
            self.expect(check::nothing_is_kept_when_idle(&self.nodes[node], node));
        }
    }
}
