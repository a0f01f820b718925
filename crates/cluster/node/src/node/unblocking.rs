//! The ways out for a partition that lacks a write lease because nodes are absent.
//!
//! *Invariant:* a view goes on without quorum only once every node outside it was confirmed to be off, or fenced,
//! during that view. A node that was off earlier may have started again.

use std::collections::BTreeSet;

use cluster_api::fencing::{Action, Event, EventState, FenceRequest};
use cluster_engine::Event as MembershipEvent;
use cluster_format::NodeId;
use threads::Instant;

use super::{AbsenceState, Fencer, FencingError, Node, State};

/// A silent member drops out of the view within this many tokens.
const LOSS_TOKENS: u32 = 3;

/// What has been said about the absent nodes in the current view.
#[derive(Default)]
pub(super) struct Unblocking {
    off: BTreeSet<NodeId>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("node {0} is a cluster member, so it is not powered off")]
    IsMember(NodeId),
    #[error(
        "node {0} is not powered off: its heartbeats still arrive. `lockstep status` says why it is no member"
    )]
    IsHeard(NodeId),
    #[error("node {0} is not configured")]
    Unknown(NodeId),
    #[error("Corosync counts the votes of this cluster: use its own tool, in /usr/sbin")]
    OnCorosync,
    #[error("this partition has quorum with {0} expected votes, which only corosync.conf can change")]
    HasQuorum(u32),
    #[error("{expected} expected votes would not give this partition quorum: it has {votes}")]
    TooMany { expected: u32, votes: u32 },
    #[error("cannot fence {0}: {1}. Turn it off yourself, and run `lockstep cluster confirm-off {0}`")]
    NotFenced(String, FencingError),
    #[error("{why}\nBefore that, these nodes were fenced or confirmed: {}", done.join(", "))]
    Partial { done: Vec<String>, why: Box<Refusal> },
}

impl Fencer {
    /// Accepts the administrator's confirmation that a node outside the cluster is powered off.
    pub(super) fn confirm_off(&self, node: NodeId) -> Result<(), Refusal> {
        self.await_loss(node);
        let state = self.node.state();
        if state.member_ids().contains(&node) {
            return Err(Refusal::IsMember(node));
        }
        let absent = state.absences.incarnation(node).ok_or(Refusal::Unknown(node))?;
        let last_seen = state.backend.last_incarnation(node);
        drop(state);
        self.require_silence(node)?;
        self.node.mark_fenced(absent);
        last_seen.into_iter().for_each(|member| self.node.mark_fenced(member));
        self.node.note_off(node);
        let name = self.node.state().name_of(node);
        let event = self.new_event(&name, Action::Off, "an administrator's confirmation");
        self.publish(Event { state: EventState::Succeeded, ..event }, None);
        Ok(())
    }

    /// Waits for a member that has just been turned off to drop out. Returns as soon as its heartbeats show that it is on.
    fn await_loss(&self, node: NodeId) {
        let began = Instant::now();
        let interval = self.node.heartbeat_interval();
        let is_going = |state: &mut State| {
            let is_heard = state.links.is_heard(node, began.elapsed().saturating_sub(interval));
            node != self.node.id
                && state.backend.builtin().is_some()
                && state.member_ids().contains(&node)
                && !is_heard
        };
        while began.elapsed() < self.node.token() * LOSS_TOKENS
            && is_going(&mut self.node.wait_while(interval, is_going))
        {}
    }

    /// Waits for the last heartbeat of a node that has just been turned off to expire.
    fn require_silence(&self, node: NodeId) -> Result<(), Refusal> {
        let is_heard = || self.node.state().is_heard(node);
        if is_heard() {
            threads::sleep(self.node.token());
        }
        if is_heard() { Err(Refusal::IsHeard(node)) } else { Ok(()) }
    }

    /// Lets this partition continue without the absent nodes. As in Pacemaker, those that can be fenced are fenced first.
    pub(super) fn expect_votes(&self, expected: u32) -> Result<(), Refusal> {
        let state = self.node.state();
        state.backend.builtin().ok_or(Refusal::OnCorosync)?;
        let status = state.status();
        if status.write_lease_ms.is_some() {
            let is_same = expected == status.expected_votes;
            return if is_same { Ok(()) } else { Err(Refusal::HasQuorum(status.expected_votes)) };
        }
        if expected / 2 >= status.total_votes() {
            return Err(Refusal::TooMany { expected, votes: status.total_votes() });
        }
        let absent = || status.nodes.iter().filter(|node| !node.is_member);
        let fences = state.options.is_fencing_enabled;
        let absences = state.absences.states();
        drop(state);
        absent().try_for_each(|node| self.require_silence(node.id))?;
        let mut done: Vec<String> = Vec::new();
        for node in absent() {
            let needs_fencing = fences
                && absences.get(&node.id) != Some(&AbsenceState::Fenced)
                && self.node.can_fence(&node.name);
            let result = if needs_fencing { self.turn_off(&node.name) } else { self.confirm_off(node.id) };
            match result {
                Ok(()) => done.push(node.name.clone()),
                Err(why) if done.is_empty() => return Err(why),
                Err(why) => return Err(Refusal::Partial { done, why: Box::new(why) }),
            }
        }
        self.node.continue_if_others_are_off();
        Ok(())
    }

    fn turn_off(&self, name: &str) -> Result<(), Refusal> {
        let request = FenceRequest {
            target: name.to_owned(),
            action: Action::Off,
            delay_ms: None,
            timeout_ms: None,
            client: "corosync-quorumtool".to_owned(),
        };
        self.direct(&request).map_err(|why| Refusal::NotFenced(name.to_owned(), why))
    }
}

impl Node {
    pub(super) fn cancel_wait_for_all(&self) -> Result<(), Refusal> {
        self.state().backend.builtin().ok_or(Refusal::OnCorosync)?;
        self.handle(MembershipEvent::Admit);
        self.changed.notify_all();
        Ok(())
    }

    /// Records that a fenced node cannot form a quorum with the other absent ones.
    pub(super) fn note_off(&self, node: NodeId) {
        let mut state = self.state();
        if state.absences.states().get(&node) == Some(&AbsenceState::Fenced) {
            state.unblocking.off.insert(node);
            drop(state);
            self.continue_if_others_are_off();
        }
    }

    fn continue_if_others_are_off(&self) {
        let mut state = self.state();
        if state.absences.states().keys().all(|node| state.unblocking.off.contains(node)) {
            self.handle_locked(&mut state, MembershipEvent::OthersOff);
        }
    }
}
