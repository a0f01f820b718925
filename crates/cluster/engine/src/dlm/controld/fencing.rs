//! Which nodes must be fenced, which member does it, and how a new member learns that none must.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_api::dlm::admin::{FenceCause, FenceStatus};
use cluster_format::NodeId;
use cluster_format::controld::{Body, FenceReport};
use units::Instant;

use super::{Action, Cluster, Group, LeaveReason, Notice, Options, Step, Time};

/// The pause after a failed attempt, before this node makes another.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The members of the daemon group.
pub(super) struct Members {
    pub(super) all: BTreeSet<NodeId>,
    /// Those that are known to bring no locks from before they joined.
    pub(super) clean: BTreeSet<NodeId>,
}

/// The fencing state of the cluster, as this node knows it.
///
/// Invariant: [`is_in_progress`](Self::is_in_progress) holds from the failure of a clean member until it is
/// fenced or has joined clean again, and from this node's start until it knows of no such node.
#[derive(Debug)]
pub(super) struct Fencing {
    options: Options,
    /// The nodes that this node has not seen since it started, and that startup fencing will fence.
    unseen: BTreeSet<NodeId>,
    /// The latest failure of each node.
    failures: BTreeMap<NodeId, Failure>,
    /// The nodes whose daemons left cleanly and have not returned. They are not fenced.
    left: BTreeSet<NodeId>,
    /// Older members may be fencing a node that this one has never seen (`fence_in_progress_unknown`).
    is_unknown: bool,
    /// An older member has answered, so only its word ends `is_unknown`.
    awaits_clear: bool,
    /// The members that have said that they do not know either.
    also_unknown: BTreeSet<NodeId>,
    /// A node has joined since this node last said that it does not know.
    must_ask: bool,
    /// The `FenceClear` flags that each newer member has not been sent yet.
    owed_flags: BTreeMap<NodeId, u32>,
    last_join: Instant,
    /// When this node joined the group, in seconds since 1970.
    started_s: u64,
}

#[derive(Debug)]
struct Failure {
    cause: FenceCause,
    at: Time,
    /// The members that saw the failure. The lowest of those that have not failed at it fences.
    witnesses: BTreeSet<NodeId>,
    actors: BTreeSet<NodeId>,
    attempt: Attempt,
    /// When the node was found to be fenced, and by whom.
    fenced: Option<(Time, NodeId)>,
}

/// This node's own part in fencing another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Attempt {
    NotBefore(Instant),
    Running,
    /// The result is on its way through the group.
    Reported,
    /// No actor is left, and the log says so.
    Abandoned,
}

impl Failure {
    fn new(cause: FenceCause, at: Time, witnesses: &BTreeSet<NodeId>) -> Self {
        let (witnesses, actors) = (witnesses.clone(), witnesses.clone());
        Self { cause, at, witnesses, actors, attempt: Attempt::NotBefore(at.monotonic), fenced: None }
    }

    fn finish(&mut self, node: NodeId, at: Time, by: NodeId, step: &mut Step<'_>) {
        self.fenced = Some((at, by));
        if std::mem::replace(&mut self.attempt, Attempt::Reported) == Attempt::Running {
            step.actions.push(Action::CancelFence(node));
        }
    }
}

impl Fencing {
    pub(super) fn new(options: &Options) -> Self {
        let fences_unseen = options.enable_fencing && options.enable_startup_fencing;
        Self {
            unseen: options.nodes.iter().copied().filter(|_| fences_unseen).collect(),
            failures: BTreeMap::new(),
            left: BTreeSet::new(),
            is_unknown: true,
            awaits_clear: false,
            also_unknown: BTreeSet::new(),
            must_ask: false,
            owed_flags: BTreeMap::new(),
            last_join: Instant::default(),
            started_s: 0,
            options: options.clone(),
        }
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.is_unknown
    }

    pub(super) fn is_needed(&self, node: NodeId) -> bool {
        self.failures.get(&node).is_some_and(|failure| failure.fenced.is_none())
    }

    fn is_any_needed(&self) -> bool {
        self.failures.values().any(|failure| failure.fenced.is_none())
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.is_unknown || !self.unseen.is_empty() || self.is_any_needed()
    }

    pub(super) fn has_left_unfenced(&self, node: NodeId) -> bool {
        self.left.contains(&node)
    }

    pub(super) fn may_act(&self, cluster: &Cluster) -> bool {
        cluster.is_quorate() || !self.options.enable_quorum_fencing
    }

    /// Records a new member. In this node's own join, all members are new to it.
    pub(super) fn add(&mut self, node: NodeId, is_own_join: bool, now: Time) {
        self.last_join = now.monotonic;
        self.must_ask = true;
        self.left.remove(&node);
        if is_own_join {
            self.started_s = now.wall_s;
        } else {
            self.owed_flags.insert(node, FenceReport::CLEAR_STARTUP | FenceReport::CLEAR_UNKNOWN);
        }
    }

