//! The node's membership service: drives the membership backend, tracks the write lease and absent nodes, and
//! answers status requests.

mod absences;
mod admin;
mod corosync;
mod exclusion;
mod fencing;
mod pace;
mod reload;
mod report;
mod succession;
mod unblocking;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use cluster_api::membership::NodeTimes;
use cluster_cib::Finding;
use cluster_conf::Settings;
use cluster_engine::{Action, Event, Membership, View, WriteLease, corosync as engine};
use cluster_format::{Heartbeat, Member, ViewId};
use cluster_model::ClusterOptions;
use units::Instant;

use crate::channel::Channels;
use crate::clock::now;
use crate::links::{Links, StartError};
use crate::membership::{MembershipBackend, is_lease_valid};
use crate::token_store::TokenStore;
use crate::wire::Codec;
use absences::Absences;
use exclusion::Exclusions;
use fencing::{Fencer, FencingState};
use pace::Pace;
use reload::Reloader;
use unblocking::Unblocking;

pub use absences::{AbsenceState, AbsenceStates};
pub use corosync::{CONTROLD_GROUP, DAEMON_GROUP};
pub use fencing::{Devices, FencerMessage, FencingError};
pub use succession::{NodeObstacle, NodeSnapshot};

/// How many times a clean leave is announced. If all are lost, the other nodes treat this one as lost.
const LEAVE_HEARTBEATS: u32 = 3;
const LEAVE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(20);
/// How often the shutdown flag is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// This node's part in the cluster, shared by all threads of the daemon.
///
/// [`run`](Self::run) drives membership, [`persist_views`](Self::persist_views) saves views, and
/// [`fence_lost`](Self::fence_lost) fences lost members. Other threads read [`membership`](Self::membership)
/// or wait for it to change. With built-in membership, a write lease becomes visible to them only after its
/// view is durable.
pub struct Node {
    settings: RwLock<Arc<Settings>>,
    id: u32,
    own_name: String,
    /// Unlike the incarnation, it changes with an upgrade.
    daemon_id: u64,
    pace: Pace,
    reloader: Reloader,
    links: Links,
    state: Mutex<State>,
    /// Signalled when the membership view, the view of the write lease, or the state of a node outside the
    /// cluster changes.
    changed: Condvar,
    /// The daemon will exit without announcing a clean leave, because a local resource may still write.
    is_silent: AtomicBool,
    fencer: Fencer,
}

/// A snapshot of this node's view, quorum and write lease.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MembershipStatus {
    /// The id of the current membership view, which is the set of nodes that form the cluster.
    pub view: ViewId,
    /// The network addresses of each current cluster member, by node name.
    pub members: BTreeMap<String, Vec<SocketAddr>>,
    /// This node is the view's coordinator (DC).
    pub is_coordinator: bool,
    /// This node holds a valid write lease in this view, so no node outside the view writes.
    pub has_write_lease: bool,
    /// Every member of the current membership view has durably recorded that this view held a write lease,
    /// the time-limited permission to write to shared storage.
    pub is_agreed: bool,
    /// This node lacks quorum, so the other nodes may take over its resources.
    pub is_cut_off: bool,
    /// How many times this node has been evicted since the daemon started.
    pub evictions: u64,
    /// This node may fence others: it has quorum, with or without the witness, is one of a two-node cluster, or
    /// has lost quorum under `no-quorum-policy=ignore`.
    pub may_fence: bool,
    /// After a node is lost, there is no write lease until that node is fenced.
    pub waits_for_fencing: bool,
    /// Corosync would call the partition quorate, although it has no write lease before that fencing.
    pub is_quorate_until_fencing: bool,
    /// What this node knows about each configured node that is not a cluster member now, such as whether it
    /// may still run resources.
    pub absence_states: AbsenceStates,
}

struct State {
    backend: MembershipBackend,
    write_lease: WriteLease,
    /// The id of the latest membership view that was granted a write lease and has been saved to disk.
    persisted_view: ViewId,
    /// A write lease that takes effect once the id of its membership view has been saved to disk.
    pending_lease: Option<WriteLease>,
    /// Sends lost members to the fencing thread. `None` after shutdown.
    lost: Option<Sender<Member>>,
    eviction_count: u64,
    /// When each node last joined, left, was lost and was fenced.
    times: BTreeMap<u32, NodeTimes>,
    /// Heartbeats that wait to be broadcast through Corosync.
    corosync_outbox: Vec<Heartbeat>,
    /// Lost nodes whose latest fencing attempt failed.
    unfenced: BTreeSet<u32>,
    /// How many times this node has fenced another.
    fenced_count: u64,
    absences: Absences,
    /// The lost cluster members that a thread is currently fencing. Each entry identifies one incarnation of
    /// a node.
    to_fence: BTreeSet<Member>,
    /// The unclean (lost and not yet fenced) nodes that block cluster resources, according to the cluster's
    /// coordinator (DC).
    awaited: BTreeSet<u32>,
    options: ClusterOptions,
    fencing: FencingState,
    /// The unsupported or invalid settings in the stored CIB.
    findings: Vec<Finding>,
    unblocking: Unblocking,
    exclusions: Exclusions,
    installed_at: Instant,
    /// Why the latest view with a write lease is not on this node's disk.
    unsaved_view: Option<String>,
    /// Why the witness disk cannot be used.
    witness_problem: Option<String>,
}

