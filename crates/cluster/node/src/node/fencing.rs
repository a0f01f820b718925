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

use super::absences::UNKNOWN_LIFE;
use super::{Fates, Node, State};
use crate::agent;
use crate::clock::now;
use crate::party::{Party, is_valid};
use crate::resources::Devices;

/// The pause between attempts to fence a node.
const FENCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node that may not fence yet checks again.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// After start-up, a node that stays unseen for this long is fenced, as in Pacemaker (`dc-deadtime`,
/// `startup-fencing`).
pub const STARTUP_PATIENCE: Duration = Duration::from_secs(20);

/// The error text for a node without any fence device.
pub const NO_WAY: &str =
    "no fence device is configured for this node: add a resource of class stonith, or a fence method in cluster.conf";

impl Node {
    /// Fences each lost member in a thread of its own, until `run` has returned.
    pub fn fence_lost(&self, losses: Receiver<Member>, leaves: &AtomicBool) {
        std::thread::scope(|scope| {
            for member in losses {
                scope.spawn(move || {
                    self.fence(member, leaves);
                    self.state().unfenced.remove(&member.node);
                });
            }
        });
    }

    /// Retries until the node is fenced or has rejoined: a device may be added or repaired, and maintenance
    /// may end.
    fn fence(&self, member: Member, leaves: &AtomicBool) {
        let name = self.name(member);
        if !self.can_turn_off(&name) && self.state().party.waits_for_fencing() {
            tracing::warn!(
                node = name,
                "node lost and no fence device is configured; writes are blocked until it rejoins, or until you power it off and run `lockstep cluster confirm-off`"
            );
        }
        // Two nodes that fence each other at once would both die, so the one with the higher id waits.
        let mut yields: bool =
            self.settings.config().is_pair() && self.id > member.node && !self.devices().has_delays();
        while !leaves.load(Relaxed) && self.keeps_fencing(member) {
            if !self.can_turn_off(&name) || self.state().postpones_fencing() {
                std::thread::sleep(FENCE_INTERVAL);
            } else if std::mem::take(&mut yields) {
                std::thread::sleep(self.settings.token * 2);
            } else if !self.state().may_fence() {
                std::thread::sleep(LOOK_INTERVAL);
            } else if let Err(why) = self.turn_off(&name) {
                tracing::error!(node = name, why, "fencing failed and will be retried; repair the fence device, or power the node off and run `lockstep cluster confirm-off`");
                self.state().unfenced.insert(member.node);
                std::thread::sleep(FENCE_INTERVAL);
            } else {
                tracing::info!(node = name, "fenced");
                self.know_off(member);
            }
        }
    }

    /// Whether `member` still needs fencing. It deregisters under the same lock, so that another loss of this
    /// incarnation gets a new thread.
    fn keeps_fencing(&self, member: Member) -> bool {
        let mut state = self.state();
        let may_be_active: bool = state.absences.may_be_active(member);
        if !may_be_active {
            state.to_fence.remove(&member);
        }
        may_be_active
    }

    /// Starts fencing an absent node, unless that is already in progress.
    pub fn have_fenced(&self, node: NodeId) {
        self.state().have_fenced(node);
    }

    /// Records that this incarnation of a node is fenced, and informs the membership backend.
    pub(super) fn know_off(&self, member: Member) {
        let mut state = self.state();
        state.seen.entry(member.node).or_default().fenced_s = now().0 / 1_000_000_000;
        state.absences.set_off(member);
        drop(state);
        self.change(|party, now, out| {
            // Built-in membership would broadcast the unknown incarnation, and it would replace a known one
            // on other nodes.
            if member.life != UNKNOWN_LIFE || matches!(party, Party::Corosync(_)) {
                party.fenced(now, member, out);
            }
        });
        self.changed.notify_all();
    }

    /// Accepts the administrator's confirmation that an absent node is powered off.
    pub(super) fn confirm_off(&self, node: NodeId) -> Result<(), String> {
        let state = self.state();
        if state.party.view().members.iter().any(|member| member.node == node) {
            return Err(format!("node {node} is a cluster member, so it is not powered off"));
        }
        let heard: Option<Member> = state.party.last_life(node);
        // In a two-node cluster, a node that has never seen its peer gets no write lease even after a
        // confirmation.
        let absent =
            state.absences.life(node).filter(|_| heard.is_some() || !state.party.waits_for_fencing());
        let absent: Member = absent.ok_or_else(|| format!("node {node} is not configured, or has not been seen since this daemon started"))?;
        drop(state);
        self.know_off(absent);
        heard.into_iter().for_each(|member| self.know_off(member));
        Ok(())
    }

    /// Applies the cluster properties that affect fencing.
    pub fn learn_properties(&self, configuration: &Configuration) {
        let mut state = self.state();
        state.is_in_maintenance = configuration.is_in_maintenance;
        state.trusts_unseen_nodes = configuration.trusts_unseen_nodes;
        state.startup_patience = configuration.startup_patience.unwrap_or(STARTUP_PATIENCE);
    }

    /// Merges the coordinator's knowledge of absent nodes, and of the resources that members would leave
    /// running.
    pub fn learn_absent(
        &self,
        fates: Fates,
        unmanaged: BTreeMap<NodeId, BTreeSet<String>>,
        awaited: BTreeSet<NodeId>,
    ) {
        let mut state = self.state();
        state.absences.adopt(fates, unmanaged);
        state.awaited = awaited;
        self.changed.notify_all();
    }

    /// Whether cluster.conf has a fence method for the named node.
    pub fn has_methods(&self, name: &str) -> bool {
        !self.methods(name).is_empty()
    }

    /// Whether cluster.conf or the CIB has a fence device for the named node.
    pub fn can_turn_off(&self, name: &str) -> bool {
        self.has_methods(name) || self.devices().can_turn_off(name)
    }

    /// Replaces the fence devices that come from the CIB.
    pub fn learn_devices(&self, devices: Devices) {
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
    pub fn turn_off(&self, name: &str) -> Result<(), String> {
        let mut why = NO_WAY.to_owned();
        for method in self.methods(name) {
            match method.iter().try_for_each(|device| agent::run(device, name)) {
                Ok(()) => {
                    self.report_fenced(name);
                    return Ok(());
                }
                Err(failed) => why = failed,
            }
        }
        let devices: Devices = self.devices();
        if !devices.can_turn_off(name) {
            return Err(why);
        }
        devices.turn_off(name).inspect(|()| self.report_fenced(name))
    }
}

impl State {
    /// Hands an absent node to the fencing thread, unless it is already being fenced.
    pub(super) fn have_fenced(&mut self, node: NodeId) {
        if let Some(member) = self.absences.life(node).filter(|member| self.to_fence.insert(*member)) {
            let _ = self.lost.as_ref().map(|lost| lost.send(member));
        }
    }

    /// Whether this node may fence. The backend counts only the members' votes, but a write lease also proves
    /// quorum with the witness.
    pub(super) fn may_fence(&self) -> bool {
        self.party.may_fence() || is_valid(self.party.view(), now(), &self.permit)
    }

    /// Whether fencing must wait. In maintenance mode, a node is fenced only if DRBD or the DLM on this node
    /// is blocked until then.
    fn postpones_fencing(&self) -> bool {
        let mirrors: PathBuf = control::run_directory().join(drbd_engine::admin::SOCKET);
        let uses_permit = || mirrors.exists() || cluster_conf::programs_socket().exists();
        self.is_in_maintenance && !(self.party.waits_for_fencing() && uses_permit())
    }
}
