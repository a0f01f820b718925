//! The part of a view's representative: it knows what there is on each member, and orders what is to be done.

mod absent;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use cluster_cib::{Element, Told, meaning};
use cluster_engine::dlm::Sharing;
use cluster_resources::admin::{Adjustment, Reply, Request, Status};
use cluster_resources::{Command, Condition, Instance, Report, Role, decide};
use jiff::Zoned;

use super::fencing::Devices;
use super::message::{Absent, Order, View, Word, named};
use crate::link::{self, Half};
use crate::node::{Fate, Fates, NO_WAY, Node, Standing};
use crate::wire::Envelope;

/// Between two calls of a member that does not answer.
const CALL_INTERVAL: Duration = Duration::from_millis(50);

/// How often it is looked whether the view is still the same, beside every event.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Decides while its node is the representative.
pub struct Leader {
    node: Arc<Node>,
    envelope: Arc<Envelope>,
}

enum Event {
    /// A member answers.
    Here(String, Half),
    /// It says something.
    Said(String, Word),
    /// It is to be called again.
    Gone(String),
    /// The node stands otherwise.
    Stands,
}

/// What is known of a member.
#[derive(Default)]
struct Follower {
    to: Option<Half>,
    report: Option<Report>,
    leaves: bool,
    is_left_over: bool,
    /// It has this configuration.
    cib: Option<String>,
    is_stale: bool,
    /// Sent to it, and perhaps not there yet.
    kept: Option<String>,
    /// Orders given.
    ordered: u64,
    /// Those that its report does not take into account.
    underway: Vec<(u64, Command)>,
    /// What it knows of absent nodes.
    fates: Option<Fates>,
    /// What it was told of them since.
    told_absent: Option<Absent>,
}

/// A CIB change whose requester gets a reply once all members have stored it.
struct Waiting {
    member: String,
    question: u64,
    cib: String,
}

struct Lead<'a> {
    leader: &'a Leader,
    standing: Standing,
    followers: BTreeMap<String, Follower>,
    /// Who has which lockspace.
    sharing: Sharing,
    /// None before all have said what they have.
    cib: Option<Element>,
    waiting: Vec<Waiting>,
    /// Said of the same configuration once.
    warned: String,
    /// Nodes that are being turned off, as something on them cannot be stopped.
    stuck: BTreeSet<String>,
    /// Members have been told that what runs on them runs nowhere else.
    has_told_of_absent: bool,
    verdict: absent::Verdict,
}

impl Leader {
    /// Of this node.
    pub fn new(node: Arc<Node>, envelope: Arc<Envelope>) -> Self {
        Self { node, envelope }
    }

    /// Leads whenever it is this node's turn.
    pub fn run(&self, ends: &AtomicBool) {
        let mut standing = self.node.standing();
        while !ends.load(Relaxed) {
            if standing.is_representative {
                self.lead(standing.clone(), ends);
                standing = self.node.standing();
            } else {
                standing = self.node.stands_otherwise(&standing, LOOK_INTERVAL);
            }
        }
    }

