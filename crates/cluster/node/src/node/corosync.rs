//! The Corosync backend: takes membership and quorum from a local Corosync 3.

use std::time::Duration;

use cluster_bindings::corosync::{self, CorosyncError, GroupEvent, Process, ProcessGroup, Quorum};
use cluster_engine::corosync::CorosyncEvent;
use cluster_engine::dlm::controld::LeaveReason;
use cluster_format::{Heartbeat, Member};
use threads::Instant;

use super::absences::UNKNOWN_INCARNATION;
use super::{AbsenceState, Node};
use crate::membership::MembershipBackend;
use crate::shutdown::Shutdown;

/// The closed process group (CPG) that the daemons of all nodes join.
pub const DAEMON_GROUP: &str = "lockstep";

/// The group that a daemon with `--dlm-controld` joins first, to show that it has the option. It has no messages.
pub const CONTROLD_GROUP: &str = "lockstep:dlm-controld";

/// The pause between attempts to connect to Corosync.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn member((node, process): Process) -> Member {
    Member { node, incarnation: process.into() }
}

fn join(name: &str) -> Result<ProcessGroup, CorosyncError> {
    let group = ProcessGroup::connect(name.as_bytes())?;
    while !group.join()? {
        threads::sleep(RETRY_INTERVAL);
    }
    Ok(group)
}

/// The group membership, ring and quorum, as accumulated from Corosync's callbacks.
#[derive(Default)]
struct RingState {
    ring: u64,
    members: Vec<Member>,
    left: Vec<Member>,
    is_new: bool,
    /// A node was lost and Corosync has not announced the new Totem ring yet, so the known quorum state is
    /// still that of the old ring.
    waits_for_ring: bool,
    /// Whether Corosync's latest quorum notification reported quorum, and the sequence number of the Totem
    /// ring that it applies to.
    quorum: (bool, u64),
}

impl RingState {
    /// Takes the pending membership change, if any, as one event for the membership state machine. Corosync
    /// reports group and ring changes separately.
    fn take_change(&mut self) -> Option<CorosyncEvent> {
        let is_new = std::mem::take(&mut self.is_new) && !self.members.is_empty();
        is_new.then(|| CorosyncEvent::ConfigChange {
            members: self.members.clone(),
            left: std::mem::take(&mut self.left),
            ring: self.ring,
        })
    }

    fn is_quorate(&self) -> bool {
        self.quorum == (true, self.ring) && !self.waits_for_ring
    }
}

impl Node {
    /// Follows Corosync's membership until shutdown, reconnecting whenever the connection fails.
    pub(super) fn follow_corosync(&self, has_dlm_controld: bool, shutdown: &Shutdown) {
        while !shutdown.is_set() {
            let Err(why) = self.follow(has_dlm_controld, shutdown) else { return };
            // Without Corosync this node has no quorum, and stops its resources.
            self.handle_corosync_event(CorosyncEvent::Quorate(false));
            if self.state().corosync_problem.replace(why.to_string()) != Some(why.to_string()) {
                tracing::error!(
                    why = why.to_string(),
                    "cannot use Corosync; this node has no quorum until it can. Check that Corosync is running"
                );
            }
            threads::sleep(RETRY_INTERVAL);
        }
    }

    fn handle_corosync_event(&self, event: CorosyncEvent) {
        if let CorosyncEvent::ConfigChange { members, .. } = &event {
            self.learn_nodes(&Vec::from_iter(members.iter().map(|member| member.node)));
        }
        self.drive(&mut self.state(), |backend, now, out| {
            if let MembershipBackend::Corosync(membership) = backend {
                membership.handle(now, event, out);
            }
        });
    }

    fn follow(&self, has_dlm_controld: bool, shutdown: &Shutdown) -> Result<(), CorosyncError> {
        let quorum = Quorum::connect()?;
        let marker = has_dlm_controld.then(|| join(CONTROLD_GROUP)).transpose()?;
        let group = join(DAEMON_GROUP)?;
        let known = group.own_node()?;
        if known != self.id {
            return Err(CorosyncError::NodeId { actual: known, configured: self.id });
        }
        self.state().corosync_problem = None;
        let mut ring_state = RingState::default();
        let mut waits_since = Some(Instant::now());
        while !shutdown.is_set() {
            corosync::wait(&[group.socket(), quorum.socket()], self.heartbeat_interval());
            // Corosync would queue the group's changes for ever.
            marker.as_ref().map(ProcessGroup::events).transpose()?;
            for callback in group.events()? {
                match callback {
                    GroupEvent::Ring(number) => {
                        ring_state.ring = number;
                        ring_state.is_new = true;
                        ring_state.waits_for_ring = false;
                    }
                    GroupEvent::ConfigChange { members, left, .. } => {
                        ring_state.waits_for_ring |=
                            left.iter().any(|(_, why)| *why == LeaveReason::NodeDown);
                        ring_state.members = members.into_iter().map(member).collect();
                        let left = left.into_iter().filter(|(_, why)| *why == LeaveReason::Left);
                        ring_state.left.extend(left.map(|(process, _)| member(process)));
                        ring_state.is_new = true;
                    }
                    GroupEvent::Message(_, bytes) => {
                        ring_state
                            .take_change()
                            .into_iter()
                            .for_each(|event| self.handle_corosync_event(event));
                        // Ignoring a malformed report is safe: no write lease is granted until every member
                        // has reported.
                        if let Ok(heartbeat) = Heartbeat::decode(&bytes) {
                            self.handle_corosync_event(CorosyncEvent::Heartbeat(heartbeat));
                        }
                    }
                }
            }
            if let Some(latest) = quorum.events()?.pop() {
                ring_state.quorum = (latest.is_quorate, latest.ring);
            }
            ring_state.take_change().into_iter().for_each(|event| self.handle_corosync_event(event));
            quorum.ping()?;
            self.handle_corosync_event(CorosyncEvent::Quorate(ring_state.is_quorate()));
            self.flush_outbox(&group)?;
            if waits_since.take_if(|since| since.elapsed() >= self.state().options.dc_deadtime).is_some() {
                self.fence_unseen_nodes();
            }
        }
        if !self.is_silent() {
            let _ = group.leave();
        }
        Ok(())
    }

    fn flush_outbox(&self, group: &ProcessGroup) -> Result<(), CorosyncError> {
        let mut state = self.state();
        while let Some(heartbeat) = state.corosync_outbox.first() {
            if !group.multicast(&heartbeat.encode())? {
                break;
            }
            state.corosync_outbox.remove(0);
        }
        Ok(())
    }

    /// After the start-up timeout, fences the nodes outside the cluster that were lost or whose departure no
    /// member saw. With `startup-fencing=false`, the latter count as fenced instead.
    fn fence_unseen_nodes(&self) {
        let is_trusting = !self.state().options.fences_unseen_nodes;
        for (node, state) in self.membership().absence_states {
            if state.is_unseen() && is_trusting {
                self.mark_fenced(Member { node, incarnation: UNKNOWN_INCARNATION });
            } else if state <= AbsenceState::Lost {
                self.start_fencing(node);
            }
        }
    }
}
