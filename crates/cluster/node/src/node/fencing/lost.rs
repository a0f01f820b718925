//! Decides when a lost node is fenced, and by which member.
//!
//! Every survivor has a thread for each lost node. The member with the lowest id directs the fencing, and the others
//! keep asking it whether it does. If no member below it has claimed the work for one `token`, the next one takes over.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::fencing::EventState;
use cluster_engine::WriteLease;
use cluster_format::{Member, NodeId, ViewId};
use cluster_model::NoQuorumPolicy;
use threads::{Instant, JoinHandle};

use super::attempt::Attempts;
use super::peers::{Claim, PeerReply, PeerRequest};
use super::{Fencer, FencingError, POLL_INTERVAL};
use crate::clock::now;
use crate::host::Programs;
use crate::membership::is_lease_valid;
use crate::node::{self, Node, State};
use crate::shutdown::Shutdown;

/// The pause between attempts to fence a node, and between questions to the member that makes them.
const FENCE_INTERVAL: Duration = Duration::from_millis(500);

/// A member that was fenced drops out of the view within this many tokens. A later loss has another cause.
const DYING_TOKENS: u32 = 3;

/// The fencing of one lost incarnation, as one member sees it.
struct Loss<'a> {
    fencer: &'a Fencer,
    node: &'a Node,
    member: Member,
    name: String,
    shutdown: &'a Shutdown,
    /// When this node first lacked quorum, but would fence under `no-quorum-policy=ignore`.
    inquorate_since: Option<Instant>,
    /// Since when no member with a lower id has claimed the work.
    unclaimed_since: Option<Instant>,
}

impl Fencer {
    /// Fences each lost member in a thread of its own, until the shutdown flag is set.
    pub fn fence_lost(self: &Arc<Self>, shutdown: &Shutdown) {
        let mut running: Vec<JoinHandle<()>> = Vec::new();
        while !shutdown.is_set() {
            let mut state = self
                .node
                .wait_while(node::POLL_INTERVAL, |state| state.to_fence.values().all(|is_taken| *is_taken));
            let new = state.to_fence.iter_mut().filter(|(_, is_taken)| !**is_taken);
            let new = Vec::from_iter(new.map(|(member, is_taken)| {
                *is_taken = true;
                *member
            }));
            drop(state);
            running.retain(|thread| !thread.is_finished());
            for member in new {
                let fencer = Arc::clone(self);
                let shutdown = shutdown.clone();
                running.push(threads::spawn_joinable("fencing", move || {
                    let (fencer, node, shutdown) = (&*fencer, &*fencer.node, &shutdown);
                    let name = node.state().name_of(member.node);
                    Loss {
                        fencer,
                        node,
                        member,
                        name,
                        shutdown,
                        inquorate_since: None,
                        unclaimed_since: None,
                    }
                    .fence();
                    node.state().unfenced.remove(&member.node);
                }));
            }
        }
        running.into_iter().for_each(JoinHandle::join);
    }

    /// Answers a member that wants `node` fenced.
    pub(super) fn claim(&self, node: NodeId) -> Claim {
        let state = self.node.state();
        let can_fence = state.names().any(|(id, name)| id == node && state.can_fence(name));
        if state.fencing.directed.contains(&node) {
            return Claim::Active;
        }
        let is_needed =
            state.absences.incarnation(node).is_some_and(|lost| state.absences.may_be_active(lost));
        if !(is_needed && can_fence && state.is_entitled_to_fence(node))
            || state.postpones_fencing(&*self.node.host)
        {
            return Claim::Unable;
        }
        drop(state);
        self.node.start_fencing(node);
        Claim::Willing
    }
}

impl Node {
    /// Starts fencing a node outside the cluster, unless that is already in progress.
    pub fn start_fencing(&self, node: NodeId) {
        if self.state().start_fencing(node) {
            self.changed.notify_all();
        }
    }
}

