//! Fencing: of lost nodes, and of members on request.
//!
//! *Invariant:* a node counts as fenced only after all devices of one method have succeeded, in an attempt that began
//! when the fenced incarnation already existed, or after the administrator has confirmed it. Its own watchdog is one
//! of those devices.

mod attempt;
mod devices;
mod history;
mod lost;
mod operation;
mod peers;
mod requests;
mod runner;
mod sbd;
mod slots;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::fencing::{Action, FenceRequest};
use cluster_conf::Methods;
use cluster_format::{Member, NodeId, ViewId};
use cluster_model::{ClusterOptions, Configuration};
use serde::{Deserialize, Serialize};
use threads::Mutex;

use super::absences::UNKNOWN_INCARNATION;
use super::{AbsenceStates, Node, State};
use crate::clock::now;
use crate::host::FenceAgents;
use crate::membership::MembershipBackend;
use history::History;
pub(super) use peers::{PeerReply, PeerRequest};
use runner::Runner;
pub(super) use watchdog::Promises;

pub use devices::Devices;
pub use peers::FencerMessage;
pub use slots::SbdSlots;

/// How often a waiting fencer checks whether the membership has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The history's name for the cluster itself, when it asks for fencing.
const CLUSTER_CLIENT: &str = "lockstep-cluster";

/// Why a node was not fenced or unfenced. Members send it to each other.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum FencingError {
    #[error(
        "no fence device is configured for this node: add or start a resource of class stonith, or add a fence method in cluster.conf"
    )]
    NoDevice,
    #[error("`{0}` is not a node of this cluster")]
    UnknownNode(String),
    #[error("on {member}: {why}")]
    Failed { member: String, why: String },
    #[error("cancelled, because the node is back or fenced, or quorum is lost")]
    Cancelled,
}

/// Fences and unfences nodes: it runs this node's devices, directs attempts, and answers the other members' fencers
/// and the administrator.
///
/// The [`Node`] never calls it. The node lists the lost incarnations, and the fencer reports each result through
/// [`Node::mark_fenced`]. The fencer's own mutexes are never held together with the node's.
pub struct Fencer {
    pub(super) node: Arc<Node>,
    runner: Arc<Runner>,
    /// By node name, the total priority of the resources that it last ran.
    priorities: Mutex<BTreeMap<String, i64>>,
    /// The view in which the other members' histories were last collected.
    collected_in: Mutex<ViewId>,
}

/// The parts of fencing that change together with the membership.
pub(super) struct FencingState {
    /// The fence devices from the CIB, as opposed to those in cluster.conf.
    devices: Arc<Devices>,
    promises: Promises,
    history: History,
    /// The target of each attempt that this node directs now.
    directed: Vec<NodeId>,
    /// When each member was fenced that has not dropped out of the view yet.
    dying: BTreeMap<Member, units::Instant>,
    /// The latest answer of `sbd watch`, if it is running.
    sbd: Option<cluster_sbd::protocol::Status>,
    slots: SbdSlots,
}

impl FencingState {
    pub(super) fn new(agents: Arc<dyn FenceAgents>) -> Self {
        Self {
            devices: Arc::new(Devices::of(&Configuration::default(), agents)),
            promises: Promises::default(),
            history: History::default(),
            directed: Vec::new(),
            dying: BTreeMap::new(),
            sbd: None,
            slots: SbdSlots::new(),
        }
    }

    pub(super) fn promises(&self) -> &Promises {
        &self.promises
    }

    pub(super) fn restore_promises(&mut self, promises: Promises) {
        self.promises = promises;
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.directed.is_empty()
    }

    pub(super) fn install_view(&mut self, members: &[String]) {
        self.history.abandon(|origin| members.iter().any(|member| member == origin));
    }
}

impl Fencer {
    pub fn new(node: Arc<Node>) -> Self {
        let runner = Arc::new(Runner::new(node.host.clone()));
        Self { node, runner, priorities: Mutex::default(), collected_in: Mutex::default() }
    }

    /// Applies the fence devices, and the cluster properties that affect fencing.
    pub fn configure(&self, configuration: &Configuration) {
        let devices = Arc::new(Devices::of(configuration, self.node.host.clone()));
        let mut state = self.node.state();
        state.options = configuration.options.clone();

        let before = std::mem::replace(&mut state.fencing.devices, Arc::clone(&devices));
        drop(state);
        let own = self.node.own_name();
        let timeout = configuration.options.fence_timeout;
        for device in devices.usable_by(own).filter(|device| before.get(device.id(), own) != Some(device)) {
            let runner = Arc::clone(&self.runner);
            let device = device.clone();
            threads::spawn(move || runner.prepare(&device, timeout));
        }
    }

    /// Sets the total priority of the resources on each named node, for `priority-fencing-delay`. Other nodes keep
    /// their last value.
    pub fn set_priorities(&self, priorities: BTreeMap<String, i64>) {
        self.priorities.lock().extend(priorities);
    }

    /// Has a node fenced (`reboot`, `off`) or unfenced (`on`) after `delay`, and blocks until that has ended. This needs
    /// no quorum.
    ///
    /// # Errors
    /// The last failure, or that no device is configured.
    pub fn fence_member(&self, name: &str, action: &str, delay: Duration) -> Result<(), FencingError> {
        if !self.node.can_fence(name) {
            return Err(FencingError::NoDevice);
        }
        self.carry_out(&self.own_request(name, action, delay))
    }

