//! The last part of some runs: workers crash and are upgraded under two Primaries, whose applications must not notice.

use std::time::Duration;

use drbd_api::admin::ReplicationProtocol;
use drbd_api::status::ResourceStatus;
use drbd_engine::event::AdminCommand;
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::PROTOCOL_MAX;
use drbd_node::restart::{self, Policy, RECOVERY_MAX};

use crate::drbd::node::Node;
use crate::drbd::world::{VOLUME, World};
use crate::world::{MS, S};

/// How far the replacement of one node's worker has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    /// The worker is going to crash.
    Doomed,
    /// `lockstep upgrade` is going to run.
    Outdated,
    /// The old worker finishes the requests in flight, and then leaves its peer.
    Leaving,
    Gone,
    /// The new worker, which started at this time, waits to promote the volume.
    Waiting(u64),
    Serving,
}

impl World {
    /// Whether the pair can be made dual-primary, and has no random faults of its own.
    pub(crate) fn can_restart_primaries(&self) -> bool {
        self.plan.net.protocol == ReplicationProtocol::C && self.plan.protocol_max == [PROTOCOL_MAX; 2]
    }

    /// Promotes both nodes of a pair that is in sync, and replaces their workers a few times.
    pub(crate) fn restart_primaries(&mut self) {
        self.plan.net.allow_two_primaries = true;
        self.plan.altered_per_10000 = 0;
        for node in 0..2 {
            self.run_command(node, AdminCommand::NetOptions(self.plan.net.clone()));
        }
        // Packets that were corrupted earlier, and handlers, may still be under way.
        self.run_for(2 * S);
        self.await_sync();
        for node in 0..2 {
            if !self.nodes[node].is_primary() && !self.promote(node, false) {
                return self.stuck("the promotion of both nodes");
            }
        }
        self.is_spared = true;
        for _ in 0..self.rng.within(1, 4) {
            (0..2).for_each(|node| self.start_work(node));
            self.pause();
            self.stir();
            match self.rng.below(8) {
                0 if self.policy().fences => self.reset_connections(),
                1 if self.policy().fences => self.reboot_at_once(),
                _ => self.replace_workers(),
            }
            self.run_for(S);
            self.await_sync();
        }
        if !self.nodes.iter().all(Node::is_primary) {
            self.stuck("the return to two Primaries");
        }
    }

    fn await_sync(&mut self) {
        if !self.run_until(self.sync_timeout(), |w| w.was_in_sync) {
            self.stuck("the resync after a restart");
        }
    }

    fn policy(&self) -> Policy {
        Policy { fences: self.plan.disk.fencing != 0, allows_two_primaries: true }
    }

    fn status_of(&self, node: usize) -> Option<ResourceStatus> {
        self.nodes[node].driver.as_ref().map(|driver| driver.engine.status())
    }

    /// To the peer this looks like a crashed worker, but the node has lost the writes that it had not flushed.
    fn reboot_at_once(&mut self) {
        let node = self.rng.below(2) as usize;
        self.drop_sockets(node, false);
        self.power_cut(node);
        self.up(node);
        self.await_sync();
        self.promote(node, false);
    }

    /// Replaces one worker, or both at about the same time.
    fn replace_workers(&mut self) {
        let first = self.rng.below(2) as usize;
        let mut stages = [Stage::Serving; 2];
        let mut due = [self.now.get(); 2];
        stages[first] = self.rng.pick(&[Stage::Doomed, Stage::Outdated]);
        stages[1 - first] = self.rng.pick(&[Stage::Doomed, Stage::Outdated, Stage::Serving, Stage::Serving]);
        let longest = self.rng.pick(&[MS, 50 * MS, S]);
        due[1 - first] += self.rng.below(longest);
        let deadline = self.now.get() + 2 * RECOVERY_MAX.as_nanos() as u64;
        while let Some(node) = (0..2).filter(|&n| stages[n] != Stage::Serving).min_by_key(|&n| due[n]) {
            self.run_for(due[node].saturating_sub(self.now.get()));
            if self.fault.is_some() || self.now.get() > deadline {
                return self.stuck("a worker restart");
            }
            stages[node] = self.advance(node, stages[node]);
            let longest: u64 = if stages[node] == Stage::Gone { 500 * MS } else { 80 * MS };
            due[node] = self.now.get() + self.rng.within(1, longest);
        }
    }

    fn advance(&mut self, node: usize, stage: Stage) -> Stage {
        let policy = self.policy();
        let status = self.status_of(node);
        let is_connected = |node: usize| self.nodes[node].connection() >= C::Connected;
        match stage {
            Stage::Doomed => self.end_worker(node),
            Stage::Outdated if status.as_ref().is_some_and(|status| policy.obstacle(status).is_none()) => {
                self.stop_work_on(node);
                Stage::Leaving
            }
            Stage::Outdated | Stage::Serving => Stage::Serving,
            Stage::Leaving if !self.work.applications[node].pending.is_empty() => stage,
            // A node that is being demoted when it loses its peer applies the fencing policy at once, by design.
            Stage::Leaving if is_connected(node) && !is_connected(1 - node) => stage,
            Stage::Leaving => match status.and_then(|status| policy.next_before_exit(&status)) {
                Some(command) => {
                    self.run_command(node, command);
                    stage
                }
                None => self.end_worker(node),
            },
            Stage::Gone => self.start_worker(node),
            Stage::Waiting(since) => {
                let elapsed = Duration::from_nanos(self.now.get() - since);
                let is_due =
                    self.nodes[node].device().is_some_and(|device| policy.should_promote(&device, elapsed));
                if is_due && self.serve_again(node) { Stage::Serving } else { stage }
            }
        }
    }

    fn end_worker(&mut self, node: usize) -> Stage {
        self.hold_requests(node);
        self.kill_daemon(node);
        // The applications are still there, and nothing that they were promised may be lost.
        self.lost_primaries = [false; 2];
        self.has_no_successor = [false; 2];
        Stage::Gone
    }

    fn start_worker(&mut self, node: usize) -> Stage {
        let since = self.now.get();
        self.start_daemon(node);
        self.attach(node);
        let flags = self.nodes[node].flags_at_attach;
        let is_serving = !self.policy().needs_peer(restart::was_degraded(flags)) && self.serve_again(node);
        self.connect(node, false);
        if is_serving { Stage::Serving } else { Stage::Waiting(since) }
    }

    fn serve_again(&mut self, node: usize) -> bool {
        let promotion = AdminCommand::Primary { volume: VOLUME, force: false };
        let is_primary = matches!(self.run_command(node, promotion), Some(Ok(_)));
        if is_primary {
            self.resend_requests(node);
            self.start_work(node);
        }
        is_primary
    }
}
