//! The node's membership service: drives the membership backend, tracks the write lease and absent nodes, and
//! answers status requests.

mod absences;
mod admin;
mod corosync;
mod driving;
mod exclusion;
mod farewell;
mod fencing;
mod heartbeats;
mod reload;
mod report;
mod succession;
mod unblocking;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::membership::NodeTimes;
use cluster_cib::Finding;
use cluster_conf::Settings;
use cluster_engine::{Event, Membership, View, WriteLease, corosync as engine};
use cluster_format::{Heartbeat, Member, NodeId, ViewId, WITNESS};
use cluster_model::ClusterOptions;
use threads::{Condvar, Mutex, MutexGuard};
use units::Instant;

use crate::channel::Channels;
use crate::clock::now;
use crate::daemon::Mode;
use crate::host::Host;
use crate::links::{LinkTable, Links, StartError};
use crate::membership::{MembershipBackend, is_lease_valid};
use crate::shutdown::Shutdown;
use crate::token_store::TokenStore;
use crate::witness_disk;
use absences::Absences;
use exclusion::Exclusions;
use fencing::FencingState;
use reload::Prepared;
use unblocking::Unblocking;

pub use absences::{AbsenceState, AbsenceStates};
pub use admin::handle_request;
pub use corosync::{CONTROLD_GROUP, DAEMON_GROUP};
pub use farewell::Farewell;
pub use fencing::{Devices, Fencer, FencerMessage, FencingError, SbdSlots};
pub use succession::{NodeObstacle, NodeSnapshot};

/// A new view gets its write lease within this many tokens, even from a witness that waits for lost nodes.
const PATIENCE_TOKENS: u32 = 2;
/// A quorum disk must be seen unchanged for up to two tokens, and the claim then takes another.
const DISK_PATIENCE_TOKENS: u32 = 5;
/// How often the shutdown flag is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// This node's part in the cluster, shared by all threads of the daemon.
///
/// [`run`](Self::run) drives membership, [`persist_views`](Self::persist_views) saves views, and
/// the [`Fencer`] fences lost members. Other threads read [`membership`](Self::membership)
/// or wait for it to change. With built-in membership, a write lease becomes visible to them only after its
/// view is durable.
pub struct Node {
    host: Arc<dyn Host>,
    channels: Arc<Channels>,
    tokens: Arc<TokenStore>,
    id: NodeId,
    own_name: String,
    state: Mutex<State>,
    /// Signalled when the membership view, the view of the write lease, or the state of a node outside the
    /// cluster changes.
    changed: Condvar,
}

/// A snapshot of this node's view, quorum and write lease.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MembershipStatus {
    pub view: ViewId,
    /// The network addresses of each current cluster member, by node name.
    pub members: BTreeMap<String, Vec<SocketAddr>>,
    /// This node is the view's coordinator (DC).
    pub is_coordinator: bool,
    /// This node holds a valid write lease in this view, so no node outside the view writes.
    pub has_write_lease: bool,
    /// Every member has durably recorded that this view held a write lease.
    pub is_agreed: bool,
    /// This node lacks quorum, so the other nodes may take over its resources.
    pub is_cut_off: bool,
    /// How many times this node has been evicted since the daemon started.
    pub evictions: u64,
    /// The resources have not been stopped since the last of those times.
    pub is_evicted: bool,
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