    fn lead(&self, standing: Standing, ends: &AtomicBool) {
        let (inbox, events) = channel();
        let is_over = Arc::new(AtomicBool::new(false));
        let view = named(standing.view);
        for (name, addresses) in &standing.members {
            let (name, addresses, envelope) = (name.clone(), addresses.clone(), Arc::clone(&self.envelope));
            let (inbox, is_over) = (inbox.clone(), Arc::clone(&is_over));
            std::thread::spawn(move || {
                for address in addresses.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
                    // A member that is not there yet, or no more: who is in the view is for others to say.
                    let _ = follow(&name, *address, &envelope, view, &inbox);
                    std::thread::sleep(CALL_INTERVAL);
                }
            });
        }
        self.herald(standing.clone(), &inbox, &is_over);
        let followers = standing.members.keys().map(|name| (name.clone(), Follower::default())).collect();
        let members = standing.members.keys().map(|name| self.id_of(name));
        let mut lead = Lead {
            leader: self,
            sharing: Sharing::new(members),
            standing,
            followers,
            cib: None,
            waiting: Vec::new(),
            warned: String::new(),
            stuck: BTreeSet::new(),
            has_told_of_absent: false,
            verdict: absent::Verdict::default(),
        };
        lead.until_over(&events, ends);
        is_over.store(true, Relaxed);
        lead.followers.values().filter_map(|follower| follower.to.as_ref()).for_each(Half::end);
    }

    fn id_of(&self, name: &str) -> u32 {
        let found = self.node.names().find(|(_, known)| *known == name);
        found.expect("members are configured").0
    }

    /// Tells when the node stands otherwise.
    fn herald(&self, standing: Standing, inbox: &Sender<Event>, is_over: &Arc<AtomicBool>) {
        let (node, inbox, is_over) = (Arc::clone(&self.node), inbox.clone(), Arc::clone(is_over));
        std::thread::spawn(move || {
            let mut before = standing;
            while !is_over.load(Relaxed) {
                let now = node.stands_otherwise(&before, LOOK_INTERVAL);
                if now != before && inbox.send(Event::Stands).is_err() {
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
    envelope: &Arc<Envelope>,
    view: View,
    inbox: &Sender<Event>,
) -> std::io::Result<()> {
    let (mut to, mut from) = link::connect(address, envelope)?;
    to.send(&Order::Lead(view))?;
    let closed = |_| std::io::Error::from(std::io::ErrorKind::ConnectionAborted);
    inbox.send(Event::Here(name.to_owned(), to)).map_err(closed)?;
    while let Ok(word) = from.receive() {
        from.be_patient()?;
        inbox.send(Event::Said(name.to_owned(), word)).map_err(closed)?;
    }
    inbox.send(Event::Gone(name.to_owned())).map_err(closed)
}

/// `admin_epoch`, `epoch` and `num_updates`: the greater is the newer.
fn version(cib: &Element) -> [u64; 3] {
    ["admin_epoch", "epoch", "num_updates"]
        .map(|part| cib.get(part).and_then(|n| n.parse().ok()).unwrap_or_default())
}

impl Follower {
    fn send(&mut self, order: &Order) {
        // A failed send means that the connection is gone, which its reader thread reports.
        let _ = self.to.as_mut().map(|to| to.send(order));
    }

    /// What it has said, with what it has been told since.
    fn state(&self) -> Option<Report> {
        let mut report = self.report.clone()?;
        for (_, command) in &self.underway {
            let unknown = || Instance { condition: Condition::Unknown, ..Instance::default() };
            let instance = report.entry(command.resource.clone()).or_insert_with(unknown);
            instance.running = Some(command.operation);
        }
        Some(report)
    }
}

impl Lead<'_> {
    fn until_over(&mut self, events: &Receiver<Event>, ends: &AtomicBool) {
        while !ends.load(Relaxed) {
            // No event is as good as one: it may be time to look.
            let event = events.recv_timeout(LOOK_INTERVAL).unwrap_or(Event::Stands);
            let standing = self.leader.node.standing();
            if standing.view != self.standing.view {
                return;
            }
            self.standing = standing;
            self.take(event);
            self.go_on();
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Stands => {}
            Event::Here(name, to) => {
                self.sharing.meet(self.leader.id_of(&name));
                self.followers.insert(name, Follower { to: Some(to), ..Follower::default() });
            }
            Event::Gone(name) => {
                self.sharing.meet(self.leader.id_of(&name));
                self.followers.insert(name, Follower::default());
            }
            Event::Said(name, Word::Ask(question, request)) => {
                if let Some(reply) = self.answer(&name, question, request) {
                    self.reply(&name, question, reply);
                }
            }
            Event::Said(name, word) => {
                self.tell_others(&name, &word);
                let has_let_go = matches!(&word, Word::Report { is_left_over: false, .. })
                    && self.followers.get(&name).is_some_and(|follower| follower.is_left_over);
                if has_let_go {
                    self.followers.values_mut().for_each(|follower| follower.send(&Order::Announce));
                }
                let Some(follower) = self.followers.get_mut(&name) else { return };
                match word {
                    Word::Has { cib, is_stale } => (follower.cib, follower.is_stale) = (Some(cib), is_stale),
                    Word::Report { number, report, leaves, is_left_over, fates } => {
                        if follower.fates != fates {
                            (follower.fates, follower.told_absent) = (fates, None);
                        }
                        (follower.report, follower.leaves) = (Some(report), leaves);
                        follower.is_left_over = is_left_over;
                        self.sharing.is_left_over(self.leader.id_of(&name), is_left_over);
                        follower.underway.retain(|(ordered, _)| *ordered > number);
                    }
                    Word::Lockspaces { number, life, parts } => {
                        self.sharing.hear(self.leader.id_of(&name), number, life, parts);
                    }
                    Word::Ask(..) => unreachable!("requests are handled above"),
                }
            }
        }
    }

    /// Who runs the same as has just been started elsewhere is told.
    fn tell_others(&mut self, name: &str, word: &Word) {
        let Word::Report { report, .. } = word else { return };
        let before =
            self.followers.get(name).and_then(|follower| follower.report.clone()).unwrap_or_default();
        let was_up = |id: &String| before.get(id).is_some_and(|instance| instance.role > Role::Stopped);
        let started = report.iter().filter(|(id, instance)| instance.role > Role::Stopped && !was_up(id));
        for (resource, _) in started {
            for (_, follower) in self.followers.iter_mut().filter(|(other, _)| *other != name) {
                let here = follower.report.as_ref().and_then(|report| report.get(resource));
                if here.is_some_and(|instance| instance.role > Role::Stopped) {
                    follower.send(&Order::Other {
                        resource: resource.clone(),
                        node: name.to_owned(),
                        is_up: true,
                    });
                }
            }
        }
    }

    fn reply(&mut self, member: &str, question: u64, reply: Reply) {
        if let Some(follower) = self.followers.get_mut(member) {
            follower.send(&Order::Answer(question, reply));
        }
    }

    /// None if there is an answer later.
    fn answer(&mut self, member: &str, question: u64, request: Request) -> Option<Reply> {
        match request {
            Request::Status => Some(Reply::Status(self.status())),
            Request::Score { .. } => Some(Reply::Refused("a promotion score must be set on its own node".to_owned())),
            Request::CleanUp { resource, node } => {
                if let Some(node) = node.as_ref().filter(|node| !self.followers.contains_key(*node)) {
                    return Some(Reply::Refused(format!("`{node}` is not a cluster member")));
                }
                let told = self.cib.as_ref().map(meaning);
                let knows = |name: &String| {
                    told.as_ref().is_none_or(|told| !told.configuration.below(name).is_empty())
                };
                if let Some(name) = resource.as_ref().filter(|name| !knows(name)) {
                    return Some(Reply::Refused(format!("there is no resource `{name}`")));
                }
                let wanted = |name: &String| node.as_ref().is_none_or(|node| node == name);
                for (_, follower) in self.followers.iter_mut().filter(|(name, _)| wanted(name)) {
                    follower.ordered += 1;
                    follower.send(&Order::CleanUp(resource.clone()));
                }
                Some(Reply::Done)
            }
            Request::Fence { node } => {
                if !self.followers.contains_key(&node) {
                    return Some(Reply::Refused(format!("`{node}` is not a cluster member")));
                }
                if !self.leader.node.can_turn_off(&node) {
                    return Some(Reply::Refused(format!("`{node}`: {NO_WAY}")));
                }
                self.fence(&node);
                Some(Reply::Done)
            }
            Request::Adjust(adjustment) => match self.adjusted(&adjustment) {
                Ok(configure) => self.answer(member, question, configure),
                Err(why) => Some(Reply::Refused(why)),
            },
            Request::Configure { epoch, cib } => match self.configure(member, epoch, &cib) {
                Ok(cib) => {
                    self.waiting.push(Waiting { member: member.to_owned(), question, cib });
                    None
                }
                Err(why) => Some(Reply::Refused(why)),
            },
        }
    }

    /// The request that replaces the CIB by an adjusted copy.
    fn adjusted(&self, adjustment: &Adjustment) -> Result<Request, String> {
        let mut cib = self.cib.clone().ok_or("the cluster is still forming: try again")?;
        cluster_cib::adjust(&mut cib, adjustment, &self.status().nodes)?;
        let [_, epoch, _] = version(&cib);
        Ok(Request::Configure { epoch, cib: cib.to_string() })
    }

    /// That it is gone is for the others to notice.
    fn fence(&self, name: &str) {
        let (node, name) = (Arc::clone(&self.leader.node), name.to_owned());
        std::thread::spawn(move || {
            if let Err(why) = node.turn_off(&name) {
                tracing::error!(node = name, why, "fencing failed; repair the fence device, or power the node off and run `lockstep cluster confirm-off`");
            }
        });
    }

    fn configure(&mut self, member: &str, epoch: u64, text: &str) -> Result<String, String> {
        let Some(current) = &self.cib else {
            return Err("the cluster is still forming: try again".to_owned());
        };
        // Where the write lease waits for fencing, the fence devices must remain repairable.
        let is_repair: bool =
            self.awaits_fencing() && self.standing.fates.values().any(|fate| *fate == Fate::Lost);
        if !self.standing.has_permit && !is_repair {
            return Err(
                "cannot change the configuration: no quorum, or a lost node is not fenced yet; see `crm status`"
                    .to_owned(),
            );
        }
        let [_, is, _] = version(current);
        if is != epoch {
            return Err("the configuration was changed concurrently: review it and try again".to_owned());
        }
        let mut cib = Element::parse(text).map_err(|why| why.to_string())?;
        cluster_cib::repair(&mut cib);
        cluster_cib::judge(current, &cib)?;
        if self.risks_data(&cib) && !self.risks_data(current) {
            return Err("this configuration lets several nodes write to shared data without fencing, \
                        which risks data loss.\nConfigure a fence device for every node, or accept the risk once with \
                        `crm --i-accept-data-loss configure …`"
                .to_owned());
        }
        cib.set("epoch", (is + 1).to_string());
        cib.set("num_updates", "0");
        // Pacemaker's bookkeeping attributes, which tools display.
        cib.set("cib-last-written", Zoned::now().strftime("%a %b %e %T %Y").to_string());
        for (name, value) in [("update-origin", member), ("update-client", "crm"), ("update-user", "root")] {
            cib.set(name, value);
        }
        let text = cib.to_string();
        self.cib = Some(cib);
        Ok(text)
    }

    /// Several nodes write to the same data, one of them cannot be fenced, and that has not been accepted.
    fn risks_data(&self, cib: &Element) -> bool {
        let told: Told = meaning(cib);
        let devices: Devices = Devices::of(&told.configuration);
        let node: &Node = &self.leader.node;
        let can_fence = node.names().all(|(_, name)| node.has_methods(name) || devices.can_turn_off(name));
        told.needs_fencing && !can_fence && !told.accepts_data_loss
    }

    fn status(&self) -> Status {
        let reports = self
            .followers
            .iter()
            .filter_map(|(name, follower)| Some((name.clone(), follower.report.clone()?)));
        Status {
            cib: self.cib.as_ref().map(Element::to_string).unwrap_or_default(),
            coordinator: Some(self.leader.node.own_name().to_owned()),
            has_quorum: self.standing.has_permit,
            reports: reports.collect(),
            nodes: self.leader.node.names().map(|(_, name)| name.to_owned()).collect(),
            unclean: self.unclean(),
            awaiting_fencing: self.verdict.holds().resources(),
        }
    }

    /// The view has quorum, but gets no permit until the absent nodes are off.
    fn awaits_fencing(&self) -> bool {
        let Standing { has_permit, may_fence, waits_for_fencing, fates, .. } = &self.standing;
        !has_permit && *may_fence && *waits_for_fencing && fates.values().any(|fate| *fate < Fate::Left)
    }

    /// Whatever can be done now.
    fn go_on(&mut self) {
        let is_heard = |follower: &Follower| follower.report.is_some() && follower.cib.is_some();
        if !self.followers.values().all(is_heard) {
            return;
        }
        let may_decide = self.standing.has_permit && self.standing.is_agreed;
        if may_decide {
            self.share_lockspaces();
        }
        let Some(text) = self.agree() else { return };
        let Some(told) = self.cib.as_ref().map(meaning) else { return };
        let may_act: bool = may_decide || told.configuration.is_fencing_disabled && self.awaits_fencing();
        let members = self.followers.iter().filter(|(_, follower)| !follower.is_left_over);
        let members: BTreeMap<String, Report> =
            members.filter_map(|(name, follower)| Some((name.clone(), follower.state()?))).collect();
        // Before the replies: a node may be stopped as soon as `crm` has turned maintenance on.
        self.judge_absent(&told.configuration, &members, may_act);
        let (has_it, waits): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|waiting| waiting.cib == text);
        self.waiting = waits;
        for Waiting { member, question, .. } in has_it {
            self.reply(&member, question, Reply::Done);
        }
        if may_decide {
            self.tell_of_absent();
        }
        if may_act {
            self.order(&text, told, &members);
        }
    }

    /// Decides who has which lockspace, when all have said what they have.
    fn share_lockspaces(&mut self) {
        let mut told = self.sharing.decide();
        for (name, follower) in &mut self.followers {
            if let Some(told) = told.remove(&self.leader.id_of(name)) {
                follower.send(&Order::Lockspaces(told));
            }
        }
    }

    /// The configuration that all have; none as long as one has another.
    fn agree(&mut self) -> Option<String> {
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
            if follower.kept.as_ref() != Some(&text) {
                follower.kept = Some(text.clone());
                follower.send(&Order::Keep(text.clone()));
            }
        }
        is_agreed.then_some(text)
    }

    /// As Pacemaker does, nodes are entered when they are first here.
    fn with_nodes(&self, mut cib: Element) -> Element {
        let mut is_new: bool = !cluster_cib::repair(&mut cib).is_empty();
        for (id, name) in self.leader.node.names().filter(|(_, name)| self.followers.contains_key(*name)) {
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
    fn tell_of_absent(&mut self) {
        if std::mem::replace(&mut self.has_told_of_absent, true) {
            return;
        }
        let nodes = self.leader.node.names().filter(|(_, name)| !self.followers.contains_key(*name));
        let absent: Vec<String> = nodes.map(|(_, name)| name.to_owned()).collect();
        for follower in self.followers.values_mut() {
            let report = follower.report.iter().flatten();
            let up = report.filter(|(_, instance)| instance.role > Role::Stopped).map(|(id, _)| id.clone());
            for resource in up.collect::<Vec<_>>() {
                for node in absent.iter().cloned() {
                    follower.send(&Order::Other { resource: resource.clone(), node, is_up: false });
                }
            }
        }
    }

    fn order(&mut self, text: &str, mut told: Told, members: &BTreeMap<String, Report>) {
        if self.warned != text {
            let findings = told.findings.iter().map(ToString::to_string);
            told.warnings.iter().cloned().chain(findings).for_each(|said| tracing::warn!("{said}"));
            self.warned = text.to_owned();
        }
        let leaving =
            self.followers.iter().filter(|(_, follower)| follower.leaves).map(|(name, _)| name.clone());
        told.configuration.standby.extend(leaving);
        let mut decision = decide(&told.configuration, members);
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
            follower.ordered += 1;
            let number = follower.ordered;
            tracing::info!(resource = command.resource, node = command.node, "{}", command.operation.name());
            follower.underway.push((number, command.clone()));
            follower.send(&Order::Do { number, command });
        }
    }
}
