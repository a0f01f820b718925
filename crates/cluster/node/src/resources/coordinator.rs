//! The coordinator (DC) of a view: it collects the members' reports, keeps their CIBs equal, and drives the controller.

mod absent;
mod connections;
mod outputs;
mod requests;
mod shutdown_locks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_cib::Element;
use cluster_controller::{Controller, LockTable, MemberReport};
use cluster_engine::dlm::LockspaceCoordinator;
use cluster_manager_api::{Reply, Report};
use cluster_model::{Configuration, NoQuorumPolicy};
use threads::Instant;
use threads::mpsc::{Receiver, Sender, channel};

use super::cib::{Cib, version};
use super::message::{Absent, CoordinatorMessage, MemberMessage, ShutdownReport};
use super::{ResourceService, now};
use crate::channel::{ChannelSender, Channels};
use crate::node::{AbsenceState, AbsenceStates, Fencer, MembershipStatus, Node, SbdSlots};
use crate::shutdown::Shutdown;

/// The longest time between two looks at the membership, the date rules and the shutdown flag.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Events that have queued up are taken together, up to this many, so that the scheduler runs once for them.
const EVENTS_PER_ROUND_MAX: usize = 256;

const UNSAVED: &str =
    "the change is in effect, but no node could save it, so a restart may undo it; see `lockstep status`";

/// Decides for the cluster while its node is the view's coordinator.
pub struct Coordinator {
    node: Arc<Node>,
    fencer: Arc<Fencer>,
    channels: Arc<Channels>,
    resources: Arc<ResourceService>,
}

enum Event {
    Connected(String, ChannelSender),
    Message(String, MemberMessage),
    Disconnected(String),
    FencingFailed(String),
    MembershipChanged,
}

/// The coordinator's connection to a member.
#[derive(Default)]
struct Follower {
    to: Option<ChannelSender>,
    is_evicted: bool,
    /// The CIB that it has stored.
    cib: Option<String>,
    is_stale: bool,
    /// It has that CIB only in memory.
    is_unsaved: bool,
    /// The CIB that it was sent last.
    sent_cib: Option<String>,
    /// What it knows of absent nodes.
    absences: AbsenceStates,
    /// What it was told of them since.
    sent_absent: Option<Absent>,
    sbd_slots: SbdSlots,
    shutdown: ShutdownReport,
    sent_locks: Option<LockTable>,
    /// The requests that are answered when its report has this number.
    awaiting_report: BTreeMap<u64, Requester>,
}

/// Where the reply to a request goes.
struct Requester {
    member: String,
    request_id: u64,
}

/// The coordinator's state in one view.
struct Term<'a> {
    coordinator: &'a Coordinator,
    inbox: Sender<Event>,
    began: Instant,
    membership: MembershipStatus,
    followers: BTreeMap<String, Follower>,
    controller: Controller,
    lockspaces: LockspaceCoordinator,
    /// `None` until all members have said which CIB they have.
    cib: Option<Cib>,
    /// The requests that are answered when all members have stored the current CIB.
    awaiting_cib: Vec<Requester>,
    verdict: absent::Verdict,
    /// At least as new as any member's.
    shutdown_locks: LockTable,
    cut_off_since: Option<Instant>,
    /// Whether the controller was polled in the last round.
    is_acting: bool,
}

impl Coordinator {
    pub fn new(
        node: Arc<Node>,
        fencer: Arc<Fencer>,
        channels: Arc<Channels>,
        resources: Arc<ResourceService>,
    ) -> Self {
        Self { node, fencer, channels, resources }
    }

    /// Coordinates each view that has this node as its coordinator, until the shutdown flag is set.
    pub fn run(&self, shutdown: &Shutdown) {
        let mut membership = self.node.membership();
        while !shutdown.is_set() {
            if membership.is_coordinator {
                self.coordinate(membership.clone(), shutdown);
                membership = self.node.membership();
            } else {
                membership = self.node.wait_for_membership_change(&membership, POLL_INTERVAL);
            }
        }
    }