/// All that changes in a [`Node`]. Its methods never wait.
struct State {
    settings: Arc<Settings>,
    /// Unlike the incarnation, it changes with an upgrade.
    daemon_id: u64,
    links: Links,
    /// The daemon will exit without announcing a clean leave, because a local resource may still write.
    is_silent: bool,
    reload: Option<Prepared>,
    backend: MembershipBackend,
    write_lease: WriteLease,
    /// The id of the latest membership view that was granted a write lease and has been saved to disk.
    persisted_view: ViewId,
    /// A write lease that takes effect once the id of its membership view has been saved to disk.
    pending_lease: Option<WriteLease>,
    eviction_count: u64,
    /// The number of evictions after which the resources have been stopped.
    handled_evictions: u64,
    /// The number of evictions after which no mirror can write that another node may have taken over.
    harmless_evictions: u64,
    /// When each node last joined, left, was lost and was fenced.
    times: BTreeMap<u32, NodeTimes>,
    /// Heartbeats that wait to be broadcast through Corosync.
    corosync_outbox: Vec<Heartbeat>,
    /// Lost nodes whose latest fencing attempt failed.
    unfenced: BTreeSet<u32>,
    /// How many times this node has fenced another.
    fenced_count: u64,
    absences: Absences,
    /// The lost incarnations that are to be fenced, and whether a thread has taken each on.
    to_fence: BTreeMap<Member, bool>,
    /// The unclean nodes that block resources, according to the coordinator.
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
    /// When it was last read, unless that has failed since.
    witness_read_at: Option<Instant>,
    corosync_problem: Option<String>,
}

impl Node {
    /// Identifies this node by its addresses and opens its links. `last_write_view` is the view that
    /// [`persist_views`](Self::persist_views) saved last.
    ///
    /// # Errors
    /// If this machine is not a configured node, or its links cannot be opened.
    pub fn open(
        host: Arc<dyn Host>,
        settings: Settings,
        channels: Arc<Channels>,
        mode: Mode,
        last_write_view: ViewId,
        tokens: Arc<TokenStore>,
    ) -> Result<Arc<Self>, StartError> {
        let table = LinkTable::open(&*host, &settings, mode == Mode::Builtin)?;
        let id = table.id();
        let backend = if mode != Mode::Builtin {
            let me = Member { node: id, incarnation: std::process::id().into() };
            MembershipBackend::Corosync(Box::new(engine::Membership::new(settings.config(), me)))
        } else {
            let mut own = Membership::new(settings.config(), id, new_incarnation(), now(), last_write_view);
            own.honour_earlier_token(now(), tokens.earlier());
            MembershipBackend::Builtin(Box::new(own))
        };
        let state = State {
            daemon_id: new_incarnation(),
            links: Links::new(table, Arc::clone(channels.codec())),
            is_silent: false,
            reload: None,
            backend,
            write_lease: WriteLease::default(),
            persisted_view: last_write_view,
            pending_lease: None,
            eviction_count: 0,
            handled_evictions: 0,
            harmless_evictions: 0,
            times: BTreeMap::new(),
            corosync_outbox: Vec::new(),
            unfenced: BTreeSet::new(),
            fenced_count: 0,
            absences: Absences::new(settings.nodes.iter().map(|node| node.id).filter(|node| *node != id)),
            to_fence: BTreeMap::new(),
            awaited: BTreeSet::new(),
            options: ClusterOptions::default(),
            fencing: FencingState::new(host.clone()),
            findings: Vec::new(),
            unblocking: Unblocking::default(),
            exclusions: Exclusions::new(id, &settings.config().rule),
            installed_at: now(),
            unsaved_view: None,
            witness_problem: None,
            witness_read_at: None,
            corosync_problem: None,
            settings: Arc::new(settings),
        };
        let own_name = state.name_of(id);
        let state = Mutex::new(state);
        let changed = Condvar::new();
        Ok(Arc::new(Self { host, channels, tokens, id, own_name, state, changed }))
    }

