//! Turning off nodes that are lost.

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

/// Between two attempts to turn a node off.
const FENCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often it is looked whether this node has a say.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A node that has not been seen for so long is fenced, as in Pacemaker (`dc-deadtime`, `startup-fencing`).
pub const STARTUP_PATIENCE: Duration = Duration::from_secs(20);

/// Of a node that cannot be fenced.
pub const NO_WAY: &str =
    "there is no way to turn it off: neither cluster.conf nor a resource of class stonith has one for it";

impl Node {
    /// Turns lost members off, side by side, until `run` has ended.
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

    /// Goes on until the node is off or back: a device may be added or repaired, and maintenance may end.
    fn fence(&self, member: Member, leaves: &AtomicBool) {
        let name = self.name(member);
        if !self.can_turn_off(&name) && self.state().party.waits_for_fencing() {
            tracing::warn!(
                node = name,
                "lost; nobody writes before `lockstep cluster confirm-off`, or it is back"
            );
        }
        // Two that shoot at once are both dead: the one with the smaller number is quicker.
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
                tracing::error!(node = name, why, "not fenced");
                self.state().unfenced.insert(member.node);
                std::thread::sleep(FENCE_INTERVAL);
            } else {
                tracing::info!(node = name, "fenced");
                self.know_off(member);
            }
        }
    }

    /// Checks and gives up under one lock, so that another loss of the same life gets a thread of its own.
    fn keeps_fencing(&self, member: Member) -> bool {
        let mut state = self.state();
        let may_be_active: bool = state.absences.may_be_active(member);
        if !may_be_active {
            state.to_fence.remove(&member);
        }
        may_be_active
    }

    /// Starts to fence an absent node, unless that is under way.
    pub fn have_fenced(&self, node: NodeId) {
        self.state().have_fenced(node);
    }

    /// This life of a node is over for sure.
    pub(super) fn know_off(&self, member: Member) {
        let mut state = self.state();
        state.seen.entry(member.node).or_default().fenced_s = now().0 / 1_000_000_000;
        state.absences.set_off(member);
        drop(state);
        self.change(|party, now, out| {
            // Our own membership would pass an unknown life on, and it would replace a known one elsewhere.
            if member.life != UNKNOWN_LIFE || matches!(party, Party::Corosync(_)) {
                party.fenced(now, member, out);
            }
        });
        self.changed.notify_all();
    }

    /// An administrator says that a node is off.
    pub(super) fn confirm_off(&self, node: NodeId) -> Result<(), String> {
        let state = self.state();
        if state.party.view().members.iter().any(|member| member.node == node) {
            return Err(format!("node {node} is here, and not off"));
        }
        let heard: Option<Member> = state.party.last_life(node);
        // One of a pair that has never met the other gets no permit either way.
        let absent =
            state.absences.life(node).filter(|_| heard.is_some() || !state.party.waits_for_fencing());
        let absent: Member = absent.ok_or_else(|| format!("node {node} was never here"))?;
        drop(state);
        self.know_off(absent);
        heard.into_iter().for_each(|member| self.know_off(member));
        Ok(())
    }

    /// Takes the cluster properties that concern fencing.
    pub fn learn_properties(&self, configuration: &Configuration) {
        let mut state = self.state();
        state.is_in_maintenance = configuration.is_in_maintenance;
        state.trusts_unseen_nodes = configuration.trusts_unseen_nodes;
        state.startup_patience = configuration.startup_patience.unwrap_or(STARTUP_PATIENCE);
    }

    /// Takes what the coordinator says of absent nodes, and of what members would leave running.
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

    /// Whether cluster.conf has a way to turn a node off.
    pub fn has_methods(&self, name: &str) -> bool {
        !self.methods(name).is_empty()
    }

    /// Whether there is a way to turn this one off.
    pub fn can_turn_off(&self, name: &str) -> bool {
        self.has_methods(name) || self.devices().can_turn_off(name)
    }

    /// Takes the fence devices of the CIB, instead of those told before.
    pub fn learn_devices(&self, devices: Devices) {
        *self.devices.lock().unwrap_or_else(PoisonError::into_inner) = devices;
    }

    fn devices(&self) -> Devices {
        self.devices.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn methods(&self, name: &str) -> Methods {
        let node = self.settings.nodes.iter().find(|node| node.name == name);
        let mut methods = node.map(|node| node.fencing.clone()).unwrap_or_default();
        // cman's way to say that Pacemaker's devices are meant.
        methods.retain(|method| method.iter().all(|device| device.agent != "fence_pcmk"));
        methods.retain(|method| !method.is_empty());
        methods
    }

    /// Tries the configured ways to turn a node off, until one has worked.
    ///
    /// # Errors
    /// Why none has.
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
    /// Starts to fence an absent node, unless that is under way.
    pub(super) fn have_fenced(&mut self, node: NodeId) {
        if let Some(member) = self.absences.life(node).filter(|member| self.to_fence.insert(*member)) {
            let _ = self.lost.as_ref().map(|lost| lost.send(member));
        }
    }

    /// The membership counts only the members' votes. A permit shows a majority that includes the witness.
    pub(super) fn may_fence(&self) -> bool {
        self.party.may_fence() || is_valid(self.party.view(), now(), &self.permit)
    }

    /// In maintenance a node is fenced only if this one's mirrors or locks are frozen until then.
    fn postpones_fencing(&self) -> bool {
        let mirrors: PathBuf = control::run_directory().join(drbd_engine::admin::SOCKET);
        let uses_permit = || mirrors.exists() || cluster_conf::programs_socket().exists();
        self.is_in_maintenance && !(self.party.waits_for_fencing() && uses_permit())
    }
}
