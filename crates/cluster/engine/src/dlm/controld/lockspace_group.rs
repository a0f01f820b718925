//! The group of one lockspace: stops it on every change, and starts it when all members are ready.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::ClientEvent;
use cluster_api::dlm::admin::{LockspaceStatus, MembersChange, PendingChange, PlockStatus, Wait};
use cluster_format::NodeId;
use cluster_format::controld::{Body, ChangeCounts, ChangeReport};

use super::changes::{Change, Changes};
use super::daemon_group::DaemonGroup;
use super::plocks::{Plocks, Transfer};
use super::{Action, Cluster, ConfigChange, Group, LeaveReason, Notice, Options, Ring, Step};
use crate::dlm::{LockspaceCommand, Output};

/// This node's membership of one lockspace, from joining its group until it has left.
#[derive(Debug)]
pub(super) struct LockspaceGroup {
    me: NodeId,
    name: String,
    ring: Ring,
    changes: Changes,
    /// The change with which the lockspace last started.
    started: Option<Change>,
    started_count: u32,
    /// The members that have agreed to a start, and so may hold locks.
    active: BTreeSet<NodeId>,
    /// The active members that have failed since the last start, with the ring in which they did.
    failed: BTreeMap<NodeId, u64>,
    wait: Wait,
    is_cut_off: bool,
    is_leaving: bool,
    /// This node has asked its own Corosync to shut down.
    is_failing: bool,
    plocks: Plocks,
}

impl LockspaceGroup {
    pub(super) fn new(me: NodeId, name: String) -> Self {
        Self {
            me,
            name,
            ring: Ring::default(),
            changes: Changes::default(),
            started: None,
            started_count: 0,
            active: BTreeSet::new(),
            failed: BTreeMap::new(),
            wait: Wait::Ring,
            is_cut_off: false,
            is_leaving: false,
            is_failing: false,
            plocks: Plocks::new(me),
        }
    }