    /// Records that a member is gone. One that was never accepted as clean has added nothing to recover.
    pub(super) fn remove(
        &mut self,
        node: NodeId,
        reason: LeaveReason,
        was_clean: bool,
        witnesses: &BTreeSet<NodeId>,
        now: Time,
    ) {
        self.owed_flags.remove(&node);
        self.also_unknown.remove(&node);
        let cause = match reason {
            LeaveReason::Left => return self.left.extend([node]),
            LeaveReason::NodeDown => FenceCause::NodeDown,
            LeaveReason::ProcessDown => FenceCause::ProcessDown,
        };
        if was_clean && self.options.enable_fencing && !self.is_needed(node) {
            self.unseen.remove(&node);
            self.failures.insert(node, Failure::new(cause, now, witnesses));
        }
    }

    /// Begins the startup fencing of `node`. It counts as failed before this daemon started, so that
    /// `dlm_stonith` accepts Pacemaker's own startup fencing.
    fn fail_unseen(&mut self, node: NodeId, members: &BTreeSet<NodeId>, now: Time) {
        let at = Time { wall_s: self.started_s.saturating_sub(1), ..now };
        self.failures.insert(node, Failure::new(FenceCause::Startup, at, members));
    }

    /// Applies a member's result. Returns whether it has ended the wait for the node.
    pub(super) fn receive_result(
        &mut self,
        from: NodeId,
        report: FenceReport,
        members: &BTreeSet<NodeId>,
        step: &mut Step<'_>,
    ) -> bool {
        let FenceReport { node, result, .. }: FenceReport = report;
        let is_fenced = [0, FenceReport::ACKNOWLEDGED].contains(&result);
        if is_fenced {
            self.unseen.remove(&node);
            self.left.remove(&node);
        } else if self.unseen.remove(&node) {
            // The sender's delay has ended before this node's, and it now waits for the next actor.
            self.fail_unseen(node, members, step.now);
        }
        let Some(failure) = self.failures.get_mut(&node).filter(|failure| failure.fenced.is_none()) else {
            return false;
        };
        if is_fenced {
            step.notice(Notice::Progress(format!("node {from} reports that node {node} is fenced")));
            failure.finish(node, Time { wall_s: report.walltime_s, ..step.now }, from, step);
            return true;
        }
        step.notice(Notice::FencingFailed { node, actor: from, status: result });
        if from == self.options.me && failure.attempt == Attempt::Reported {
            failure.attempt = Attempt::NotBefore(step.now.monotonic + RETRY_DELAY);
        }
        failure.actors.remove(&from);
        if failure.actors.is_empty() && self.options.repeat_failed_fencing {
            failure.actors.clone_from(&failure.witnesses);
        }
        false
    }

    pub(super) fn receive_clear(&mut self, report: FenceReport) {
        let FenceReport { node, flags, result, .. }: FenceReport = report;
        if result == FenceReport::NO_DATA && flags & FenceReport::UNKNOWN != 0 && self.is_unknown {
            self.also_unknown.insert(node);
        }
        if result != 0 {
            return;
        }
        if node == self.options.me {
            if flags & FenceReport::CLEAR_STARTUP != 0 {
                self.unseen.clear();
                self.awaits_clear = true;
            }
            self.is_unknown &= flags & FenceReport::CLEAR_UNKNOWN == 0;
        }
        self.forget_owed(node, flags);
    }

    fn forget_owed(&mut self, node: NodeId, flags: u32) {
        if let Some(owed) = self.owed_flags.get_mut(&node) {
            *owed &= !flags;
        }
        self.owed_flags.retain(|_, owed| *owed != 0);
    }

    /// Tells the group how this node's fence agents have ended.
    pub(super) fn report(&mut self, node: NodeId, status: i32, step: &mut Step<'_>) {
        if let Some(failure) =
            self.failures.get_mut(&node).filter(|failure| failure.attempt == Attempt::Running)
        {
            failure.attempt = Attempt::Reported;
            self.send_result(node, status, step);
        }
    }

    pub(super) fn acknowledge(&self, node: NodeId, step: &mut Step<'_>) -> bool {
        let is_awaited = self.is_needed(node) || self.unseen.contains(&node) || self.left.contains(&node);
        if is_awaited {
            self.send_result(node, FenceReport::ACKNOWLEDGED, step);
        }
        is_awaited
    }

    fn send_result(&self, node: NodeId, result: i32, step: &mut Step<'_>) {
        let report = FenceReport { node, flags: 0, result, walltime_s: step.now.wall_s };
        step.multicast(self.options.me, Group::Daemon, Body::FenceResult(report));
    }