    pub fn host(&self) -> &Arc<dyn Host> {
        &self.host
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Runs the membership protocol until the shutdown flag is set, then leaves the cluster. Returns `None` if it
    /// has not announced that.
    ///
    /// # Errors
    /// If a heartbeat socket fails.
    pub fn run(&self, mode: Mode, shutdown: &Shutdown) -> io::Result<Option<Farewell>> {
        if mode == Mode::Builtin {
            return self.exchange_heartbeats(shutdown);
        }
        self.follow_corosync(mode == Mode::CorosyncWithControld, shutdown);
        Ok((!self.is_silent()).then(Farewell::default))
    }

    /// Waits for a notification while `condition` holds, for at most `timeout`.
    #[track_caller]
    fn wait_while(
        &self,
        timeout: Duration,
        condition: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'_, State> {
        self.changed.wait_timeout_while(self.state(), timeout, condition).0
    }

    /// A snapshot of the current view, quorum and write lease.
    pub fn membership(&self) -> MembershipStatus {
        self.state().membership()
    }

    /// Waits until the membership status differs from `before` or the timeout expires, and returns the
    /// current status.
    pub fn wait_for_membership_change(
        &self,
        before: &MembershipStatus,
        timeout: Duration,
    ) -> MembershipStatus {
        self.wait_while(timeout, |state| state.membership() == *before).membership()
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

    /// The deadline of the write lease for DRBD. After an eviction it counts as expired until
    /// [`resume_drbd_lease`](Self::resume_drbd_lease).
    pub fn drbd_lease_deadline_ns(&self) -> Option<u64> {
        let state = self.state();
        let is_withheld = state.eviction_count != state.harmless_evictions;
        Some(state.write_lease.until.0)
            .filter(|until| *until != 0)
            .map(|until| if is_withheld { 1 } else { until })
    }

    /// Records that the mirrors which were promoted before this many evictions fail their I/O, or have been demoted.
    pub fn resume_drbd_lease(&self, evictions: u64) {
        let mut state = self.state();
        state.harmless_evictions = evictions.max(state.harmless_evictions);
    }

    /// Records that the resources have been stopped after this many evictions.
    pub fn set_handled_evictions(&self, evictions: u64) {
        self.state().handled_evictions = evictions;
    }

    /// The end of the write lease in nanoseconds, and the number of evictions. Both are read atomically, for the
    /// DLM.
    pub fn lease_and_evictions(&self) -> (u64, u64) {
        let state = self.state();
        (state.write_lease.until.0, state.eviction_count)
    }

    /// The time between heartbeats while nothing changes.
    pub fn heartbeat_interval(&self) -> Duration {
        self.state().backend.heartbeat_interval()
    }

    /// This node and its incarnation.
    pub fn me(&self) -> Member {
        self.state().backend.me()
    }

    pub fn witness_problem(&self) -> Option<String> {
        self.state().witness_problem.clone()
    }

    /// Records the outcome of an access to the witness disk.
    pub fn set_witness_problem(&self, problem: Option<String>) {
        let mut state = self.state();
        state.witness_read_at = problem.is_none().then(now);
        state.witness_problem = problem;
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
        Arc::clone(&self.state().settings)
    }

    /// Makes the daemon exit without announcing it. The other nodes must then wait for its lease to expire,
    /// or fence it.
    pub fn suppress_leave(&self) {
        self.state().is_silent = true;
    }

    /// Whether the daemon will exit without announcing a clean leave.
    pub fn is_silent(&self) -> bool {
        self.state().is_silent
    }

    /// This node's `nodeid`.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The IP addresses of every configured node, including this one.
    pub fn all_addresses(&self) -> BTreeMap<u32, Vec<IpAddr>> {
        let state = self.state();
        let addresses = |id| state.links.addresses_of(id).iter().map(SocketAddr::ip).collect();
        state.names().map(|(id, _)| (id, addresses(id))).collect()
    }

    /// The addresses of each other member.
    pub fn addresses_of_peers(&self) -> Vec<Vec<SocketAddr>> {
        let state = self.state();
        state
            .member_ids()
            .into_iter()
            .filter(|id| *id != self.id)
            .map(|id| state.links.addresses_of(id))
            .collect()
    }

    /// The name of the node with this address, or else the address.
    pub fn name_at(&self, address: IpAddr) -> String {
        let state = self.state();
        let has_it = |id| state.links.addresses_of(id).iter().any(|own| own.ip() == address);
        state
            .names()
            .find(|(id, _)| has_it(*id))
            .map_or_else(|| address.to_string(), |(_, name)| name.to_owned())
    }

    /// This node's name in the cluster configuration.
    pub fn own_name(&self) -> &str {
        &self.own_name
    }

    /// The id and name of every configured node.
    pub fn names(&self) -> impl Iterator<Item = (u32, String)> + use<> {
        Vec::from_iter(self.state().names().map(|(id, name)| (id, name.to_owned()))).into_iter()
    }

    /// The local addresses of this node's links.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.state().links.addresses_of(self.id)
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node(&self, address: IpAddr) -> bool {
        self.state().links.is_node_address(address)
    }

    /// How long a new view may be without a write lease although it is going to get one.
    pub fn quorum_patience(&self) -> Duration {
        self.state().quorum_patience()
    }

    /// The token timeout: a node that is silent for this long is lost. While the members differ in it, the longest.
    pub fn token(&self) -> Duration {
        self.state().backend.token()
    }
}

impl State {
    fn membership(&self) -> MembershipStatus {
        let view = self.backend.view();
        let now = now();
        MembershipStatus {
            view: view.id,
            members: view
                .members
                .iter()
                .map(|member| (self.name_of(member.node), self.links.addresses_of(member.node)))
                .collect(),
            is_coordinator: view.id.coordinator.node == self.id() && !view.members.is_empty(),
            has_write_lease: is_lease_valid(view, now, &self.write_lease),
            is_agreed: self.backend.is_agreed(),
            is_cut_off: self.backend.is_cut_off(now, &self.write_lease),
            evictions: self.eviction_count,
            is_evicted: self.eviction_count != self.handled_evictions,
            may_fence: self.may_fence(),
            waits_for_fencing: self.backend.waits_for_fencing(),
            is_quorate_until_fencing: self.is_quorate_until_fencing(),
            absence_states: self.absences.states(),
        }
    }

    fn is_quorate_until_fencing(&self) -> bool {
        let State { backend, absences, write_lease, .. } = self;
        backend.waits_for_fencing()
            && backend.may_fence()
            && (self.settings.two_node || backend.builtin().is_none())
            && !is_lease_valid(backend.view(), now(), write_lease)
            && absences.states().values().any(|absence| *absence < AbsenceState::Left)
    }

    fn id(&self) -> NodeId {
        self.backend.me().node
    }

    fn member_ids(&self) -> Vec<NodeId> {
        self.backend.view().members.iter().map(|member| member.node).collect()
    }

    fn names(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.settings.nodes.iter().map(|node| (node.id, node.name.as_str()))
    }

    fn name_of(&self, node: NodeId) -> String {
        self.names().find(|(id, _)| *id == node).map_or_else(|| node.to_string(), |(_, name)| name.to_owned())
    }

    fn quorum_patience(&self) -> Duration {
        let may_claim_disk = witness_disk::device(&self.settings).is_some()
            && self.backend.rule().is_quorum(self.member_ids().into_iter().chain([WITNESS]));
        self.backend.token() * if may_claim_disk { DISK_PATIENCE_TOKENS } else { PATIENCE_TOKENS }
    }

    /// A quorum disk is asked for its vote only when that is needed.
    fn has_idle_quorum_disk(&self) -> bool {
        witness_disk::device(&self.settings).is_some()
            && self.witness_read_at.is_some_and(|at| now().since(at) < self.backend.token() * PATIENCE_TOKENS)
            && self.write_lease.until > now()
    }

    fn is_heard(&self, node: NodeId) -> bool {
        self.links.is_heard(node, self.backend.token())
    }
}

/// Draws a random, non-zero incarnation number.
pub fn new_incarnation() -> u64 {
    threads::random() | 1
}