    fn coordinate(&self, membership: MembershipStatus, shutdown: &Shutdown) {
        let (inbox, events) = channel();
        let is_over = Shutdown::default();
        self.connect(&membership, &inbox, &is_over);
        let names = || membership.members.keys();
        let mut term = Term {
            coordinator: self,
            inbox,
            began: Instant::now(),
            followers: names().map(|name| (name.clone(), Follower::default())).collect(),
            controller: Controller::new(self.node.own_name(), names().cloned()),
            lockspaces: LockspaceCoordinator::new(names().map(|name| self.id_of(name))),
            membership,
            cib: None,
            awaiting_cib: Vec::new(),
            verdict: absent::Verdict::default(),
            shutdown_locks: LockTable::default(),
            cut_off_since: None,
            is_acting: false,
        };
        term.run(&events, shutdown);
        is_over.set();
        term.followers.values().filter_map(|follower| follower.to.as_ref()).for_each(ChannelSender::shutdown);
    }

    fn id_of(&self, name: &str) -> u32 {
        let found = self.node.names().find(|(_, known)| *known == name);
        // A member of Corosync that is not configured here goes by its id.
        found.map(|(id, _)| id).or_else(|| name.parse().ok()).unwrap_or_default()
    }
}

impl Follower {
    fn send(&mut self, message: &CoordinatorMessage) {
        // A failed send means that the connection is gone, which its reader thread reports.
        let _ = self.to.as_mut().map(|to| to.send(message));
    }
}

