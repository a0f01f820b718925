//! The group of all daemons: its members, the protocol that they use, and stateful merges.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::admin::{ControldNode, ControldStatus};
use cluster_format::NodeId;
use cluster_format::controld::{Body, Protocol, RunInfo, Version};
use units::Instant;

use super::fencing::{Fencing, Members};
use super::{Action, Cluster, ConfigChange, Group, LeaveReason, Notice, Options, Ring, Step};

/// The daemon and kernel protocols of every `dlm_controld` since 4.0.
pub(super) const SUPPORTED: [Version; 2] = [Version([3, 1, 1]), Version([1, 1, 1])];

/// The exit status that a remote command gets, as from a shell that cannot find it.
const COMMAND_NOT_FOUND: i32 = 127;

/// This node's view of the daemon group.
///
/// Invariant: a member counts as clean only after a protocol message which shows that it brings no locks
/// from another partition.
#[derive(Debug)]
pub(super) struct DaemonGroup {
    me: NodeId,
    is_two_node: bool,
    ring: Ring,
    members: BTreeMap<NodeId, Standing>,
    /// When each node last joined and last left.
    times: BTreeMap<NodeId, (Instant, Option<Instant>)>,
    /// The merged members that this node has already dealt with.
    killed: BTreeSet<NodeId>,
    /// The daemon and kernel protocols in use, which the first proposal decides.
    run: Option<[Version; 2]>,
    has_proposed: bool,
    incompatibility: Option<String>,
    is_stateful: bool,
    fencing: Fencing,
}

/// What a member's protocol messages have shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Standing {
    Silent,
    /// It supports protocols up to these.
    Clean([Version; 2]),
    /// It has run lockspaces in another partition.
    Merged,
}

