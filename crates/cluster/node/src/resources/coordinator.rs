//! The part of a view's representative: it knows what there is on each member, and orders what is to be done.

mod absent;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use cluster_cib::{Element, UnpackedCib, unpack};
use cluster_engine::dlm::LockspaceCoordinator;
use cluster_resources::admin::Reply;
use cluster_resources::{Command, Condition, Instance, Report, Role, decide};

use super::message::{Absent, CoordinatorMessage, ExecutorMessage, WireViewId, wire_view_id};
use crate::channel::{self, ChannelHalf};
use crate::node::{AbsenceState, AbsenceStates, MembershipStatus, Node};
use crate::wire::Codec;

/// Between two calls of a member that does not answer.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// How often it is looked whether the view is still the same, beside every event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Decides while its node is the representative.
pub struct Coordinator {
    node: Arc<Node>,
    codec: Arc<Codec>,
}

enum Event {
    /// A member answers.
    Connected(String, ChannelHalf),
    /// It says something.
    Message(String, ExecutorMessage),
    /// It is to be called again.
    Disconnected(String),
    /// The node stands otherwise.
    MembershipChanged,
}

/// What is known of a member.
#[derive(Default)]
struct Follower {
    to: Option<ChannelHalf>,
    report: Option<Report>,
    is_leaving: bool,
    is_evicted: bool,
    /// It has this configuration.
    cib: Option<String>,
    is_stale: bool,
    /// Sent to it, and perhaps not there yet.
    sent_cib: Option<String>,
    /// Orders given.
    commands_sent: u64,
    /// Those that its report does not take into account.
    in_flight: Vec<(u64, Command)>,
    /// What it knows of absent nodes.
    absences: Option<AbsenceStates>,
    /// What it was told of them since.
    sent_absent: Option<Absent>,
}

/// A CIB change whose requester gets a reply once all members have stored it.
struct PendingChange {
    member: String,
    request_id: u64,
    cib: String,
}

struct Term<'a> {
    coordinator: &'a Coordinator,
    membership: MembershipStatus,
    followers: BTreeMap<String, Follower>,
    /// Who has which lockspace.
    lockspaces: LockspaceCoordinator,
    /// None before all have said what they have.
    cib: Option<Element>,
    waiting: Vec<PendingChange>,
    /// Said of the same configuration once.
    warned: String,
    /// Nodes that are being turned off, as something on them cannot be stopped.
    stuck: BTreeSet<String>,
    /// Members have been told that what runs on them runs nowhere else.
    has_notified_absent: bool,
    verdict: absent::Verdict,
}

impl Coordinator {
    /// Of this node.
    pub fn new(node: Arc<Node>, codec: Arc<Codec>) -> Self {
        Self { node, codec }
    }

    /// Leads whenever it is this node's turn.
    pub fn run(&self, shutdown: &AtomicBool) {
        let mut membership = self.node.membership();
        while !shutdown.load(Relaxed) {
            if membership.is_coordinator {
                self.coordinate(membership.clone(), shutdown);
                membership = self.node.membership();
            } else {
                membership = self.node.wait_for_membership_change(&membership, POLL_INTERVAL);
            }
        }
    }

    fn coordinate(&self, membership: MembershipStatus, shutdown: &AtomicBool) {
        let (inbox, events) = channel();
        let is_over = Arc::new(AtomicBool::new(false));
        let view = wire_view_id(membership.view);
        for (name, addresses) in &membership.members {
            let (name, addresses, codec) = (name.clone(), addresses.clone(), Arc::clone(&self.codec));
            let (inbox, is_over) = (inbox.clone(), Arc::clone(&is_over));
            std::thread::spawn(move || {
                for address in addresses.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
                    // A member that is not there yet, or no more: who is in the view is for others to say.
                    let _ = follow(&name, *address, &codec, view, &inbox);
                    std::thread::sleep(RECONNECT_INTERVAL);
                }
            });
        }
        self.watch_membership(membership.clone(), &inbox, &is_over);
        let followers = membership.members.keys().map(|name| (name.clone(), Follower::default())).collect();
        let members = membership.members.keys().map(|name| self.id_of(name));
        let mut term = Term {
            coordinator: self,
            lockspaces: LockspaceCoordinator::new(members),
            membership,
            followers,
            cib: None,
            waiting: Vec::new(),
            warned: String::new(),
            stuck: BTreeSet::new(),
            has_notified_absent: false,
            verdict: absent::Verdict::default(),
        };
        term.run(&events, shutdown);
        is_over.store(true, Relaxed);
        term.followers.values().filter_map(|follower| follower.to.as_ref()).for_each(ChannelHalf::shutdown);
    }

    fn id_of(&self, name: &str) -> u32 {
        let found = self.node.names().find(|(_, known)| *known == name);
        found.expect("members are configured").0
    }

    /// Tells when the node stands otherwise.
    fn watch_membership(
        &self,
        membership: MembershipStatus,
        inbox: &Sender<Event>,
        is_over: &Arc<AtomicBool>,
    ) {
        let (node, inbox, is_over) = (Arc::clone(&self.node), inbox.clone(), Arc::clone(is_over));
        std::thread::spawn(move || {
            let mut before = membership;
            while !is_over.load(Relaxed) {
                let now = node.wait_for_membership_change(&before, POLL_INTERVAL);
                if now != before && inbox.send(Event::MembershipChanged).is_err() {
                    return;
                }
                before = now;
            }
        });
    }
}

