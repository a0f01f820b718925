//! A node: who is in the cluster, what that means for this server, and who asks.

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

/// That a node leaves is said so often: the others would have to wait for it otherwise.
const FAREWELLS: u32 = 3;
const FAREWELL_PAUSE: Duration = Duration::from_millis(20);
/// How often it is looked whether the daemon ends.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// One node of the cluster.
pub struct Node {
    settings: Settings,
    id: u32,
    links: Links,
    state: Mutex<State>,
    /// Another view, or leave to write in it.
    changed: Condvar,
    /// It ends without a word: something that runs here may still write.
    is_silent: AtomicBool,
    /// Ways to turn nodes off that are not in cluster.conf, by name.
    devices: Mutex<Devices>,
}

/// Where a node stands in the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Standing {
    /// Its view.
    pub view: ViewId,
    /// Everybody in it, by name.
    pub members: BTreeMap<String, Vec<SocketAddr>>,
    /// It speaks for them.
    pub is_representative: bool,
    /// It may write, and nobody outside the view.
    pub has_permit: bool,
    /// All members know that.
    pub is_agreed: bool,
    /// The others may go on without it.
    pub is_cut_off: bool,
    /// Of how many views the others went on without it.
    pub times_lost: u64,
    /// It has quorum, with the witness's vote or without, or is one of a pair.
    pub may_fence: bool,
    /// After a loss there is no permit until the lost node is off.
    pub waits_for_fencing: bool,
    /// What it knows of the nodes outside the view.
    pub fates: Fates,
}

struct State {
    party: Party,
    permit: Permit,
    /// What this node's next life will know of views in which somebody was permitted to write.
    remembered: ViewId,
    /// Counts when that is its view.
    next_permit: Option<Permit>,
    /// Members that are lost, to whoever fences them; none when this node leaves.
    lost: Option<Sender<Member>>,
    times_lost: u64,
    /// What has become of each node.
    seen: BTreeMap<u32, Seen>,
    /// For Corosync to pass on.
    unsaid: Vec<Beat>,
    /// Lost nodes whose last fencing has failed.
    unfenced: BTreeSet<u32>,
    /// How often this node has turned one off.
    fenced_count: u64,
    absences: Absences,
    /// The lives that a thread of `fence_lost` is dealing with.
    to_fence: BTreeSet<Member>,
    /// The unclean nodes that something waits for, as the coordinator says.
    awaited: BTreeSet<u32>,
    /// `maintenance-mode`.
    is_in_maintenance: bool,
    /// `startup-fencing=false`.
    trusts_unseen_nodes: bool,
    /// `dc-deadtime`.
    startup_patience: Duration,
    /// What the stored CIB has that is not served.
    findings: Vec<Finding>,
}

impl Node {
    /// The node that this machine is, as its addresses say, and the members that it loses: for `fence_lost`. `has_corosync` if that runs here
    /// and says who is in the cluster. `permitted` is what [`remember`](Self::remember) has kept.
    ///
    /// # Errors
    /// See [`StartError`].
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

    /// Takes part until told to leave.
    ///
    /// # Errors
    /// From the sockets.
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
                Party::Corosync(_) => unreachable!("it has no beats of its own"),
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