impl Loss<'_> {
    /// Retries until the node is fenced or has rejoined. Retries can succeed because a fence device may be added or
    /// repaired, and maintenance mode may end.
    fn fence(mut self) {
        let node = self.node;
        let member = self.member;
        let shutdown = self.shutdown;
        if !node.can_fence(&self.name) && node.state().backend.waits_for_fencing() {
            tracing::warn!(
                node = self.name,
                "node lost and no fence device is configured; writes are blocked until it rejoins, or until you power it off and run `lockstep cluster confirm-off`"
            );
        }
        let action = node.state().options.fence_action;
        let request = self.fencer.own_request(&self.name, action, Duration::ZERO);
        let proceeds_after = |delay: Duration| {
            let until = Instant::now() + delay;
            let is_wanted = || !shutdown.is_set() && node.state().absences.may_be_active(member);
            while is_wanted() && Instant::now() < until {
                threads::sleep(POLL_INTERVAL);
            }
            is_wanted() && node.state().is_entitled_to_fence(member.node)
        };
        let mut attempts = Attempts::new(self.fencer, &request, member, &proceeds_after);
        let mut handicap = self.handicap();
        while !shutdown.is_set() && self.continues() {
            let view = node.state().backend.view().id;
            if !node.can_fence(&self.name) || node.state().postpones_fencing(&*node.host) {
                self.pause(view, FENCE_INTERVAL);
            } else if !handicap.is_zero() {
                proceeds_after(std::mem::take(&mut handicap));
            } else if !self.may_begin() {
                threads::sleep(POLL_INTERVAL);
            } else if let Some(wait) = self.defers() {
                self.pause(view, wait);
            } else if let Err(why) = attempts.make(&self.fencer.devices()) {
                if why != FencingError::Cancelled {
                    tracing::error!(
                        node = self.name,
                        why = why.to_string(),
                        "fencing failed and will be retried; repair the fence device, or power the node off and run `lockstep cluster confirm-off`"
                    );
                }
                self.pause(view, FENCE_INTERVAL);
            }
        }
    }

    /// Whether the member still needs fencing. If not, this thread is deregistered under the same lock, so that a
    /// later loss of this incarnation starts a new one.
    fn continues(&self) -> bool {
        let fenced_at = self.node.state().fencing.dying.remove(&self.member);
        if fenced_at.is_some_and(|at| now().since(at) < self.node.token() * DYING_TOKENS) {
            self.node.mark_fenced(self.member);
        }
        let mut state = self.node.state();
        let may_be_active = state.absences.may_be_active(self.member);
        if !may_be_active {
            state.to_fence.remove(&self.member);
        }
        may_be_active
    }

    /// Returns early if the view changes, or the member needs no more fencing.
    fn pause(&self, view: ViewId, duration: Duration) {
        let is_same =
            |state: &mut State| state.backend.view().id == view && state.absences.may_be_active(self.member);
        drop(self.node.wait_while(duration, is_same));
    }

    /// How long this partition lets the other one shoot first. Two that fence each other at once would both die.
    fn handicap(&self) -> Duration {
        let node = self.node;
        let has_delays = self.fencer.devices().has_delays();
        let by_node = self.fencer.priorities.lock().clone();
        let state = node.state();
        let has_majority = state.backend.view().members.len() * 2 > state.settings.nodes.len();
        let priority = |name: &str| by_node.get(name).copied().unwrap_or_default();
        let priorities = || state.names().map(|(_, name)| priority(name));
        let delay = state.options.priority_fencing_delay;
        if !delay.is_zero() && !has_majority && priorities().min() != priorities().max() {
            return if priorities().max() == Some(priority(&self.name)) { delay } else { Duration::ZERO };
        }
        let yields = state.backend.rule().is_pair() && node.id > self.member.node && !has_delays;
        if yields { state.backend.token() * 2 } else { Duration::ZERO }
    }

    fn may_begin(&mut self) -> bool {
        let state = self.node.state();
        if state.has_quorum_to_fence() || !state.is_entitled_to_fence(self.member.node) {
            self.inquorate_since = None;
            return state.has_quorum_to_fence();
        }
        // If another partition has quorum, it must win: this one could not write even after fencing it.
        self.inquorate_since.get_or_insert_with(Instant::now).elapsed() >= state.options.dc_deadtime
    }

    /// How long to leave the work to other members before asking again. `None` if it is this node's turn.
    fn defers(&mut self) -> Option<Duration> {
        let node = self.node;
        let directors: Vec<String> = {
            let state = node.state();
            let events = state.fencing.history.events().iter();
            let pending =
                events.filter(|event| event.state == EventState::Pending && event.target == self.name);
            pending.map(|event| event.origin.clone()).collect()
        };
        if node.state().fencing.directed.contains(&self.member.node) {
            return Some(POLL_INTERVAL);
        }
        let mut others = node.members();
        others.retain(|peer| {
            peer.node < node.id || peer.node > node.id && directors.contains(&node.state().name_of(peer.node))
        });
        for peer in &others {
            let asked = node.send(*peer, PeerRequest::Claim(self.member.node));
            match node.receive(asked) {
                Some(PeerReply::Claim(Claim::Active)) => {}
                Some(PeerReply::Claim(Claim::Willing)) if peer.node < node.id => {}
                _ => continue,
            }
            self.unclaimed_since = None;
            return Some(FENCE_INTERVAL);
        }
        // The result of another member's attempt may have arrived meanwhile.
        let state = node.state();
        if state.fencing.dying.contains_key(&self.member) || !state.absences.may_be_active(self.member) {
            return Some(Duration::ZERO);
        }
        drop(state);
        // A lower member may just not have its write lease yet.
        let has_lower = node.members().iter().any(|peer| peer.node < node.id);
        let waited = self.unclaimed_since.get_or_insert_with(Instant::now).elapsed();
        node.token().checked_sub(waited).filter(|_| has_lower).map(|left| left.min(FENCE_INTERVAL))
    }
}

