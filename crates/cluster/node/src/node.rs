//! The node's membership service: drives the membership backend, tracks the write lease and absent nodes, and
//! answers status requests.

mod absences;
mod corosync;
mod fencing;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use absences::{Fate, Fates};
pub use fencing::{NO_WAY, STARTUP_PATIENCE};

use cluster_cib::Finding;
use cluster_conf::Settings;
use cluster_engine::admin::{NodeStatus, Reply, Request, Seen, Status};
use cluster_engine::{Action, Event, Lease, Membership, Permit, View, corosync as engine};
use cluster_format::{Beat, Member, ViewId};
use units::Instant;

use self::absences::Absences;
use crate::clock::now;
use crate::links::{Links, StartError};
use crate::memory::Memory;
use crate::party::{Party, is_valid};
use crate::resources::Devices;
use crate::wire::Envelope;

/// How many times a clean leave is announced. If all are lost, the other nodes treat this one as lost.
const FAREWELLS: u32 = 3;
const FAREWELL_PAUSE: Duration = Duration::from_millis(20);
/// How often the shutdown flag is checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// This node's part in the cluster, shared by all threads of the daemon.
///
/// [`run`](Self::run) drives membership, [`persist_views`](Self::persist_views) saves views, and
/// [`fence_lost`](Self::fence_lost) fences lost members. Other threads read [`membership`](Self::membership)
/// or wait for it to change. With built-in membership, a write lease becomes visible to them only after its
/// view is durable.
pub struct Node {
    settings: Settings,
    id: u32,
    links: Links,
    state: Mutex<State>,
    /// Signalled when the view, the write lease's view or the knowledge of absent nodes changes.
    changed: Condvar,
    /// The daemon will exit without announcing a clean leave, because a local resource may still write.
    is_silent: AtomicBool,
    /// The fence devices from the CIB, as opposed to those in cluster.conf.
    devices: Mutex<Devices>,
}

/// A snapshot of this node's view, quorum and write lease.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Standing {
    /// The id of the current view.
    pub view: ViewId,
    /// The addresses of each member of the view, by node name.
    pub members: BTreeMap<String, Vec<SocketAddr>>,
    /// This node is the view's coordinator (DC).
    pub is_representative: bool,
    /// This node holds a valid write lease in this view, so no node outside the view writes.
    pub has_permit: bool,
    /// All members have durably recorded a write lease in this view.
    pub is_agreed: bool,
    /// This node lacks quorum, so the other nodes may take over its resources.
    pub is_cut_off: bool,
    /// How many times this node has been evicted since the daemon started.
    pub times_lost: u64,
    /// This node may fence others: it has quorum, with or without the witness, or is one of a two-node
    /// cluster.
    pub may_fence: bool,
    /// After a node is lost, there is no write lease until that node is fenced.
    pub waits_for_fencing: bool,
    /// What this node knows about each node outside the view.
    pub fates: Fates,
}