    /// Has something happen, and does what follows.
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
                        "the cluster is now"
                    );
                    state.absences.install(&before, &view.members);
                    state.awaited.retain(|node| view.members.iter().all(|member| member.node != *node));
                    if was_lost {
                        state.absences.forget();
                        // One that has just started may have left something behind in its earlier life.
                        state.times_lost += 1;
                        if state.permit != Permit::default() {
                            tracing::warn!("the others have gone on without this node");
                        }
                    }
                    let is_lost = |member: &&Member| {
                        !view.members.iter().any(|other| other.node == member.node)
                            && !state.party.is_gone(**member)
                    };
                    let lost: Vec<Member> = before.iter().filter(is_lost).copied().collect();
                    lost.iter().for_each(|member| state.have_fenced(member.node));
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

    /// Keeps what this node's next life has to know, before a permit counts that the others could only hear of from it.
    pub fn remember(&self, memory: &Memory, ends: &AtomicBool) {
        while !ends.load(Relaxed) {
            let is_kept =
                |state: &mut State| state.party.permitted().is_none_or(|view| view == state.remembered);
            let waited = self.changed.wait_timeout_while(self.state(), LOOK_INTERVAL, is_kept);
            let permitted = waited.unwrap_or_else(PoisonError::into_inner).0.party.permitted();
            let Some(view) = permitted.filter(|view| *view != self.state().remembered) else { continue };
            if let Err(why) = memory.write(&[view]) {
                tracing::error!(%why, "this node may not write: its next life would not know of it");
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

    /// Where it stands now.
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

    /// Waits until it stands elsewhere than `before`, or for so long.
    pub fn stands_otherwise(&self, before: &Standing, patience: Duration) -> Standing {
        let state = self.state();
        let is_same = |state: &mut State| self.standing_by(state) == *before;
        let waited = self.changed.wait_timeout_while(state, patience, is_same);
        self.standing_by(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// How much would have to move if this node were on the losing side.
    pub fn weigh(&self, weight: u32) {
        self.state().party.weigh(weight);
    }

    /// Until when it may write, by its own clock (`CLOCK_BOOTTIME`), or could last; none if it never could.
    pub fn permitted_until_ns(&self) -> Option<u64> {
        Some(self.state().permit.until.0).filter(|until| *until != 0)
    }

    /// The same in nanoseconds, and of how many views the others have gone on without it.
    pub fn leave_to_lock(&self) -> (u64, u64) {
        let state = self.state();
        (state.permit.until.0, state.times_lost)
    }

    /// Between two heartbeats.
    pub fn beat_interval(&self) -> Duration {
        self.settings.config().beat_interval
    }

    /// This node's part in the lease of a shared disk; none where Corosync counts votes.
    pub fn lease(&self) -> Option<Lease> {
        match &self.state().party {
            Party::Own(own) => Some(Lease::new(self.settings.config(), own.me())),
            Party::Corosync(_) => None,
        }
    }

    /// The view, and how much would have to move if it were on the losing side.
    pub fn view(&self) -> (View, u32) {
        let state = self.state();
        (state.party.view().clone(), state.party.weight())
    }

    /// The witness has given its vote.
    pub fn take_vote(&self, vote: Beat) {
        self.handle(Event::Beat(vote));
    }

    /// The device that resets this server, if there is one.
    pub fn watchdog(&self) -> Option<&Path> {
        self.settings.watchdog.as_deref()
    }

    /// The others are not to be told when it leaves: they have to wait, or turn this server off.
    pub fn be_silent(&self) {
        self.is_silent.store(true, Relaxed);
    }

    /// Whether it ends without telling the others.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Relaxed)
    }

    /// Its number.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Where all nodes are reached, this one among them.
    pub fn all_addresses(&self) -> BTreeMap<u32, Vec<IpAddr>> {
        let addresses = |id| self.links.of(id).iter().map(SocketAddr::ip).collect();
        self.settings.nodes.iter().map(|node| (node.id, addresses(node.id))).collect()
    }

    /// Its own name.
    pub fn own_name(&self) -> &str {
        let own = self.settings.nodes.iter().find(|node| node.id == self.id);
        &own.expect("it has been found by that").name
    }

    /// All nodes that are configured: number and name.
    pub fn names(&self) -> impl Iterator<Item = (u32, &str)> {
        self.settings.nodes.iter().map(|node| (node.id, node.name.as_str()))
    }

    /// Where others reach it.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.links.own()
    }

    /// Whether it is the address of a node, this one or another.
    pub fn is_node(&self, address: IpAddr) -> bool {
        self.links.has(address)
    }

    /// How long a node that is silent is waited for.
    pub fn token(&self) -> Duration {
        self.settings.token
    }

    fn name(&self, member: Member) -> String {
        let node = self.settings.nodes.iter().find(|node| node.id == member.node);
        node.map_or_else(|| member.node.to_string(), |node| node.name.clone())
    }

    /// Answers a tool.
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
        // One of an earlier view says nothing of who is outside this one.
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
    /// Takes a permit as soon as it counts.
    fn take_permit(&mut self) {
        let (own, remembered) = (self.party.permitted().is_some(), self.remembered);
        if let Some(permit) = self.next_permit.take_if(|permit| !own || permit.view == remembered) {
            if self.permit.view != permit.view {
                tracing::info!("this node may write");
            }
            self.permit = permit;
        }
    }
}

/// Random, so that no life is taken for another.
pub fn life() -> u64 {
    getrandom::u64().expect("the kernel has random numbers") | 1
}