    pub(super) fn set_ring(&mut self, number: u64) {
        self.ring = Ring::new(number);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub(super) fn change(&mut self, change: &ConfigChange, step: &mut Step<'_>) {
        self.progress(format!("stopped for a change to the members {:?}", change.members), step);
        step.manager.apply_change(&self.name, LockspaceCommand::Stop, step.outputs);
        self.ring.note_change(change);
        self.changes.push(change);
        self.wait = Wait::Ring;
        for &(node, reason) in &change.left {
            self.plocks.purge(node);
            let was_active = self.active.remove(&node);
            if reason != LeaveReason::Left {
                self.failed.extend(was_active.then_some((node, self.ring.number())));
                step.disconnect(node);
            }
            if reason == LeaveReason::ProcessDown {
                // Its kernel still has the lockspace, and nothing there stops it any more.
                step.actions.push(Action::Kill(node));
            }
        }
    }

    pub(super) fn finish_leaving(self, step: &mut Step<'_>) {
        self.progress("left".to_owned(), step);
        step.manager.apply_change(&self.name, LockspaceCommand::Drop, step.outputs);
        step.actions.push(Action::Close(self.name));
    }

    pub(super) fn receive(&mut self, from: NodeId, body: Body, step: &mut Step<'_>) {
        match body {
            Body::Start(report) => {
                if self.changes.receive(from, &report, self.started_count > 0) {
                    self.active.insert(from);
                }
                if let Some((change, joined)) = self.changes.take_complete() {
                    self.start(change, &joined, step);
                }
            }
            Body::Plock(request) if request.lock.node == from => self.plocks.receive(request),
            Body::PlocksData(data) if data.owning_node != 0 => self.note_ownership(from, step),
            Body::PlocksData(data) => self.plocks.receive_data(from, data),
            Body::PlocksDone { change, messages } => {
                if self.started.as_ref().is_some_and(|started| started.is_described_by(&change)) {
                    self.plocks.finish_transfer(from, messages);
                }
            }
            Body::PlockOwnership(_) => self.note_ownership(from, step),
            _ => {
                let why = format!("it does not belong in the group of lockspace {}", self.name);
                step.notice(Notice::InvalidMessage { from, why });
            }
        }
    }

    fn note_ownership(&mut self, node: NodeId, step: &mut Step<'_>) {
        if !self.plocks.add_owning_node(node) {
            return;
        }
        if step.manager.has_joined_clients(&self.name) {
            step.notice(Notice::PlockOwnership { lockspace: self.name.clone(), node });
        } else {
            step.refuse(&self.name, &ownership_refusal(node));
        }
    }

    /// Runs on all members at the same point of the group's sequence, so the POSIX locks that one of them
    /// sends here are exactly those from before the operations that a new member saves from here on.
    fn start(&mut self, change: Change, joined: &BTreeSet<NodeId>, step: &mut Step<'_>) {
        let members = change.members();
        self.progress(format!("started with the members {members:?}"), step);
        let new: Vec<NodeId> = members.iter().copied().filter(|node| joined.contains(node)).collect();
        let command = LockspaceCommand::Start { members, new, initial_sequence: 0 };
        step.manager.apply_change(&self.name, command, step.outputs);
        self.plocks.begin_transfer(change.plock_source(), !joined.is_empty());
        if change.plock_source() == Some(self.me) && change.counts().members > 1 {
            let mut messages: u32 = 0;
            if !change.have_all_plocks() {
                for data in self.plocks.export(change.sequence()) {
                    self.multicast(Body::PlocksData(data), step);
                    messages += 1;
                }
            }
            self.multicast(Body::PlocksDone { change: self.report(&change, false), messages }, step);
        }
        self.started_count = self.started_count.wrapping_add(1).max(1);
        self.started = Some(change);
        self.is_cut_off = false;
        self.failed.clear();
    }

    pub(super) fn poll(
        &mut self,
        options: &Options,
        cluster: &Cluster,
        daemon: &DaemonGroup,
        is_shutting_down: bool,
        step: &mut Step<'_>,
    ) {
        if self.is_leaving {
            return;
        }
        if let Some(why) = step.manager.take_incompatibility(&self.name) {
            if step.manager.has_joined_clients(&self.name) {
                step.notice(Notice::IncompatibleMember { lockspace: self.name.clone(), why });
            } else {
                step.refuse(&self.name, &why);
            }
        }
        if step.manager.needs_fencing(&self.name) && self.active.iter().any(|node| *node != self.me) {
            if !std::mem::replace(&mut self.is_failing, true) {
                step.notice(Notice::DirtyJournal(self.name.clone()));
                step.actions.push(Action::Kill(self.me));
            }
            return;
        }
        // `dlm_controld` would match the start message of a later join to a join that was never answered.
        let may_leave = self.started.is_some() || is_shutting_down;
        if may_leave && (!step.manager.is_wanted(&self.name) || self.plocks.transfer() == Transfer::Failed) {
            self.is_leaving = true;
            step.manager.leave_group(&self.name);
            return step.actions.push(Action::Leave(self.name.clone()));
        }
        self.is_cut_off |=
            options.enable_quorum_lockspace && !cluster.is_quorate() && !self.failed.is_empty();
        if self.changes.latest().is_some_and(|change| !change.is_answered()) {
            self.wait = self.obstacle(options, cluster, daemon);
            if self.wait == Wait::Messages {
                let answered = self.changes.answer();
                for (change, is_nack) in answered.iter().zip((0..answered.len()).rev().map(|left| left > 0)) {
                    self.multicast(Body::Start(self.report(change, is_nack)), step);
                }
            }
        }
        if self.plocks.transfer() == Transfer::Complete {
            self.serve_clients(step);
        }
    }

    /// What this node has to wait for before it agrees to start.
    fn obstacle(&self, options: &Options, cluster: &Cluster, daemon: &DaemonGroup) -> Wait {
        // A daemon that has died is killed with its Corosync, so a later ring also shows that the daemon
        // group has seen the failure. Without a failure there, the node is not fenced.
        let is_unseen = |(node, ring): (&NodeId, &u64)| {
            let is_pending = daemon.has_member(*node) && *ring == cluster.ring();
            is_pending || daemon.fencing().has_left_unfenced(*node)
        };
        if !self.ring.is_current(cluster) || !daemon.ring().is_current(cluster) {
            Wait::Ring
        } else if options.enable_quorum_lockspace && !cluster.is_quorate() {
            Wait::Quorum
        } else if options.enable_fencing
            && (daemon.fencing().is_in_progress() || self.failed.iter().any(is_unseen))
        {
            Wait::Fencing
        } else {
            Wait::Messages
        }
    }

    fn serve_clients(&mut self, step: &mut Step<'_>) {
        step.manager.admit_clients(&self.name, step.outputs);
        for (client, call) in step.manager.take_plock_calls(&self.name) {
            self.plocks.submit(client, call);
        }
        for request in self.plocks.take_outbox() {
            self.multicast(Body::Plock(request), step);
        }
        // A failed node's locks are purged at once, but its processes may run until it is fenced.
        if self.changes.latest().is_none() {
            for (client, number, result) in self.plocks.take_completions() {
                step.outputs.push(Output::Event(client, ClientEvent::PlockCompletion { number, result }));
            }
        }
    }

    fn report(&self, change: &Change, is_nack: bool) -> ChangeReport {
        ChangeReport {
            sequence: change.sequence(),
            is_joining: self.started.is_none(),
            has_plocks: self.plocks.transfer() == Transfer::Complete,
            is_nack,
            started_count: self.started_count,
            counts: change.counts(),
            members: change.members(),
        }
    }

    fn multicast(&self, body: Body, step: &mut Step<'_>) {
        step.multicast(self.me, Group::Lockspace(self.name.clone()), body);
    }

    fn progress(&self, what: String, step: &mut Step<'_>) {
        step.notice(Notice::Progress(format!("lockspace {}: {what}", self.name)));
    }

    pub(super) fn complete_status(&self, status: &mut LockspaceStatus) {
        let difference = |change: &Change| {
            let ChangeCounts { joined, removed, failed, .. }: ChangeCounts = change.counts();
            MembersChange {
                joined: joined as usize,
                left: (removed - failed) as usize,
                failed: failed as usize,
            }
        };
        if let Some(started) = &self.started {
            status.changes = started.sequence().into();
            status.last_change = difference(started);
        }
        status.pending =
            self.changes.oldest().zip(self.changes.latest()).map(|(oldest, latest)| PendingChange {
                members: latest.members(),
                change: difference(latest),
                sequences: (oldest.sequence(), latest.sequence()),
                wait: self.wait,
                missing_messages: latest.missing(),
            });
    }

    pub(super) fn plocks(&self) -> Vec<PlockStatus> {
        self.plocks.status()
    }
}

fn ownership_refusal(node: NodeId) -> String {
    format!(
        "dlm_controld on node {node} runs with plock_ownership=1, which is unsupported; set it to 0 on all nodes"
    )
}