    fn send_clear(&self, node: NodeId, result: i32, flags: u32, step: &mut Step<'_>) {
        let report = FenceReport { node, flags, result, walltime_s: 0 };
        step.multicast(self.options.me, Group::Daemon, Body::FenceClear(report));
    }

    pub(super) fn poll(&mut self, members: &Members, cluster: &Cluster, step: &mut Step<'_>) {
        if self.may_act(cluster) {
            self.unseen.retain(|node| !members.clean.contains(node));
            for (node, failure) in &mut self.failures {
                if failure.fenced.is_none() && members.clean.contains(node) {
                    step.notice(Notice::Progress(format!("node {node} has restarted, and needs no fencing")));
                    failure.finish(*node, step.now, *node, step);
                }
            }
            // A node that has just joined the cluster gets time to start its daemon.
            if step.now.monotonic >= self.last_join.max(cluster.last_join()) + self.options.post_join_delay {
                for node in std::mem::take(&mut self.unseen) {
                    self.fail_unseen(node, &members.all, step.now);
                }
                self.start_agents(members, step);
            }
        }
        if self.is_unknown {
            self.resolve_unknown(members, step);
        }
        if !self.is_unknown {
            self.inform_new_members(members, step);
        }
    }

    fn start_agents(&mut self, members: &Members, step: &mut Step<'_>) {
        let mut is_busy = self.failures.values().any(|failure| failure.attempt == Attempt::Running);
        for (node, failure) in self.failures.iter_mut().filter(|(_, failure)| failure.fenced.is_none()) {
            let Attempt::NotBefore(earliest) = failure.attempt else { continue };
            while failure.actors.first().is_some_and(|actor| !members.all.contains(actor)) {
                failure.actors.pop_first();
            }
            if failure.actors.is_empty() && self.options.repeat_failed_fencing {
                failure.actors = &failure.witnesses & &members.all;
            }
            let Some(&actor) = failure.actors.first() else {
                failure.attempt = Attempt::Abandoned;
                step.notice(Notice::NoFenceActor(*node));
                continue;
            };
            // Two agents may need the same power switch.
            let may_start = !is_busy || self.options.enable_concurrent_fencing;
            if actor == self.options.me && may_start && step.now.monotonic >= earliest {
                failure.attempt = Attempt::Running;
                is_busy = true;
                step.actions.push(Action::Fence { node: *node, failed_at_s: failure.at.wall_s });
            }
        }
    }

    /// Ends the uncertainty of a node that has started with all the others, so that none can inform it.
    fn resolve_unknown(&mut self, members: &Members, step: &mut Step<'_>) {
        if self.options.enable_startup_fencing {
            self.is_unknown = self.awaits_clear || !self.unseen.is_empty() || self.is_any_needed();
        } else if members.all.is_subset(&self.also_unknown) {
            self.is_unknown = false;
        } else if std::mem::take(&mut self.must_ask) {
            self.send_clear(self.options.me, FenceReport::NO_DATA, FenceReport::UNKNOWN, step);
        }
    }

    /// The lowest informed member tells the newer ones when no fencing is in progress.
    fn inform_new_members(&mut self, members: &Members, step: &mut Step<'_>) {
        if members.all.iter().find(|node| !self.owed_flags.contains_key(node)) != Some(&self.options.me) {
            return;
        }
        let withheld: u32 = if self.is_any_needed() { FenceReport::CLEAR_UNKNOWN } else { 0 };
        for (node, owed) in self.owed_flags.clone() {
            if owed & !withheld != 0 {
                self.send_clear(node, 0, owed & !withheld, step);
                self.forget_owed(node, owed & !withheld);
            }
        }
    }

    pub(super) fn known_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.unseen.iter().chain(self.failures.keys()).copied()
    }

    pub(super) fn status(&self, node: NodeId) -> FenceStatus {
        let seconds = |time: Time| (time.monotonic.since(Instant(0)).as_secs(), time.wall_s);
        let failure = self.failures.get(&node);
        let fenced = failure.and_then(|failure| failure.fenced);
        let (failed_s, failed_wall_s) = failure.map_or((0, 0), |failure| seconds(failure.at));
        let (fenced_s, fenced_wall_s) = fenced.map_or((0, 0), |(at, _)| seconds(at));
        let pending = failure.filter(|_| fenced.is_none());
        FenceStatus {
            is_unseen: self.unseen.contains(&node),
            needed_for: pending.map(|failure| failure.cause),
            actor: fenced.map(|(_, by)| by).or(pending.and_then(|failure| failure.actors.first().copied())),
            failed_s,
            failed_wall_s,
            fenced_s,
            fenced_wall_s,
        }
    }
}
