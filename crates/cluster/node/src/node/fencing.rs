//! Fencing of lost nodes, and the administrator's confirmation that a node is powered off.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::PoisonError;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use cluster_conf::Methods;
use cluster_format::{Member, NodeId};
use cluster_resources::Configuration;

use super::absences::UNKNOWN_INCARNATION;
use super::{AbsenceStates, Node, State};
use crate::clock::now;
use crate::membership::{MembershipBackend, is_lease_valid};
use crate::resources::Devices;
use cluster_agents::fence::{self, FenceError};

/// The pause between attempts to fence a node.
const FENCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node that must fence another, but is not allowed to yet, checks again whether it may.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// After start-up, a node that stays unseen for this long is fenced, as in Pacemaker (`dc-deadtime`,
/// `startup-fencing`).
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Why `lockstep cluster confirm-off` was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfirmError {
    #[error("node {0} is a cluster member, so it is not powered off")]
    IsMember(NodeId),
    #[error("node {0} is not configured, or has not been seen since this daemon started")]
    NeverSeen(NodeId),
}

impl Node {
    /// Fences each lost member in a thread of its own, until `run` has returned.
    pub fn fence_lost(&self, losses: Receiver<Member>, shutdown: &AtomicBool) {
        std::thread::scope(|scope| {
            for member in losses {
                scope.spawn(move || {
                    self.fence(member, shutdown);
                    self.state().unfenced.remove(&member.node);
                });
            }
        });
    }

    /// Fences `member`, retrying until it is fenced or has rejoined. Retries can succeed because a fence
    /// device may be added or repaired, and maintenance mode may end.
    fn fence(&self, member: Member, shutdown: &AtomicBool) {
        let name = self.name(member);
        if !self.can_fence(&name) && self.state().backend.waits_for_fencing() {
            tracing::warn!(
                node = name,
                "node lost and no fence device is configured; writes are blocked until it rejoins, or until you power it off and run `lockstep cluster confirm-off`"
            );
        }
        // Two nodes that fence each other at once would both die, so the one with the higher id waits.
        let mut yields: bool =
            self.settings.config().is_pair() && self.id > member.node && !self.devices().has_delays();
        while !shutdown.load(Relaxed) && self.keeps_fencing(member) {
            if !self.can_fence(&name) || self.state().postpones_fencing() {
                std::thread::sleep(FENCE_INTERVAL);
            } else if std::mem::take(&mut yields) {
                std::thread::sleep(self.settings.token * 2);
            } else if !self.state().may_fence() {
                std::thread::sleep(POLL_INTERVAL);
            } else if let Err(why) = self.run_fence_methods(&name) {
                tracing::error!(
                    node = name,
                    why = why.to_string(),
                    "fencing failed and will be retried; repair the fence device, or power the node off and run `lockstep cluster confirm-off`"
                );
                self.state().unfenced.insert(member.node);
                std::thread::sleep(FENCE_INTERVAL);
            } else {
                tracing::info!(node = name, "fenced");
                self.mark_fenced(member);
            }
        }
    }

    /// Whether `member` still needs fencing. If not, its fencing thread is deregistered under the same lock,
    /// so that a later loss of this incarnation starts a new thread.
    fn keeps_fencing(&self, member: Member) -> bool {
        let mut state = self.state();
        let may_be_active: bool = state.absences.may_be_active(member);
        if !may_be_active {
            state.to_fence.remove(&member);
        }
        may_be_active
    }

    /// Starts fencing a node outside the cluster, unless that is already in progress.
    pub fn start_fencing(&self, node: NodeId) {
        self.state().start_fencing(node);
    }

    /// Records that this incarnation of a node is fenced, and informs the membership backend.
    pub(super) fn mark_fenced(&self, member: Member) {
        let mut state = self.state();
        state.times.entry(member.node).or_default().fenced_s = now().0 / 1_000_000_000;
        state.absences.mark_fenced(member);
        drop(state);
        self.drive(|backend, now, out| {
            // Built-in membership would broadcast the unknown incarnation, and it would replace a known one
            // on other nodes.
            if member.incarnation != UNKNOWN_INCARNATION || matches!(backend, MembershipBackend::Corosync(_))
            {
                backend.mark_fenced(now, member, out);
            }
        });
        self.changed.notify_all();
    }