impl State {
    /// Hands a node outside the cluster to the fencing thread, which the caller wakes. Returns false if that has it already.
    pub(in crate::node) fn start_fencing(&mut self, node: NodeId) -> bool {
        let new = self.absences.incarnation(node).filter(|member| !self.to_fence.contains_key(member));
        self.to_fence.extend(new.map(|member| (member, false)));
        new.is_some()
    }

    /// Whether this node may fence at least some nodes outside its view.
    pub(in crate::node) fn may_fence(&self) -> bool {
        self.has_quorum_to_fence() || self.ignores_quorum()
    }

    /// The membership backend's own check counts only the members' votes, so a valid write lease is accepted
    /// too: it proves quorum with the witness's vote.
    fn has_quorum_to_fence(&self) -> bool {
        self.backend.may_fence() || is_lease_valid(self.backend.view(), now(), &self.write_lease)
    }

    /// A daemon that has never had quorum may just have been fenced itself, and must not shoot back.
    fn ignores_quorum(&self) -> bool {
        self.options.no_quorum_policy == NoQuorumPolicy::Ignore && self.write_lease != WriteLease::default()
    }

    /// Without quorum, fencing yields no write lease. It is then only worth its risk if a resource waits for it.
    fn is_entitled_to_fence(&self, node: NodeId) -> bool {
        let was_seen = self.absences.states().get(&node).is_some_and(|state| !state.is_unseen());
        self.has_quorum_to_fence() || self.ignores_quorum() && was_seen && self.awaited.contains(&node)
    }

    /// Whether fencing must wait. In maintenance mode, a node is fenced only if DRBD or the DLM on this node
    /// is blocked until then.
    fn postpones_fencing(&self, programs: &dyn Programs) -> bool {
        self.options.is_in_maintenance && !(self.backend.waits_for_fencing() && programs.has_lease_users())
    }
}