/// Calls a member and passes on what it says, to the end of the connection.
fn follow(
    name: &str,
    address: std::net::SocketAddr,
    codec: &Arc<Codec>,
    view: WireViewId,
    inbox: &Sender<Event>,
) -> std::io::Result<()> {
    let (mut to, mut from) = channel::connect(address, codec)?;
    to.send(&CoordinatorMessage::Hello(view))?;
    let closed = |_| std::io::Error::from(std::io::ErrorKind::ConnectionAborted);
    inbox.send(Event::Connected(name.to_owned(), to)).map_err(closed)?;
    while let Ok(message) = from.receive() {
        from.clear_read_timeout()?;
        inbox.send(Event::Message(name.to_owned(), message)).map_err(closed)?;
    }
    inbox.send(Event::Disconnected(name.to_owned())).map_err(closed)
}

/// `admin_epoch`, `epoch` and `num_updates`: the greater is the newer.
fn version(cib: &Element) -> [u64; 3] {
    ["admin_epoch", "epoch", "num_updates"]
        .map(|part| cib.get(part).and_then(|n| n.parse().ok()).unwrap_or_default())
}

impl Follower {
    fn send(&mut self, message: &CoordinatorMessage) {
        // A failed send means that the connection is gone, which its reader thread reports.
        let _ = self.to.as_mut().map(|to| to.send(message));
    }

    /// What it has said, with what it has been told since.
    fn state(&self) -> Option<Report> {
        let mut report = self.report.clone()?;
        for (_, command) in &self.in_flight {
            let unknown = || Instance { condition: Condition::Unknown, ..Instance::default() };
            let instance = report.entry(command.resource.clone()).or_insert_with(unknown);
            instance.running = Some(command.operation);
        }
        Some(report)
    }
}