impl Term<'_> {
    fn run(&mut self, events: &Receiver<Event>, shutdown: &Shutdown) {
        while !shutdown.is_set() {
            let timer =
                self.controller.deadline().filter(|_| self.is_acting).map(|at| at.since(now().monotonic));
            let first = events.recv_timeout(timer.map_or(POLL_INTERVAL, |timer| timer.min(POLL_INTERVAL)));
            let queued: Vec<Event> =
                first.into_iter().chain(events.try_iter().take(EVENTS_PER_ROUND_MAX)).collect();
            let membership = self.coordinator.node.membership();
            if membership.view != self.membership.view {
                return;
            }
            self.cut_off_since =
                membership.is_cut_off.then(|| self.cut_off_since.unwrap_or_else(Instant::now));
            self.membership = membership;
            queued.into_iter().for_each(|event| self.handle_event(event));
            self.advance();
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::MembershipChanged => {}
            Event::Connected(name, to) => self.reset_follower(name, Some(to)),
            Event::Disconnected(name) => self.reset_follower(name, None),
            Event::FencingFailed(name) => self.controller.fencing_failed(&name, now()),
            Event::Message(name, message) => self.handle_message(&name, message),
        }
    }

    fn reset_follower(&mut self, name: String, to: Option<ChannelSender>) {
        self.lockspaces.reset_member(self.coordinator.id_of(&name));
        self.controller.reset_member(&name);
        let unknown = Reply::unknown(&format!("the connection to `{name}` was lost"));
        let earlier = self.followers.insert(name, Follower { to, ..Follower::default() });
        for requester in earlier.into_iter().flat_map(|earlier| earlier.awaiting_report.into_values()) {
            self.reply(requester, unknown.clone());
        }
    }

    fn handle_message(&mut self, name: &str, message: MemberMessage) {
        let id = self.coordinator.id_of(name);
        let Some(follower) = self.followers.get_mut(name) else { return };
        match message {
            MemberMessage::Request(request_id, request) => {
                self.handle_request(Requester { member: name.to_owned(), request_id }, request)
            }
            MemberMessage::StoredCib { cib, is_stale, is_unsaved } => {
                (follower.cib, follower.is_stale, follower.is_unsaved) = (Some(cib), is_stale, is_unsaved)
            }
            MemberMessage::Lockspaces { number, incarnation, reports } => {
                self.lockspaces.receive_report(id, number, incarnation, reports)
            }
            MemberMessage::Refused { number, why } => {
                if let Some(requester) = follower.awaiting_report.remove(&number) {
                    self.reply(requester, Reply::Refused(why));
                }
            }
            MemberMessage::Report {
                number,
                report,
                is_leaving,
                is_evicted,
                absence_states,
                attributes,
                pending,
                shutdown,
                sbd_slots,
            } => {
                self.shutdown_locks.merge(&shutdown.locks);
                follower.shutdown = shutdown;
                follower.sbd_slots = sbd_slots;
                if self.controller.latest(name).is_none() {
                    follower.send(&CoordinatorMessage::Capable);
                }
                if follower.absences != absence_states {
                    follower.absences = absence_states;
                    follower.sent_absent = None;
                }
                let has_recovered = std::mem::replace(&mut follower.is_evicted, is_evicted) && !is_evicted;
                let answered: Vec<(u64, Requester)> =
                    follower.awaiting_report.extract_if(..=number, |_, _| true).collect();
                self.lockspaces.set_evicted(id, is_evicted);
                let report = MemberReport { report, attributes, received: number, pending, is_leaving };
                self.controller.receive(name, report, now());
                answered.into_iter().for_each(|(_, requester)| self.reply(requester, Reply::Done));
                if has_recovered {
                    for follower in self.followers.values_mut() {
                        follower.send(&CoordinatorMessage::AnnounceAddresses);
                    }
                }
            }
        }
    }

    fn send(&mut self, member: &str, message: &CoordinatorMessage) {
        self.followers.get_mut(member).into_iter().for_each(|follower| follower.send(message));
    }

    fn reply(&mut self, requester: Requester, reply: Reply) {
        self.send(&requester.member, &CoordinatorMessage::Reply(requester.request_id, reply));
    }

    /// Whether the view has quorum, but gets no write lease until the absent nodes are fenced.
    fn awaits_fencing(&self) -> bool {
        let MembershipStatus { has_write_lease, may_fence, waits_for_fencing, absence_states, .. } =
            &self.membership;
        !has_write_lease
            && *may_fence
            && *waits_for_fencing
            && absence_states.values().any(|absence| *absence < AbsenceState::Left)
    }

    /// Whether a view that lacks a write lease has the votes for one, and is so new that it may yet get it.
    fn expects_lease(&self) -> bool {
        self.membership.may_fence && self.began.elapsed() < self.coordinator.node.quorum_patience()
    }

    /// Whether the view lacks quorum for good, and `no-quorum-policy` lets it manage resources all the same.
    fn acts_without_quorum(&self, configuration: &Configuration) -> bool {
        let patience = self.coordinator.node.quorum_patience();
        matches!(configuration.options.no_quorum_policy, NoQuorumPolicy::Freeze | NoQuorumPolicy::Ignore)
            && self.cut_off_since.is_some_and(|since| since.elapsed() >= patience)
            // A member says so while it takes DRBD down. The scheduler would stop what the policy keeps there.
            && !self.followers.keys().any(|name| self.controller.latest(name).is_some_and(|own| own.is_leaving))
    }

    /// Does whatever can be done now.
    fn advance(&mut self) {
        self.is_acting = false;
        let has_reported = |(name, follower): (&String, &Follower)| {
            follower.cib.is_some() && self.controller.latest(name).is_some()
        };
        if !self.followers.iter().all(has_reported) {
            return;
        }
        let has_lease = self.membership.has_write_lease && self.membership.is_agreed;
        let configuration = self.synchronize_cib();
        if has_lease && !self.awaits_startup_fencing(configuration.as_deref()) {
            self.update_lockspaces();
        }
        let Some(configuration) = configuration else { return };
        let has_quorum = has_lease || !configuration.options.is_fencing_enabled && self.awaits_fencing();
        self.is_acting = has_quorum || self.acts_without_quorum(&configuration);
        let evicted = self.followers.iter().filter(|(_, follower)| follower.is_evicted);
        let evicted: BTreeSet<String> = evicted.map(|(name, _)| name.clone()).collect();
        let members = self.followers.keys().filter(|name| !evicted.contains(*name));
        let members: BTreeMap<String, Report> =
            members.filter_map(|name| Some((name.clone(), self.controller.outlook(name)?))).collect();
        // This precedes the replies: a node may be stopped as soon as `crm` has turned maintenance on.
        self.judge_absent(&configuration, &members, has_quorum);
        let is_saved = self.followers.values().any(|follower| !follower.is_unsaved);
        for requester in std::mem::take(&mut self.awaiting_cib) {
            self.reply(requester, if is_saved { Reply::Done } else { Reply::Refused(UNSAVED.to_owned()) });
        }
        if has_lease {
            self.notify_absent(&configuration);
        }
        // A member's report ends the wait for the locks, so no timer is needed meanwhile.
        self.is_acting = self.is_acting && self.share_shutdown_locks(&configuration);
        if self.is_acting {
            self.controller.restrict(has_quorum, evicted, self.verdict.holds().held());
            self.controller.poll(now()).into_iter().for_each(|output| self.carry_out(output));
        }
    }

    fn update_lockspaces(&mut self) {
        let mut updates = self.lockspaces.decide();
        for (name, follower) in &mut self.followers {
            if let Some(update) = updates.remove(&self.coordinator.id_of(name)) {
                follower.send(&CoordinatorMessage::Lockspaces(update));
            }
        }
    }

    /// Sends the CIB to the members that lack it. Returns its configuration once all have stored it.
    fn synchronize_cib(&mut self) -> Option<Arc<Configuration>> {
        if self.cib.is_none() {
            let all = self.followers.values().filter_map(|follower| {
                let cib = Element::parse(follower.cib.as_ref()?).ok()?;
                Some((version(&cib), !follower.is_stale, cib))
            });
            let (_, _, mut newest) = all.max_by_key(|(version, is_current, _)| (*version, *is_current))?;
            if !cluster_cib::repair(&mut newest).is_empty() | self.add_members(&mut newest) {
                let [_, epoch, _] = version(&newest);
                newest.set("epoch", epoch.saturating_add(1).to_string());
            }
            self.adopt(newest);
        }
        let cib: &mut Cib = self.cib.as_mut()?;
        if cib.refresh(&self.coordinator.node) {
            self.controller.configure(Arc::clone(cib.configuration()));
        }
        let mut is_agreed = true;
        for follower in
            self.followers.values_mut().filter(|follower| follower.cib.as_deref() != Some(cib.text()))
        {
            is_agreed = false;
            if follower.sent_cib.as_deref() != Some(cib.text()) {
                follower.sent_cib = Some(cib.text().to_owned());
                follower.send(&CoordinatorMessage::StoreCib(cib.text().to_owned()));
            }
        }
        is_agreed.then(|| Arc::clone(cib.configuration()))
    }

    fn adopt(&mut self, element: Element) {
        let cib = Cib::new(element, &self.coordinator.node);
        let known: BTreeSet<String> = self.cib.iter().flat_map(Cib::remarks).collect();
        cib.remarks()
            .filter(|warning| !known.contains(warning))
            .for_each(|warning| tracing::warn!("{warning}"));
        self.controller.configure(Arc::clone(cib.configuration()));
        self.cib = Some(cib);
    }

    /// Enters the members that the CIB does not list, as Pacemaker does. Returns whether there were any.
    fn add_members(&self, cib: &mut Element) -> bool {
        let mut is_changed = false;
        for (id, name) in self.coordinator.node.names().filter(|(_, name)| self.followers.contains_key(name))
        {
            is_changed |= cluster_cib::enter_node(cib, id, &name);
        }
        is_changed
    }
}
