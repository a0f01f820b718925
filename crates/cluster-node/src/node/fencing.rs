//! Turning off nodes that are lost.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use cluster_conf::{FenceDevice, Methods};
use cluster_format::Member;

use super::Node;
use crate::agent;

/// Between two attempts to turn a node off.
const FENCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often it is looked whether this node has a say.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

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

    fn fence(&self, member: Member, leaves: &AtomicBool) {
        let name = self.name(member);
        if self.methods(&name).is_empty() {
            if self.state().party.waits_for_fencing() {
                tracing::warn!(
                    node = name,
                    "lost; nobody writes before `lockstep cluster confirm-off`, or it is back"
                );
            }
            return;
        }
        // Two that shoot at once are both dead: the one with the smaller number is quicker.
        let is_duel = self.settings.config().is_pair() && self.id > member.node;
        std::thread::sleep(if is_duel { self.settings.token * 2 } else { Duration::ZERO });
        while !leaves.load(Relaxed) && self.is_lost(member) {
            // Who is cut off itself has no say; it may get one.
            if !self.state().party.may_fence() {
                std::thread::sleep(LOOK_INTERVAL);
                continue;
            }
            match self.turn_off(&name) {
                Ok(()) => {
                    tracing::info!(node = name, "fenced");
                    return self.know_off(member);
                }
                Err(why) => {
                    tracing::error!(node = name, why, "not fenced");
                    self.state().unfenced.insert(member.node);
                }
            }
            std::thread::sleep(FENCE_INTERVAL);
        }
    }

    /// Whether there is a way to turn every node off.
    pub fn can_fence(&self) -> bool {
        self.settings.nodes.iter().all(|node| self.can_turn_off(&node.name))
    }

    /// Whether there is a way to turn this one off.
    pub fn can_turn_off(&self, name: &str) -> bool {
        !self.methods(name).is_empty()
    }

    /// Further ways to turn nodes off, by name, instead of those told before.
    pub fn learn_devices(&self, devices: BTreeMap<String, Vec<FenceDevice>>) {
        *self.devices.lock().unwrap_or_else(PoisonError::into_inner) = devices;
    }

    fn methods(&self, name: &str) -> Methods {
        let node = self.settings.nodes.iter().find(|node| node.name == name);
        let mut methods = node.map(|node| node.fencing.clone()).unwrap_or_default();
        // cman's way to say that Pacemaker's devices are meant.
        methods.retain(|method| method.iter().all(|device| device.agent != "fence_pcmk"));
        let devices = self.devices.lock().unwrap_or_else(PoisonError::into_inner);
        methods.extend(devices.get(name).into_iter().flatten().map(|device| vec![device.clone()]));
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
        Err(why)
    }

    /// It has not come back, and is not known to be off.
    fn is_lost(&self, member: Member) -> bool {
        let party = &self.state().party;
        let is_back = party.view().members.iter().any(|other| other.node == member.node);
        !is_back && !party.is_gone(member)
    }
}