impl Term<'_> {
    fn run(&mut self, events: &Receiver<Event>, shutdown: &AtomicBool) {
        while !shutdown.load(Relaxed) {
            // No event is as good as one: it may be time to look.
            let event = events.recv_timeout(POLL_INTERVAL).unwrap_or(Event::MembershipChanged);
            let membership = self.coordinator.node.membership();
            if membership.view != self.membership.view {
                return;
            }
            self.membership = membership;
            self.handle_event(event);
            self.advance();
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::MembershipChanged => {}
            Event::Connected(name, to) => {
                self.lockspaces.reset_member(self.coordinator.id_of(&name));
                self.followers.insert(name, Follower { to: Some(to), ..Follower::default() });
            }
            Event::Disconnected(name) => {
                self.lockspaces.reset_member(self.coordinator.id_of(&name));
                self.followers.insert(name, Follower::default());
            }
            Event::Message(name, ExecutorMessage::Request(request_id, request)) => {
                if let Some(reply) = self.handle_request(&name, request_id, request) {
                    self.reply(&name, request_id, reply);
                }
            }
            Event::Message(name, message) => {
                self.notify_started(&name, &message);
                let has_recovered = matches!(&message, ExecutorMessage::Report { is_evicted: false, .. })
                    && self.followers.get(&name).is_some_and(|follower| follower.is_evicted);
                if has_recovered {
                    self.followers
                        .values_mut()
                        .for_each(|follower| follower.send(&CoordinatorMessage::AnnounceAddresses));
                }
                let Some(follower) = self.followers.get_mut(&name) else { return };
                match message {
                    ExecutorMessage::StoredCib { cib, is_stale } => {
                        (follower.cib, follower.is_stale) = (Some(cib), is_stale)
                    }
                    ExecutorMessage::Report { number, report, is_leaving, is_evicted, absence_states } => {
                        if follower.absences != absence_states {
                            (follower.absences, follower.sent_absent) = (absence_states, None);
                        }
                        (follower.report, follower.is_leaving) = (Some(report), is_leaving);
                        follower.is_evicted = is_evicted;
                        self.lockspaces.set_evicted(self.coordinator.id_of(&name), is_evicted);
                        follower.in_flight.retain(|(ordered, _)| *ordered > number);
                    }
                    ExecutorMessage::Lockspaces { number, incarnation, reports } => {
                        self.lockspaces.receive_report(
                            self.coordinator.id_of(&name),
                            number,
                            incarnation,
                            reports,
                        );
                    }
                    ExecutorMessage::Request(..) => unreachable!("requests are handled above"),
                }
            }
        }
    }

    /// Who runs the same as has just been started elsewhere is told.
    fn notify_started(&mut self, name: &str, message: &ExecutorMessage) {
        let ExecutorMessage::Report { report, .. } = message else { return };
        let before =
            self.followers.get(name).and_then(|follower| follower.report.clone()).unwrap_or_default();
        let was_up = |id: &String| before.get(id).is_some_and(|instance| instance.role > Role::Stopped);
        let started = report.iter().filter(|(id, instance)| instance.role > Role::Stopped && !was_up(id));
        for (resource, _) in started {
            for (_, follower) in self.followers.iter_mut().filter(|(other, _)| *other != name) {
                let here = follower.report.as_ref().and_then(|report| report.get(resource));
                if here.is_some_and(|instance| instance.role > Role::Stopped) {
                    follower.send(&CoordinatorMessage::PeerChanged {
                        resource: resource.clone(),
                        node: name.to_owned(),
                        is_up: true,
                    });
                }
            }
        }
    }

    fn reply(&mut self, member: &str, request_id: u64, reply: Reply) {
        if let Some(follower) = self.followers.get_mut(member) {
            follower.send(&CoordinatorMessage::Reply(request_id, reply));
        }
    }

    /// That it is gone is for the others to notice.
    fn fence(&self, name: &str) {
        let (node, name) = (Arc::clone(&self.coordinator.node), name.to_owned());
        std::thread::spawn(move || {
            if let Err(why) = node.fence_member(&name, "reboot", Duration::ZERO) {
                tracing::error!(
                    node = name,
                    why = why.to_string(),
                    "fencing failed; repair the fence device, or power the node off and run `lockstep cluster confirm-off`"
                );
            }
        });
    }

    /// The view has quorum, but gets no permit until the absent nodes are off.
    fn awaits_fencing(&self) -> bool {
        let MembershipStatus { has_write_lease, may_fence, waits_for_fencing, absence_states, .. } =
            &self.membership;
        !has_write_lease
            && *may_fence
            && *waits_for_fencing
            && absence_states.values().any(|absence| *absence < AbsenceState::Left)
    }

    /// Whatever can be done now.
    fn advance(&mut self) {
        let has_reported = |follower: &Follower| follower.report.is_some() && follower.cib.is_some();
        if !self.followers.values().all(has_reported) {
            return;
        }
        let may_decide = self.membership.has_write_lease && self.membership.is_agreed;
        if may_decide {
            self.update_lockspaces();
        }
        let Some(text) = self.synchronize_cib() else { return };
        let Some(unpacked) = self.cib.as_ref().map(unpack) else { return };
        let may_act: bool = may_decide || unpacked.configuration.is_fencing_disabled && self.awaits_fencing();
        let members = self.followers.iter().filter(|(_, follower)| !follower.is_evicted);
        let members: BTreeMap<String, Report> =
            members.filter_map(|(name, follower)| Some((name.clone(), follower.state()?))).collect();
        // Before the replies: a node may be stopped as soon as `crm` has turned maintenance on.
        self.judge_absent(&unpacked.configuration, &members, may_act);
        let (has_it, waits): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|waiting| waiting.cib == text);
        self.waiting = waits;
        for PendingChange { member, request_id, .. } in has_it {
            self.reply(&member, request_id, Reply::Done);
        }
        if may_decide {
            self.notify_absent();
        }
        if may_act {
            self.schedule(&text, unpacked, &members);
        }
    }

    /// Decides who has which lockspace, when all have said what they have.
    fn update_lockspaces(&mut self) {
        let mut unpacked = self.lockspaces.decide();
        for (name, follower) in &mut self.followers {
            if let Some(unpacked) = unpacked.remove(&self.coordinator.id_of(name)) {
                follower.send(&CoordinatorMessage::Lockspaces(unpacked));
            }
        }
    }

    /// The configuration that all have; none as long as one has another.
    fn synchronize_cib(&mut self) -> Option<String> {
        if self.cib.is_none() {
            let all = self.followers.values().filter_map(|follower| {
                let cib = Element::parse(follower.cib.as_ref()?).ok()?;
                Some((version(&cib), !follower.is_stale, cib))
            });
            let (_, _, newest) = all.max_by_key(|(version, is_current, _)| (*version, *is_current))?;
            self.cib = Some(self.with_nodes(newest));
        }
        let text = self.cib.as_ref()?.to_string();
        let mut is_agreed = true;
        for follower in self.followers.values_mut().filter(|follower| follower.cib.as_ref() != Some(&text)) {
            is_agreed = false;
            if follower.sent_cib.as_ref() != Some(&text) {
                follower.sent_cib = Some(text.clone());
                follower.send(&CoordinatorMessage::StoreCib(text.clone()));
            }
        }
        is_agreed.then_some(text)
    }

    /// As Pacemaker does, nodes are entered when they are first here.
    fn with_nodes(&self, mut cib: Element) -> Element {
        let mut is_new: bool = !cluster_cib::repair(&mut cib).is_empty();
        for (id, name) in self.coordinator.node.names().filter(|(_, name)| self.followers.contains_key(*name))
        {
            let nodes = cib.child_mut("configuration").child_mut("nodes");
            if !nodes.all("node").any(|node| node.get("uname") == Some(name)) {
                nodes.children.push(Element::new("node").with("id", id.to_string()).with("uname", name));
                is_new = true;
            }
        }
        if is_new {
            let [_, epoch, _] = version(&cib);
            cib.set("epoch", (epoch + 1).to_string());
        }
        cib
    }

    /// Tells running instances that the absent nodes are gone, so that their agents need not wait to find
    /// out.
    fn notify_absent(&mut self) {
        if std::mem::replace(&mut self.has_notified_absent, true) {
            return;
        }
        let nodes = self.coordinator.node.names().filter(|(_, name)| !self.followers.contains_key(*name));
        let absent: Vec<String> = nodes.map(|(_, name)| name.to_owned()).collect();
        for follower in self.followers.values_mut() {
            let report = follower.report.iter().flatten();
            let up = report.filter(|(_, instance)| instance.role > Role::Stopped).map(|(id, _)| id.clone());
            for resource in up.collect::<Vec<_>>() {
                for node in absent.iter().cloned() {
                    follower.send(&CoordinatorMessage::PeerChanged {
                        resource: resource.clone(),
                        node,
                        is_up: false,
                    });
                }
            }
        }
    }

    fn schedule(&mut self, text: &str, mut unpacked: UnpackedCib, members: &BTreeMap<String, Report>) {
        if self.warned != text {
            let findings = unpacked.findings.iter().map(ToString::to_string);
            unpacked.warnings.iter().cloned().chain(findings).for_each(|warning| tracing::warn!("{warning}"));
            self.warned = text.to_owned();
        }
        let leaving =
            self.followers.iter().filter(|(_, follower)| follower.is_leaving).map(|(name, _)| name.clone());
        unpacked.configuration.standby.extend(leaving);
        let mut decision = decide(&unpacked.configuration, members);
        decision.commands.retain(|command| self.verdict.holds().allows(command));
        for node in decision.to_fence.difference(&std::mem::take(&mut self.stuck)) {
            tracing::error!(
                node,
                "a resource failed to stop and cannot run elsewhere until its node is fenced; without a fence device, stop it by hand and run `crm resource cleanup`"
            );
            self.fence(node);
        }
        self.stuck = decision.to_fence;
        for command in decision.commands {
            let Some(follower) = self.followers.get_mut(&command.node) else { continue };
            follower.commands_sent += 1;
            let number = follower.commands_sent;
            tracing::info!(resource = command.resource, node = command.node, "{}", command.operation.name());
            follower.in_flight.push((number, command.clone()));
            follower.send(&CoordinatorMessage::Execute { number, command });
        }
    }
}