struct State {
    party: Party,
    permit: Permit,
    /// The latest view with a write lease that has been saved to disk.
    remembered: ViewId,
    /// A lease that takes effect once its view has been saved.
    next_permit: Option<Permit>,
    /// Sends lost members to the fencing thread. `None` after shutdown.
    lost: Option<Sender<Member>>,
    times_lost: u64,
    /// When each node last joined, left, was lost and was fenced.
    seen: BTreeMap<u32, Seen>,
    /// Heartbeats that wait to be broadcast through Corosync.
    unsaid: Vec<Beat>,
    /// Lost nodes whose latest fencing attempt failed.
    unfenced: BTreeSet<u32>,
    /// How many times this node has fenced another.
    fenced_count: u64,
    absences: Absences,
    /// The incarnations for which a fencing thread is running.
    to_fence: BTreeSet<Member>,
    /// The unclean nodes that block resources, according to the coordinator.
    awaited: BTreeSet<u32>,
    /// The cluster property `maintenance-mode`.
    is_in_maintenance: bool,
    /// The cluster property `startup-fencing` is false.
    trusts_unseen_nodes: bool,
    /// The cluster property `dc-deadtime`.
    startup_patience: Duration,
    /// The unsupported or invalid settings in the stored CIB.
    findings: Vec<Finding>,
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
        envelope: Arc<Envelope>,
        has_corosync: bool,
        permitted: ViewId,
    ) -> Result<(Self, Receiver<Member>), StartError> {
        let (id, links) = Links::open(&settings, envelope, !has_corosync)?;
        let party = if has_corosync {
            let me = Member { node: id, life: std::process::id().into() };
            Party::Corosync(engine::Membership::new(settings.config(), me))
        } else {
            Party::Own(Box::new(Membership::new(settings.config(), id, life(), now(), permitted)))
        };
        let (lost, losses) = channel();
        let state = State {
            party,
            permit: Permit::default(),
            remembered: permitted,
            next_permit: None,
            lost: Some(lost),
            times_lost: 0,
            seen: BTreeMap::new(),
            unsaid: Vec::new(),
            unfenced: BTreeSet::new(),
            fenced_count: 0,
            absences: Absences::new(settings.nodes.iter().map(|node| node.id).filter(|node| *node != id)),
            to_fence: BTreeSet::new(),
            awaited: BTreeSet::new(),
            is_in_maintenance: false,
            trusts_unseen_nodes: false,
            startup_patience: STARTUP_PATIENCE,
            findings: Vec::new(),
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        let (is_silent, devices) = (AtomicBool::new(false), Mutex::default());
        Ok((Self { settings, id, links, state, changed, is_silent, devices }, losses))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the membership protocol until the shutdown flag is set, then leaves the cluster.
    ///
    /// # Errors
    /// If a heartbeat socket fails.
    pub fn run(&self, leaves: &AtomicBool) -> io::Result<()> {
        let has_corosync = matches!(self.state().party, Party::Corosync(_));
        let mut ran = Ok(());
        if has_corosync {
            self.follow_corosync(leaves);
        } else {
            ran = self.take_part(leaves);
        }
        self.state().lost = None;
        ran
    }

    fn take_part(&self, leaves: &AtomicBool) -> io::Result<()> {
        while !leaves.load(Relaxed) {
            let wait = match &self.state().party {
                Party::Own(own) => own.deadline().since(now()),
                Party::Corosync(_) => unreachable!("the Corosync backend sends no UDP heartbeats"),
            };
            let beat = self.links.receive(wait.max(Duration::from_millis(1)))?;
            self.handle(beat.map_or(Event::Timeout, Event::Beat));
        }
        for _ in 0..if self.is_silent() { 0 } else { FAREWELLS } {
            self.handle(Event::Leave);
            std::thread::sleep(FAREWELL_PAUSE);
        }
        Ok(())
    }

    fn handle(&self, event: Event) {
        self.change(|party, now, out| {
            if let Party::Own(own) = party {
                own.handle(now, event, out);
            }
        });
    }

    /// Runs one step of the membership backend and performs the resulting actions.
    fn change(&self, happens: impl FnOnce(&mut Party, Instant, &mut Vec<Action>)) {
        let mut actions = Vec::new();
        let mut state = self.state();
        let before = state.party.view().members.clone();
        let stood = |state: &State| {
            (state.party.view().id, state.permit.view, state.party.is_agreed(), state.absences.fates())
        };
        let stood_before = stood(&state);
        happens(&mut state.party, now(), &mut actions);
        for action in actions {
            match action {
                Action::Send(beat) if matches!(state.party, Party::Own(_)) => self.links.send(&beat),
                Action::Send(beat) => state.unsaid.push(beat),
                Action::Install { view, was_lost } => {
                    let members: Vec<_> = view.members.iter().map(|member| self.name(*member)).collect();
                    tracing::info!(
                        members = members.join(" "),
                        number = state.party.ring(),
                        "cluster membership changed"
                    );
                    state.absences.install(&before, &view.members);
                    state.awaited.retain(|node| view.members.iter().all(|member| member.node != *node));
                    if was_lost {
                        state.absences.forget();
                        // This also counts for a node that has just started: its previous incarnation may
                        // have left resources running.
                        state.times_lost += 1;
                        if state.permit != Permit::default() {
                            tracing::warn!("this node was evicted: the other nodes continued without it. Its resources are stopped and its locks are invalid; look for a stall or a network outage");
                        }
                    }
                    let is_lost = |member: &&Member| {
                        !view.members.iter().any(|other| other.node == member.node)
                            && !state.party.is_gone(**member)
                    };
                    let lost: Vec<Member> = before.iter().filter(is_lost).copied().collect();
                    for member in &lost {
                        tracing::warn!(
                            node = self.name(*member),
                            nodeid = member.node,
                            "node lost: it dropped out of the membership without leaving cleanly; check its power and network, and `crm status`"
                        );
                        state.have_fenced(member.node);
                    }
                    let now_s = now().0 / 1_000_000_000;
                    for member in view.members.iter().filter(|member| !before.contains(member)) {
                        state.seen.entry(member.node).or_default().joined_s = now_s;
                    }
                    for member in before.iter().filter(|member| !view.members.contains(member)) {
                        let seen = state.seen.entry(member.node).or_default();
                        seen.gone_s = now_s;
                        if lost.contains(member) {
                            seen.lost_s = now_s;
                        }
                    }
                }
                Action::Permit(permit) => {
                    state.next_permit = Some(permit);
                    state.take_permit();
                }
            }
        }
        let State { absences, party, .. } = &mut *state;
        absences.refresh(|member| party.is_gone(member));
        observe::publish(self.describe(&state));
        let is_new = state.party.permitted().is_some_and(|permitted| permitted != state.remembered);
        if is_new || stood_before != stood(&state) {
            self.changed.notify_all();
        }
    }

    /// Saves each view that gets a write lease, and only then activates the lease. After a restart, this node
    /// may be the only one that can tell others about that view.
    pub fn remember(&self, memory: &Memory, ends: &AtomicBool) {
        while !ends.load(Relaxed) {
            let is_kept =
                |state: &mut State| state.party.permitted().is_none_or(|view| view == state.remembered);
            let waited = self.changed.wait_timeout_while(self.state(), LOOK_INTERVAL, is_kept);
            let permitted = waited.unwrap_or_else(PoisonError::into_inner).0.party.permitted();
            let Some(view) = permitted.filter(|view| *view != self.state().remembered) else { continue };
            if let Err(why) = memory.write(&[view]) {
                tracing::error!(%why, "cannot save the membership view; writes stay blocked until it is saved. Check /var/lib/corosync");
                std::thread::sleep(LOOK_INTERVAL);
                continue;
            }
            let mut state = self.state();
            state.remembered = view;
            state.take_permit();
            drop(state);
            self.handle(Event::Remembered(view));
            self.changed.notify_all();
        }
    }

    /// A snapshot of the current view, quorum and write lease.
    pub fn standing(&self) -> Standing {
        self.standing_by(&self.state())
    }

    fn standing_by(&self, state: &State) -> Standing {
        let view = state.party.view();
        let now = now();
        Standing {
            view: view.id,
            members: view
                .members
                .iter()
                .map(|member| (self.name(*member), self.links.of(member.node)))
                .collect(),
            is_representative: view.id.representative.node == self.id && !view.members.is_empty(),
            has_permit: is_valid(view, now, &state.permit),
            is_agreed: state.party.is_agreed(),
            is_cut_off: state.party.is_cut_off(now, &state.permit),
            times_lost: state.times_lost,
            may_fence: state.may_fence(),
            waits_for_fencing: state.party.waits_for_fencing(),
            fates: state.absences.fates(),
        }
    }

    /// Waits until the membership status differs from `before` or the timeout expires, and returns the
    /// current status.
    pub fn stands_otherwise(&self, before: &Standing, patience: Duration) -> Standing {
        let state = self.state();
        let is_same = |state: &mut State| self.standing_by(state) == *before;
        let waited = self.changed.wait_timeout_while(state, patience, is_same);
        self.standing_by(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Sets the cost of moving this node's resources, which the witness uses to break ties.
    pub fn weigh(&self, weight: u32) {
        self.state().party.weigh(weight);
    }

    /// The deadline of the latest write lease on `CLOCK_BOOTTIME`, even if it has expired. `None` if there
    /// has never been one.
    pub fn permitted_until_ns(&self) -> Option<u64> {
        Some(self.state().permit.until.0).filter(|until| *until != 0)
    }

    /// The write lease's deadline in nanoseconds and the eviction count, read atomically for the lock
    /// manager.
    pub fn leave_to_lock(&self) -> (u64, u64) {
        let state = self.state();
        (state.permit.until.0, state.times_lost)
    }

    /// The time between heartbeats while nothing changes.
    pub fn beat_interval(&self) -> Duration {
        self.settings.config().beat_interval
    }

    /// Creates this node's state machine for a witness disk, or `None` if Corosync counts the votes.
    pub fn lease(&self) -> Option<Lease> {
        match &self.state().party {
            Party::Own(own) => Some(Lease::new(self.settings.config(), own.me())),
            Party::Corosync(_) => None,
        }
    }

    /// The current view, and this node's tie-breaking weight.
    pub fn view(&self) -> (View, u32) {
        let state = self.state();
        (state.party.view().clone(), state.party.weight())
    }

    /// Passes the witness disk's vote to the membership protocol.
    pub fn take_vote(&self, vote: Beat) {
        self.handle(Event::Beat(vote));
    }

    /// The path of the configured `watchdog_device`, if any.
    pub fn watchdog(&self) -> Option<&Path> {
        self.settings.watchdog.as_deref()
    }

    /// Makes the daemon exit without announcing it. The other nodes must then wait for its lease to expire,
    /// or fence it.
    pub fn be_silent(&self) {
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
        let addresses = |id| self.links.of(id).iter().map(SocketAddr::ip).collect();
        self.settings.nodes.iter().map(|node| (node.id, addresses(node.id))).collect()
    }

    /// This node's name in the cluster configuration.
    pub fn own_name(&self) -> &str {
        let own = self.settings.nodes.iter().find(|node| node.id == self.id);
        &own.expect("this node is configured").name
    }

    /// The id and name of every configured node.
    pub fn names(&self) -> impl Iterator<Item = (u32, &str)> {
        self.settings.nodes.iter().map(|node| (node.id, node.name.as_str()))
    }

    /// The local addresses of this node's links.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.links.own()
    }

    /// Whether `address` belongs to a configured node (including this one) or the witness.
    pub fn is_node(&self, address: IpAddr) -> bool {
        self.links.has(address)
    }

    /// The token timeout: a node that is silent for this long is lost.
    pub fn token(&self) -> Duration {
        self.settings.token
    }

    fn name(&self, member: Member) -> String {
        let node = self.settings.nodes.iter().find(|node| node.id == member.node);
        node.map_or_else(|| member.node.to_string(), |node| node.name.clone())
    }

    /// Handles a request from a tool on the membership socket.
    pub fn answer(&self, request: Request) -> Reply {
        match request {
            Request::Status => Reply::Status(self.status(&self.state())),
            Request::Fenced(node) => self.confirm_off(node).map_or_else(Reply::Refused, |()| Reply::Done),
        }
    }

    fn status(&self, state: &State) -> Status {
        let (settings, now) = (&self.settings, now());
        let (party, config) = (&state.party, settings.config());
        let view = party.view();
        // A lease from an earlier view proves nothing about the nodes outside this one.
        let permit = Some(state.permit).filter(|permit| permit.view == view.id);
        let left = permit.map_or(Duration::ZERO, |permit| permit.until.since(now));
        let nodes = settings.nodes.iter().map(|node| NodeStatus {
            id: node.id,
            name: node.name.clone(),
            links: node.addresses.iter().cloned().zip(self.links.hears(node.id, settings.token)).collect(),
            votes: node.votes,
            is_member: view.members.iter().any(|member| member.node == node.id),
            is_heard: node.id == self.id || party.hears(node.id),
            seen: state.seen.get(&node.id).copied().unwrap_or_default(),
        });
        Status {
            cluster: settings.cluster_name.clone(),
            node: self.id,
            view: (view.id.representative.node, party.ring()),
            nodes: nodes.collect(),
            witness_votes: settings.witness.as_ref().map(|witness| witness.votes),
            has_witness: party.has_witness(now),
            expected_votes: config.expected_votes(),
            quorum: config.quorum(),
            permit_ms: (!left.is_zero()).then_some(left.as_millis() as u64),
            two_node: settings.two_node,
            waits_for_all: settings.waits_for_all,
        }
    }
}

impl State {
    /// Activates the pending write lease, once its view is durable or if Corosync provides membership.
    fn take_permit(&mut self) {
        let (own, remembered) = (self.party.permitted().is_some(), self.remembered);
        if let Some(permit) = self.next_permit.take_if(|permit| !own || permit.view == remembered) {
            if self.permit.view != permit.view {
                tracing::info!("quorum acquired: this node holds a write lease");
            }
            self.permit = permit;
        }
    }
}

/// Draws a random, non-zero incarnation number.
pub fn life() -> u64 {
    getrandom::u64().expect("the kernel has random numbers") | 1
}