    /// Has a member fenced at once, by `stonith-action`.
    pub fn fence_now(&self, name: &str) -> Result<(), FencingError> {
        let action = self.node.state().options.fence_action;
        self.fence_member(name, action, Duration::ZERO)
    }

    /// Runs `on` for this node on all devices that provide unfencing, if there are any.
    ///
    /// # Errors
    /// If one of them fails.
    pub fn unfence_self(&self) -> Result<(), FencingError> {
        if self.devices().unfencing(self.node.own_name()).is_empty() {
            return Ok(());
        }
        self.direct(&self.own_request(self.node.own_name(), "on", Duration::ZERO))
    }

    fn own_request(&self, target: &str, action: &str, delay: Duration) -> FenceRequest {
        let named = [Action::Off, Action::On].into_iter().find(|own| own.name() == action);
        FenceRequest {
            target: target.to_owned(),
            action: named.unwrap_or(Action::Reboot),
            delay_ms: Some(delay.as_millis().try_into().unwrap_or(u64::MAX)),
            timeout_ms: None,
            client: CLUSTER_CLIENT.to_owned(),
        }
    }

    /// A node cannot see its own fencing through, so it asks another member to direct that.
    fn carry_out(&self, request: &FenceRequest) -> Result<(), FencingError> {
        let is_suicide =
            request.action != Action::On && request.target.eq_ignore_ascii_case(self.node.own_name());
        for peer in self.node.members().into_iter().filter(|peer| is_suicide && peer.node != self.node.id) {
            if let Some(PeerReply::Directed(result)) =
                self.node.receive(self.node.send(peer, PeerRequest::Direct(request.clone())))
            {
                return result;
            }
        }
        self.direct(request)
    }

    fn devices(&self) -> Arc<Devices> {
        Arc::clone(&self.node.state().fencing.devices)
    }
}

impl Node {
    /// Records that this incarnation of a node is fenced, and informs the membership backend.
    pub(super) fn mark_fenced(&self, member: Member) {
        let mut state = self.state();
        state.times.entry(member.node).or_default().fenced_s = now().0 / 1_000_000_000;
        state.absences.mark_fenced(member);
        // In a larger cluster the node may restart, and form a quorum with other absent ones.
        let counts_as_off =
            state.absences.incarnation(member.node) == Some(member) && state.backend.rule().is_pair();
        self.drive(&mut state, |backend, now, out| {
            // The node may have rejoined meanwhile. The mark would then excuse its next loss.
            if backend.view().members.iter().any(|own| own.node == member.node) {
                return;
            }
            // Built-in membership would broadcast the unknown incarnation, and it would replace a known one
            // on other nodes.
            if member.incarnation != UNKNOWN_INCARNATION || matches!(backend, MembershipBackend::Corosync(_))
            {
                backend.mark_fenced(now, member, out);
            }
        });
        drop(state);
        if counts_as_off {
            self.note_off(member.node);
        }
        self.changed.notify_all();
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

    /// The primitives that the coordinator has told all members this node would leave running.
    pub fn known_unmanaged(&self) -> BTreeSet<String> {
        self.state().absences.unmanaged_on(self.id)
    }

    /// Whether cluster.conf has a fence method for the named node.
    pub fn has_methods(&self, name: &str) -> bool {
        !self.state().methods(name).is_empty()
    }

    /// Whether cluster.conf or the CIB has a fence device for the named node. Its watchdog must be known to be armed.
    pub fn can_fence(&self, name: &str) -> bool {
        self.state().can_fence(name)
    }

    /// Whether shared storage must wait, because a node that no member has seen can be fenced. Its write lease has
    /// expired, unless it goes on with too few nodes, after a confirmation or under `last_man_standing`.
    pub fn needs_startup_fencing(&self, options: &ClusterOptions, absences: &AbsenceStates) -> bool {
        self.state().needs_startup_fencing(options, absences)
    }
}

impl State {
    pub(super) fn can_fence(&self, name: &str) -> bool {
        let is_armed = self.names().any(|(id, own)| own == name && self.fencing.promises.has_node(id));
        !self.methods(name).is_empty() || self.fencing.devices.can_fence_if(name, is_armed)
    }

    pub(super) fn needs_startup_fencing(&self, options: &ClusterOptions, absences: &AbsenceStates) -> bool {
        let is_unseen = |id: &NodeId| absences.get(id).is_some_and(super::AbsenceState::is_unseen);
        options.is_fencing_enabled
            && options.fences_unseen_nodes
            && !options.is_in_maintenance
            && self.names().any(|(id, name)| is_unseen(&id) && self.can_fence(name))
    }

    fn methods(&self, name: &str) -> Methods {
        let node = self.settings.nodes.iter().find(|node| node.name == name);
        let mut methods = node.map(|node| node.fencing.clone()).unwrap_or_default();
        // `fence_pcmk` is cman's way of delegating to the CIB's devices.
        methods.retain(|method| method.iter().all(|device| device.agent != "fence_pcmk"));
        methods.retain(|method| !method.is_empty());
        methods
    }
}