    /// Accepts the administrator's confirmation that a node outside the cluster is powered off.
    pub(super) fn confirm_off(&self, node: NodeId) -> Result<(), ConfirmError> {
        let state = self.state();
        if state.backend.view().members.iter().any(|member| member.node == node) {
            return Err(ConfirmError::IsMember(node));
        }
        let last_seen: Option<Member> = state.backend.last_incarnation(node);
        // In a two-node cluster, a node that has never seen its peer gets no write lease even after a
        // confirmation.
        let absent = state
            .absences
            .incarnation(node)
            .filter(|_| last_seen.is_some() || !state.backend.waits_for_fencing());
        let absent: Member = absent.ok_or(ConfirmError::NeverSeen(node))?;
        drop(state);
        self.mark_fenced(absent);
        last_seen.into_iter().for_each(|member| self.mark_fenced(member));
        Ok(())
    }

    /// Applies the cluster properties that affect fencing.
    pub fn set_properties(&self, configuration: &Configuration) {
        let mut state = self.state();
        state.is_in_maintenance = configuration.is_in_maintenance;
        state.trusts_unseen_nodes = configuration.trusts_unseen_nodes;
        state.startup_timeout = configuration.startup_timeout.unwrap_or(STARTUP_TIMEOUT);
    }

    /// Merges in the cluster coordinator's knowledge. `states` tells, for each configured node that is not a
    /// member, whether it may still be running resources. `unmanaged` lists the unmanaged resources that each
    /// member would leave running. `awaited` holds the unclean nodes that block resources until they are
    /// fenced.
    pub fn merge_absences(
        &self,
        states: AbsenceStates,
        unmanaged: BTreeMap<NodeId, BTreeSet<String>>,
        awaited: BTreeSet<NodeId>,
    ) {
        let mut state = self.state();
        state.absences.adopt(states, unmanaged);
        state.awaited = awaited;
        self.changed.notify_all();
    }

    /// Whether cluster.conf has a fence method for the named node.
    pub fn has_methods(&self, name: &str) -> bool {
        !self.methods(name).is_empty()
    }

    /// Whether cluster.conf or the CIB has a fence device for the named node.
    pub fn can_fence(&self, name: &str) -> bool {
        self.has_methods(name) || self.devices().can_fence(name)
    }

    /// Replaces the fence devices that come from the CIB.
    pub fn set_fence_devices(&self, devices: Devices) {
        *self.devices.lock().unwrap_or_else(PoisonError::into_inner) = devices;
    }

    fn devices(&self) -> Devices {
        self.devices.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn methods(&self, name: &str) -> Methods {
        let node = self.settings.nodes.iter().find(|node| node.name == name);
        let mut methods = node.map(|node| node.fencing.clone()).unwrap_or_default();
        // `fence_pcmk` is cman's way of delegating to the CIB's devices.
        methods.retain(|method| method.iter().all(|device| device.agent != "fence_pcmk"));
        methods.retain(|method| !method.is_empty());
        methods
    }

    /// Fences the named node, trying cluster.conf's methods and then the CIB's devices until one succeeds.
    ///
    /// # Errors
    /// The last failure, or that no device is configured.
    pub fn run_fence_methods(&self, name: &str) -> Result<(), FenceError> {
        let mut why: FenceError = FenceError::NoDevice;
        for method in self.methods(name) {
            match method.iter().try_for_each(|device| {
                fence::execute(device.agent.as_ref(), Some(name), &device.options, Duration::from_secs(120))
                    .map(drop)
            }) {
                Ok(()) => {
                    self.report_fenced(name);
                    return Ok(());
                }
                Err(failed) => why = failed,
            }
        }
        let devices: Devices = self.devices();
        if !devices.can_fence(name) {
            return Err(why);
        }
        devices.fence(name).inspect(|()| self.report_fenced(name))
    }
}

impl State {
    /// Hands a node outside the cluster to the fencing thread, unless it is already being fenced.
    pub(super) fn start_fencing(&mut self, node: NodeId) {
        if let Some(member) = self.absences.incarnation(node).filter(|member| self.to_fence.insert(*member)) {
            let _ = self.lost.as_ref().map(|lost| lost.send(member));
        }
    }

    /// Whether this node may fence others. The membership backend's own check counts only the members' votes,
    /// so a valid write lease is accepted too: it proves quorum with the witness's vote.
    pub(super) fn may_fence(&self) -> bool {
        self.backend.may_fence() || is_lease_valid(self.backend.view(), now(), &self.write_lease)
    }

    /// Whether fencing must wait. In maintenance mode, a node is fenced only if DRBD or the DLM on this node
    /// is blocked until then.
    fn postpones_fencing(&self) -> bool {
        let drbd_socket: PathBuf = control::run_directory().join(drbd_api::admin::SOCKET);
        let uses_write_lease = || drbd_socket.exists() || cluster_conf::dlm_client_socket().exists();
        self.is_in_maintenance && !(self.backend.waits_for_fencing() && uses_write_lease())
    }
}
