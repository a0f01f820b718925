//! Makes the trial connections, and acts on what [`Exclusions`] concludes from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_engine::{Event, WriteLease};
use cluster_format::{Heartbeat, Member, NodeId, WITNESS};

use super::Exclusions;
use crate::clock::now;
use crate::node::fencing::{PeerReply, PeerRequest};
use crate::node::{FencingError, Node, State};
use crate::shutdown::Shutdown;

const INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// The event for a heartbeat, which may have to be ignored, or to wait for a trial connection.
    pub(in crate::node) fn screen(&self, state: &mut State, heartbeat: Heartbeat) -> Event {
        let from = heartbeat.from;
        let has_written = heartbeat.has_written();
        let node = from.node;
        // This node would become the coordinator of a working cluster, and then be fenced if it reaches no member.
        let would_lead = has_written && self.id < node && state.write_lease == WriteLease::default();
        let is_applicant = node != WITNESS
            && state.backend.rule().lists(node)
            && !heartbeat.is_leaving
            && (state.write_lease.until > now() || would_lead)
            && !state.backend.is_reachable(node)
            && !state.member_ids().contains(&node)
            && !state.exclusions.cleared.contains(&node);
        if state.exclusions.contains(node) {
            return Event::Timeout;
        } else if !is_applicant {
            return Event::Heartbeat(heartbeat);
        }
        if state.exclusions.applicants.insert(node, heartbeat).is_none() {
            self.changed.notify_all();
        }
        if would_lead { Event::Overheard { from, has_written } } else { Event::Timeout }
    }

    /// Watches the connections between the coordinator and the members, until the shutdown flag is set.
    /// `stuck_peers` returns the members that the lock manager cannot reach, and why. `fence` fences a member by name.
    pub fn watch_connections(
        &self,
        stuck_peers: impl Fn() -> BTreeMap<NodeId, String>,
        fence: impl Fn(&str) -> Result<(), FencingError>,
        shutdown: &Shutdown,
    ) {
        while !shutdown.is_set() {
            let probed = self.nodes_to_probe();
            let mut failed = stuck_peers();
            for node in &probed {
                let addresses = self.state().links.addresses_of(*node);
                failed.extend(self.channels.probe(&addresses).err().map(|why| (*node, why)));
            }
            self.clear_applicants(|node| probed.contains(&node) && !failed.contains_key(&node));
            let mut state = self.state();
            let members = state.member_ids();
            let rule = state.backend.rule().clone();
            let has_witness = state.backend.has_witness(now()) || state.has_idle_quorum_disk();
            let is_builtin = state.backend.builtin().is_some();
            state.exclusions.fenced.retain(|node| !members.contains(node) || failed.contains_key(node));
            let coordinator = state.backend.view().id.coordinator.node;
            let is_neglecting = coordinator != self.id && probed.contains(&coordinator) && failed.is_empty();
            state.exclusions.record_neglect(is_neglecting.then_some(coordinator));
            state.exclusions.record(failed);
            // Corosync would keep the node a member.
            if is_builtin && state.exclusions.decide(&members, &rule, has_witness) {
                tracing::error!(
                    "ignoring a node's heartbeats until a TCP connection is possible again; see `lockstep status`"
                );
            }
            let may_fence = state.may_fence_members();
            let victim = state.exclusions.victim(&members).filter(|_| may_fence);
            // Corosync would let it back in as it is.
            let is_doubted = is_builtin && may_fence && state.exclusions.doubts_coordinator(&members);
            let coordinator = state.backend.view().id.coordinator;
            drop(state);
            let victim =
                victim.or_else(|| (is_doubted && self.is_sick(coordinator)).then_some(coordinator.node));
            victim.into_iter().for_each(|node| self.fence_unconnected(node, &fence));
            let all_tried =
                |state: &mut State| state.exclusions.applicants.keys().all(|node| probed.contains(node));
            drop(self.wait_while(INTERVAL, all_tried));
        }
    }

    fn clear_applicants(&self, has_passed: impl Fn(NodeId) -> bool) {
        let mut state = self.state();
        let State { exclusions: Exclusions { applicants, cleared, .. }, links, backend, .. } = &mut *state;
        let passed: Vec<_> = applicants.extract_if(.., |node, _| has_passed(*node)).collect();
        applicants.retain(|node, _| links.is_heard(*node, backend.token()));
        cleared.extend(passed.iter().map(|(node, _)| *node));
        passed
            .into_iter()
            .for_each(|(_, heartbeat)| self.handle_locked(&mut state, Event::Heartbeat(heartbeat)));
    }

    /// Asks a coordinator whether it cannot even connect to itself, and may be fenced. Its member's copy of the CIB may be out of date.
    fn is_sick(&self, coordinator: Member) -> bool {
        matches!(self.receive(self.send(coordinator, PeerRequest::IsSick)), Some(PeerReply::IsSick(true)))
    }

    pub(in crate::node) fn admits_sickness(&self) -> bool {
        let state = self.state();
        state.exclusions.is_sick() && state.may_fence_members()
    }

    fn fence_unconnected(&self, node: NodeId, fence: impl Fn(&str) -> Result<(), FencingError>) {
        let Some((_, name)) = self.names().find(|(id, name)| *id == node && self.can_fence(name)) else {
            return;
        };
        tracing::error!(
            node = name,
            "fencing a member to which no TCP connection is possible; see `lockstep status`"
        );
        // A failure is in the fencing history, and the next attempt follows after as many trials.
        if fence(&name).is_ok() {
            self.state().exclusions.fenced.insert(node);
        }
    }

    pub fn is_withdrawn(&self) -> bool {
        self.state().exclusions.is_withdrawn()
    }

    /// The nodes that run but are no members, and those to which this one lacks a connection that resource management needs.
    fn nodes_to_probe(&self) -> BTreeSet<NodeId> {
        let state = self.state();
        let view = state.backend.view().clone();
        let mut nodes = state.exclusions.ignored.clone();
        nodes.extend(state.exclusions.is_withdrawn.then_some(self.id));
        nodes.extend(state.exclusions.applicants.keys());
        let is_outside =
            |node: &NodeId| state.backend.is_reachable(*node) && !state.member_ids().contains(node);
        nodes.extend(state.backend.rule().votes.keys().copied().filter(is_outside));
        let coordinator = view.id.coordinator.node;
        let needed = view
            .members
            .iter()
            .map(|it| it.node)
            .filter(|node| *node != self.id && [self.id, *node].contains(&coordinator));
        nodes.extend(needed.filter(|node| !self.channels.is_linked(&state.links.addresses_of(*node))));
        // A failure to connect to itself tells this node that it is the sick one.
        if !nodes.is_empty() {
            nodes.insert(self.id);
        }
        nodes
    }
}

impl State {
    fn may_fence_members(&self) -> bool {
        self.options.is_fencing_enabled && !self.options.is_in_maintenance && self.write_lease.until > now()
    }
}