impl DaemonGroup {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            me: options.me,
            is_two_node: options.is_two_node,
            ring: Ring::default(),
            members: BTreeMap::new(),
            times: BTreeMap::new(),
            killed: BTreeSet::new(),
            run: None,
            has_proposed: false,
            incompatibility: None,
            is_stateful: false,
            fencing: Fencing::new(options),
        }
    }

    pub(super) fn set_ring(&mut self, number: u64) {
        self.ring = Ring::new(number);
    }

    pub(super) fn ring(&self) -> Ring {
        self.ring
    }

    pub(super) fn fencing(&self) -> &Fencing {
        &self.fencing
    }

    /// Why this node cannot work with the others, if so.
    pub(super) fn incompatibility(&self) -> Option<&str> {
        self.incompatibility.as_deref()
    }

    /// Whether lockspaces may be joined. A member that first spoke after one had started would look merged.
    pub(super) fn is_ready(&self) -> bool {
        self.run.is_some() && self.members.values().all(|standing| *standing != Standing::Silent)
    }

    pub(super) fn has_member(&self, node: NodeId) -> bool {
        self.members.contains_key(&node)
    }

    pub(super) fn change(&mut self, change: &ConfigChange, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        self.is_stateful |= step.manager.has_started_lockspace();
        self.ring.note_change(change);
        if !change.joined.is_empty() {
            self.send_protocol(self.run, step);
        }
        let witnesses: BTreeSet<NodeId> =
            change.members.iter().copied().filter(|node| !change.joined.contains(node)).collect();
        for &(node, reason) in &change.left {
            let Some(standing) = self.members.remove(&node) else { continue };
            self.killed.remove(&node);
            step.disconnect(node);
            self.times.entry(node).or_default().1 = Some(now);
            let how = if reason == LeaveReason::Left { "left" } else { "failed" };
            step.notice(Notice::Progress(format!("the daemon of node {node} has {how}")));
            self.fencing.remove(node, reason, matches!(standing, Standing::Clean(_)), &witnesses, step.now);
        }
        let is_own_join = self.members.is_empty();
        for &node in &change.members {
            if !self.has_member(node) {
                self.members.insert(node, Standing::Silent);
                self.times.entry(node).or_default().0 = now;
                self.fencing.add(node, is_own_join, step.now);
            }
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, body: Body, cluster: &Cluster, step: &mut Step<'_>) {
        match body {
            Body::Protocol(protocol) => self.receive_protocol(from, protocol, cluster, step),
            Body::FenceResult(report) => {
                let members: BTreeSet<NodeId> = self.members.keys().copied().collect();
                let is_fenced = self.fencing.receive_result(from, report, &members, step);
                if is_fenced && self.has_member(report.node) {
                    // It has merged meanwhile, and storage fencing has left it running.
                    step.actions.push(Action::Kill(report.node));
                }
            }
            Body::FenceClear(report) => self.fencing.receive_clear(report),
            Body::RunRequest(mut info) if [0, self.me].contains(&info.target.get()) => {
                step.notice(Notice::Progress(format!("declined to run a command for node {from}")));
                info.result = COMMAND_NOT_FOUND.into();
                step.multicast(self.me, Group::Daemon, Body::RunReply(info));
            }
            Body::RunRequest(RunInfo { .. }) | Body::RunReply(_) => {}
            _ => {
                let why = "a lockspace's message in the daemon group".to_owned();
                step.notice(Notice::InvalidMessage { from, why });
            }
        }
    }

    fn receive_protocol(&mut self, from: NodeId, protocol: Protocol, cluster: &Cluster, step: &mut Step<'_>) {
        self.is_stateful |= step.manager.has_started_lockspace();
        let Some(standing) = self.members.get_mut(&from) else { return };
        let is_accepted = matches!(standing, Standing::Clean(_));
        if from != self.me && !is_accepted && protocol.is_stateful && self.is_stateful {
            if std::mem::replace(standing, Standing::Merged) != Standing::Merged {
                step.notice(Notice::StatefulMerge(from));
            }
            let left_at = self.times.get(&from).and_then(|times| times.1);
            let has_kept_quorum =
                cluster.quorate_since().zip(left_at).is_some_and(|(since, left_at)| since < left_at);
            // Two nodes both keep quorum, so the one whose fencing succeeds kills the other.
            let awaits_fencing = self.is_two_node && self.fencing.is_needed(from);
            if has_kept_quorum && self.killed.insert(from) && !awaits_fencing {
                step.actions.push(Action::Kill(from));
            }
            return;
        }
        *standing = Standing::Clean(protocol.max);
        if let (None, Some(run)) = (self.run, protocol.run) {
            self.run = Some(run);
            let is_supported = |(run, own): (&Version, Version)| run.0[0] == own.0[0] && run.0[1] <= own.0[1];
            if run.iter().zip(SUPPORTED).all(is_supported) {
                self.send_protocol(self.run, step);
            } else {
                self.incompatibility = Some(format!(
                    "the cluster uses dlm_controld's daemon protocol {} and kernel protocol {}, but this node supports only {} and {}",
                    run[0], run[1], SUPPORTED[0], SUPPORTED[1]
                ));
            }
        }
    }

    fn send_protocol(&self, run: Option<[Version; 2]>, step: &mut Step<'_>) {
        let protocol = Protocol { max: SUPPORTED, run, is_stateful: self.is_stateful };
        step.multicast(self.me, Group::Daemon, Body::Protocol(protocol));
    }

    pub(super) fn poll(&mut self, cluster: &Cluster, step: &mut Step<'_>) {
        self.is_stateful |= step.manager.has_started_lockspace();
        if self.run.is_none() {
            return self.propose_protocol(step);
        }
        if !self.ring.is_current(cluster) {
            return;
        }
        let with = |is_meant: fn(&Standing) -> bool| -> BTreeSet<NodeId> {
            self.members.iter().filter(|(_, standing)| is_meant(standing)).map(|(node, _)| *node).collect()
        };
        let members =
            Members { all: with(|_| true), clean: with(|standing| matches!(standing, Standing::Clean(_))) };
        let merged = with(|standing| *standing == Standing::Merged);
        if self.fencing.may_act(cluster) && !self.is_two_node && !merged.is_empty() {
            // After an even split, both sides would fence each other. The lowest node ends the other side first.
            if self.is_ready() && members.clean.len() >= merged.len() && members.all.first() == Some(&self.me)
            {
                step.actions
                    .extend(merged.into_iter().filter(|node| self.killed.insert(*node)).map(Action::Kill));
            }
            return;
        }
        self.fencing.poll(&members, cluster, step);
    }

    /// Proposes the latest protocols that all members support, once all have stated theirs.
    fn propose_protocol(&mut self, step: &mut Step<'_>) {
        let max = |standing: &Standing| if let Standing::Clean(max) = standing { Some(*max) } else { None };
        let all: Option<Vec<[Version; 2]>> = self.members.values().map(max).collect();
        let lower = |a: [Version; 2], b: [Version; 2]| [a[0].min(b[0]), a[1].min(b[1])];
        if let Some(lowest) = all.and_then(|all| all.into_iter().reduce(lower))
            && !std::mem::replace(&mut self.has_proposed, true)
        {
            self.send_protocol(Some(lowest), step);
        }
    }

    pub(super) fn acknowledge_fencing(&mut self, node: NodeId, step: &mut Step<'_>) -> bool {
        self.fencing.acknowledge(node, step)
    }

    pub(super) fn report_fencing(&mut self, node: NodeId, status: i32, step: &mut Step<'_>) {
        self.fencing.report(node, status, step);
    }

    pub(super) fn status(&self, cluster_name: &str, cluster: &Cluster) -> ControldStatus {
        let seconds = |time: Instant| time.since(Instant(0)).as_secs();
        let ids: BTreeSet<NodeId> = self.times.keys().copied().chain(self.fencing.known_nodes()).collect();
        let node = |id: NodeId| {
            let (added, removed) = self.times.get(&id).copied().unwrap_or_default();
            ControldNode {
                id,
                is_member: self.has_member(id),
                is_killed: self.killed.contains(&id),
                added_s: seconds(added),
                removed_s: removed.map_or(0, seconds),
                fencing: self.fencing.status(id),
            }
        };
        let merged = self.members.values().filter(|standing| **standing == Standing::Merged).count();
        ControldStatus {
            cluster: cluster_name.to_owned(),
            node: self.me,
            is_quorate: cluster.is_quorate(),
            cluster_ring: cluster.ring(),
            daemon_ring: self.ring.number(),
            is_fencing_unknown: self.fencing.is_unknown(),
            is_merge_stuck: !self.is_two_node && self.is_ready() && 2 * merged > self.members.len(),
            nodes: ids.into_iter().map(node).collect(),
        }
    }
}