impl Node {
    /// Identifies this node by its addresses and opens its links. Also returns the receiver of lost members,
    /// for [`fence_lost`](Self::fence_lost).
    ///
    /// With `has_corosync`, a local Corosync provides membership. `last_write_view` is the view that
    /// [`persist_views`](Self::persist_views) saved last.
    ///
    /// # Errors
    /// If this machine is not a configured node, or its links cannot be opened.
    pub fn start(
        settings: Settings,
        codec: Arc<Codec>,
        channels: Arc<Channels>,
        has_corosync: bool,
        last_write_view: ViewId,
        tokens: Arc<TokenStore>,
    ) -> Result<(Self, Receiver<Member>), StartError> {
        let (id, links) = Links::open(&settings, Arc::clone(&codec), !has_corosync)?;
        let backend = if has_corosync {
            let me = Member { node: id, incarnation: std::process::id().into() };
            MembershipBackend::Corosync(Box::new(engine::Membership::new(settings.config(), me)))
        } else {
            let mut own = Membership::new(settings.config(), id, new_incarnation(), now(), last_write_view);
            own.honour_earlier_token(now(), tokens.earlier());
            MembershipBackend::Builtin(Box::new(own))
        };
        let pace = Pace::default();
        pace.set(backend.pace());
        let (lost, losses) = channel();
        let state = State {
            backend,
            write_lease: WriteLease::default(),
            persisted_view: last_write_view,
            pending_lease: None,
            lost: Some(lost),
            eviction_count: 0,
            times: BTreeMap::new(),
            corosync_outbox: Vec::new(),
            unfenced: BTreeSet::new(),
            fenced_count: 0,
            absences: Absences::new(settings.nodes.iter().map(|node| node.id).filter(|node| *node != id)),
            to_fence: BTreeSet::new(),
            awaited: BTreeSet::new(),
            options: ClusterOptions::default(),
            fencing: FencingState::default(),
            findings: Vec::new(),
            unblocking: Unblocking::default(),
            exclusions: Exclusions::new(id, &settings.config().rule),
            installed_at: now(),
            unsaved_view: None,
            witness_problem: None,
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        let (is_silent, fencer) = (AtomicBool::new(false), Fencer::new(channels));
        let own_name =
            settings.nodes.iter().find(|node| node.id == id).expect("this node is configured").name.clone();
        let (settings, reloader) = (RwLock::new(Arc::new(settings)), Reloader::new(codec, tokens));
        Ok((
            Self {
                settings,
                id,
                own_name,
                daemon_id: new_incarnation(),
                pace,
                reloader,
                links,
                state,
                changed,
                is_silent,
                fencer,
            },
            losses,
        ))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the membership protocol until the shutdown flag is set, then leaves the cluster.
    ///
    /// # Errors
    /// If a heartbeat socket fails.
    pub fn run(&self, has_dlm_controld: bool, shutdown: &AtomicBool) -> io::Result<()> {
        let has_corosync = matches!(self.state().backend, MembershipBackend::Corosync(_));
        let mut ran = Ok(());
        if has_corosync {
            self.follow_corosync(has_dlm_controld, shutdown);
        } else {
            ran = self.run_builtin(shutdown);
        }
        self.state().lost = None;
        ran
    }

    fn run_builtin(&self, shutdown: &AtomicBool) -> io::Result<()> {
        while !shutdown.load(Relaxed) {
            let wait = match &self.state().backend {
                MembershipBackend::Builtin(own) => own.deadline().since(now()),
                MembershipBackend::Corosync(_) => {
                    unreachable!("the Corosync backend sends no UDP heartbeats")
                }
            };
            let event = match self.links.receive(wait.max(Duration::from_millis(1)))? {
                Some(Event::Heartbeat(heartbeat)) => self.screen(heartbeat).map(Event::Heartbeat),
                other => other,
            };
            self.handle(event.unwrap_or(Event::Timeout));
        }
        for _ in 0..if self.is_silent() { 0 } else { LEAVE_HEARTBEATS } {
            self.handle(Event::Leave);
            std::thread::sleep(LEAVE_HEARTBEAT_INTERVAL);
        }
        Ok(())
    }

    fn handle(&self, event: Event) {
        self.handle_if(|_| true, event);
    }

    /// No view is installed between the check and the event.
    fn handle_if(&self, applies: impl FnOnce(&State) -> bool, event: Event) {
        let state = self.state();
        if applies(&state) {
            self.drive_locked(state, |backend, now, out| {
                if let MembershipBackend::Builtin(own) = backend {
                    own.handle(now, event, out);
                }
            });
        }
    }

    /// Applies `step` to the membership state machine, and performs the resulting actions.
    fn drive(&self, step: impl FnOnce(&mut MembershipBackend, Instant, &mut Vec<Action>)) {
        self.drive_locked(self.state(), step);
    }

    fn drive_locked(
        &self,
        mut state: MutexGuard<'_, State>,
        step: impl FnOnce(&mut MembershipBackend, Instant, &mut Vec<Action>),
    ) {
        let mut actions = Vec::new();
        let before = state.backend.view().members.clone();
        let summary = |state: &State| {
            (
                state.backend.view().id,
                state.write_lease.view,
                state.backend.is_agreed(),
                state.absences.states(),
            )
        };
        let summary_before = summary(&state);
        step(&mut state.backend, now(), &mut actions);
        self.pace.set(state.backend.pace());
        for action in actions {
            match action {
                Action::Send(heartbeat) if matches!(state.backend, MembershipBackend::Builtin(_)) => {
                    if !state.exclusions.is_withdrawn() {
                        self.links.send(&heartbeat);
                    }
                }
                Action::Send(heartbeat) => state.corosync_outbox.push(heartbeat),
                Action::Install { view, was_evicted } => {
                    let members: Vec<_> = view.members.iter().map(|member| self.name(*member)).collect();
                    tracing::info!(
                        members = members.join(" "),
                        number = state.backend.ring(),
                        "cluster membership changed"
                    );
                    state.fencing.install_view(&members);
                    (state.unblocking, state.installed_at) = (Unblocking::default(), now());
                    state.exclusions.install_view();
                    state.absences.install(&before, &view.members);
                    state.awaited.retain(|node| view.members.iter().all(|member| member.node != *node));
                    if was_evicted {
                        state.absences.reset();
                        // This also counts for a node that has just started: its previous incarnation may
                        // have left resources running.
                        state.eviction_count += 1;
                        if state.write_lease != WriteLease::default() {
                            tracing::warn!(
                                "this node was evicted: the other nodes continued without it. Its resources are stopped and its locks are invalid; look for a stall or a network outage"
                            );
                        }
                    }
                    let is_lost = |member: &&Member| {
                        !view.members.iter().any(|other| other.node == member.node)
                            && !state.backend.is_gone(**member)
                    };
                    let lost: Vec<Member> = before.iter().filter(is_lost).copied().collect();
                    for member in &lost {
                        tracing::warn!(
                            node = self.name(*member),
                            nodeid = member.node,
                            "node lost: it dropped out of the membership without leaving cleanly; check its power and network, and `crm status`"
                        );
                        state.start_fencing(member.node);
                    }
                    let now_s = now().0 / 1_000_000_000;
                    for member in view.members.iter().filter(|member| !before.contains(member)) {
                        state.times.entry(member.node).or_default().joined_s = now_s;
                    }
                    for member in before.iter().filter(|member| !view.members.contains(member)) {
                        let times = state.times.entry(member.node).or_default();
                        times.gone_s = now_s;
                        if lost.contains(member) {
                            times.lost_s = now_s;
                        }
                    }
                }
                Action::WriteLease(lease) => {
                    state.pending_lease = Some(lease);
                    state.activate_pending_lease();
                }
            }
        }
        let State { absences, backend, .. } = &mut *state;
        absences.refresh(|member| backend.is_gone(member));
        observe::publish(self.describe(&state));
        let is_new = state
            .backend
            .last_write_view()
            .is_some_and(|last_write_view| last_write_view != state.persisted_view);
        if is_new || summary_before != summary(&state) {
            self.changed.notify_all();
        }
    }

    /// A snapshot of the current view, quorum and write lease.
    pub fn membership(&self) -> MembershipStatus {
        self.membership_of(&self.state())
    }

    fn membership_of(&self, state: &State) -> MembershipStatus {
        let view = state.backend.view();
        let now = now();
        MembershipStatus {
            view: view.id,
            members: view
                .members
                .iter()
                .map(|member| (self.name(*member), self.links.addresses_of(member.node)))
                .collect(),
            is_coordinator: view.id.coordinator.node == self.id && !view.members.is_empty(),
            has_write_lease: is_lease_valid(view, now, &state.write_lease),
            is_agreed: state.backend.is_agreed(),
            is_cut_off: state.backend.is_cut_off(now, &state.write_lease),
            evictions: state.eviction_count,
            may_fence: state.may_fence(),
            waits_for_fencing: state.backend.waits_for_fencing(),
            is_quorate_until_fencing: self.is_quorate_until_fencing(state),
            absence_states: state.absences.states(),
        }
    }

    fn is_quorate_until_fencing(&self, state: &State) -> bool {
        let State { backend, absences, write_lease, .. } = state;
        backend.waits_for_fencing()
            && backend.may_fence()
            && (self.settings().two_node || backend.builtin().is_none())
            && !is_lease_valid(backend.view(), now(), write_lease)
            && absences.states().values().any(|absence| *absence < AbsenceState::Left)
    }

    /// Waits until the membership status differs from `before` or the timeout expires, and returns the
    /// current status.
    pub fn wait_for_membership_change(
        &self,
        before: &MembershipStatus,
        timeout: Duration,
    ) -> MembershipStatus {
        let state = self.state();
        let is_same = |state: &mut State| self.membership_of(state) == *before;
        let waited = self.changed.wait_timeout_while(state, timeout, is_same);
        self.membership_of(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn set_weight(&self, weight: u32) {
        self.state().backend.set_weight(weight);
    }

    /// The deadline of the latest write lease on `CLOCK_BOOTTIME`, even if it has expired. `None` if there
    /// has never been one.
    pub fn write_lease_deadline_ns(&self) -> Option<u64> {
        Some(self.state().write_lease.until.0).filter(|until| *until != 0)
    }

    /// Returns the time in nanoseconds until which this node may write to shared storage (its write lease),
    /// and how often it has been evicted from the cluster. Both are read atomically, for the DLM.
    pub fn lease_and_evictions(&self) -> (u64, u64) {
        let state = self.state();
        (state.write_lease.until.0, state.eviction_count)
    }

    /// The time between heartbeats while nothing changes.
    pub fn heartbeat_interval(&self) -> Duration {
        self.pace.heartbeat_interval()
    }

    /// This node and its incarnation.
    pub fn me(&self) -> Member {
        self.state().backend.me()
    }

    pub fn witness_problem(&self) -> Option<String> {
        self.state().witness_problem.clone()
    }

    pub fn set_witness_problem(&self, problem: Option<String>) {
        self.state().witness_problem = problem;
    }

    /// Returns the current membership view, and the weight of this node, which the quorum witness uses to
    /// break a tie between partitions.
    pub fn view(&self) -> (View, u32) {
        let state = self.state();
        (state.backend.view().clone(), state.backend.weight())
    }

    /// Passes the vote of the witness disk (quorum disk) to the membership protocol. The vote has the same
    /// form as a heartbeat from a network witness.
    pub fn take_vote(&self, vote: Heartbeat) {
        self.handle(Event::Heartbeat(vote));
    }

    /// The settings in use. A reload replaces them.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes the daemon exit without announcing it. The other nodes must then wait for its lease to expire,
    /// or fence it.
    pub fn suppress_leave(&self) {
        self.is_silent.store(true, Relaxed);
    }

    /// Whether the daemon will exit without announcing a clean leave.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Relaxed)
    }

    /// This node's `nodeid`.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The IP addresses of every configured node, including this one.
    pub fn all_addresses(&self) -> BTreeMap<u32, Vec<IpAddr>> {
        let addresses = |id| self.links.addresses_of(id).iter().map(SocketAddr::ip).collect();
        self.settings().nodes.iter().map(|node| (node.id, addresses(node.id))).collect()
    }

    /// The name of the node with this address, or else the address.
    pub fn name_at(&self, address: IpAddr) -> String {
        let has_it =
            |(id, _): &(u32, String)| self.links.addresses_of(*id).iter().any(|own| own.ip() == address);
        self.names().find(has_it).map_or_else(|| address.to_string(), |(_, name)| name)
    }

    /// This node's name in the cluster configuration.
    pub fn own_name(&self) -> &str {
        &self.own_name
    }

    /// The id and name of every configured node.
    pub fn names(&self) -> impl Iterator<Item = (u32, String)> + use<> {
        Vec::from_iter(self.settings().nodes.iter().map(|node| (node.id, node.name.clone()))).into_iter()
    }

    /// The local addresses of this node's links.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.links.addresses_of(self.id)
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node(&self, address: IpAddr) -> bool {
        self.links.is_node_address(address)
    }

    /// The token timeout: a node that is silent for this long is lost. While the members differ in it, the longest.
    pub fn token(&self) -> Duration {
        self.pace.token()
    }

    fn name(&self, member: Member) -> String {
        let settings = self.settings();
        let node = settings.nodes.iter().find(|node| node.id == member.node);
        node.map_or_else(|| member.node.to_string(), |node| node.name.clone())
    }
}

/// Draws a random, non-zero incarnation number.
pub fn new_incarnation() -> u64 {
    getrandom::u64().expect("the kernel has random numbers") | 1
}
