//! The coordinator's handling of requests from tools: status, cleanup, fencing, attributes and CIB changes.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_cib::{EditError, Element, NewFindings, NotXml};
use cluster_controller::MemberReport;
use cluster_manager_api::{Adjustment, Level, Reply, Report, Request, Status};
use cluster_model::Configuration;

use super::{Requester, Term};
use crate::clock;
use crate::node::{AbsenceState, Devices, FencingError};
use crate::resources::cib::{Cib, version};
use crate::resources::message::CoordinatorMessage;

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the cluster is still forming: try again")]
    Forming,
    #[error("`{0}` is not a cluster member")]
    NotMember(String),
    #[error("there is no resource `{0}`")]
    UnknownResource(String),
    #[error("`{0}`: {why}", why = FencingError::NoDevice)]
    NoDevice(String),
    #[error("this request must be made on the node that it concerns")]
    NotLocal,
    #[error("cannot change the configuration: no quorum, or a lost node is not fenced yet; see `crm status`")]
    NoQuorum,
    #[error("the configuration was changed concurrently: review it and try again")]
    Outdated,
    #[error(
        "this configuration lets several nodes write to shared data without fencing, which risks data loss.\n\
         Configure a fence device for every node, or accept the risk once with \
         `crm --i-accept-data-loss configure …`"
    )]
    RisksData,
    #[error(transparent)]
    NotXml(#[from] NotXml),
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error(transparent)]
    Findings(#[from] NewFindings),
}

/// When a request is answered.
enum Answer {
    Now(Reply),
    /// When all members have stored the CIB.
    AfterCib,
    /// When this member's report has this number.
    AfterReport(String, u64),
}

impl Term<'_> {
    pub(super) fn handle_request(&mut self, requester: Requester, request: Request) {
        match self.answer(&requester.member, request) {
            Ok(Answer::Now(reply)) => self.reply(requester, reply),
            Ok(Answer::AfterCib) => self.awaiting_cib.push(requester),
            Ok(Answer::AfterReport(member, number)) => {
                self.followers.entry(member).or_default().awaiting_report.insert(number, requester);
            }
            Err(why) => self.reply(requester, Reply::Refused(why.to_string())),
        }
    }

    fn answer(&mut self, member: &str, request: Request) -> Result<Answer, Refusal> {
        match request {
            Request::Status => Ok(Answer::Now(Reply::Status(Box::new(self.status())))),
            Request::Score { .. } | Request::PrecedeShutdown => Err(Refusal::NotLocal),
            Request::CleanUp { resource, node } => self.clean_up(resource, node),
            Request::Fence { node } => {
                self.require_member(&node)?;
                if !self.coordinator.node.can_fence(&node) {
                    return Err(Refusal::NoDevice(node));
                }
                self.fence(&node, self.cib()?.configuration().options.fence_action, Duration::ZERO);
                Ok(Answer::Now(Reply::Done))
            }
            Request::SetAttribute { node, update } => {
                self.forward(node, |number| CoordinatorMessage::SetAttribute { number, update })
            }
            Request::Fail { resource, node } => {
                self.forward(node, |number| CoordinatorMessage::Fail { number, resource })
            }
            Request::Adjust(adjustment) => self.adjust(member, &adjustment),
            Request::Configure { epoch, cib } => self.configure(member, epoch, Element::parse(&cib)?),
        }
    }

    fn cib(&self) -> Result<&Cib, Refusal> {
        self.cib.as_ref().ok_or(Refusal::Forming)
    }

    fn require_member(&self, node: &str) -> Result<(), Refusal> {
        self.followers.contains_key(node).then_some(()).ok_or_else(|| Refusal::NotMember(node.to_owned()))
    }

    fn reports(&self) -> impl Iterator<Item = (&String, &MemberReport)> {
        self.followers.keys().filter_map(|name| Some((name, self.controller.latest(name)?)))
    }

    fn forward(
        &mut self,
        node: String,
        message: impl FnOnce(u64) -> CoordinatorMessage,
    ) -> Result<Answer, Refusal> {
        self.require_member(&node)?;
        self.controller.latest(&node).ok_or(Refusal::Forming)?;
        let number = self.controller.count_message(&node).ok_or(Refusal::Forming)?;
        self.send(&node, &message(number));
        Ok(Answer::AfterReport(node, number))
    }

    fn clean_up(&mut self, resource: Option<String>, node: Option<String>) -> Result<Answer, Refusal> {
        if let Some((resource, node)) = resource.as_ref().zip(node.as_ref())
            && self.release_shutdown_lock(resource, node)
            && !self.followers.contains_key(node)
        {
            return Ok(Answer::Now(Reply::Done));
        }
        node.iter().try_for_each(|node| self.require_member(node))?;
        let is_unknown = |name: &&String| {
            self.cib.as_ref().is_some_and(|cib| cib.configuration().primitives_of(name).is_empty())
                && self.reports().all(|(_, latest)| !latest.report.contains_key(*name))
        };
        if let Some(name) = resource.as_ref().filter(is_unknown) {
            return Err(Refusal::UnknownResource(name.clone()));
        }
        let is_meant = |name: &String| node.as_ref().is_none_or(|node| node == name);
        for (name, follower) in self.followers.iter_mut().filter(|(name, _)| is_meant(name)) {
            self.controller.count_message(name);
            follower.send(&CoordinatorMessage::CleanUp(resource.clone()));
        }
        Ok(Answer::Now(Reply::Done))
    }

    fn adjust(&mut self, member: &str, adjustment: &Adjustment) -> Result<Answer, Refusal> {
        let mut cib = self.cib()?.element().clone();
        // A new node can be put on standby before it first joins.
        for (id, name) in self.coordinator.node.names() {
            cluster_cib::enter_node(&mut cib, id, &name);
        }
        cluster_cib::adjust(&mut cib, adjustment, &self.node_names())?;
        let [_, epoch, _] = version(&cib);
        self.configure(member, epoch, cib)
    }

    fn configure(&mut self, member: &str, epoch: u64, mut cib: Element) -> Result<Answer, Refusal> {
        let current = self.cib()?.element();
        // Where the write lease waits for fencing, the fence devices must remain repairable.
        let is_repair = self.awaits_fencing()
            && self.membership.absence_states.values().any(|absence| *absence == AbsenceState::Lost);
        if !self.membership.has_write_lease && !is_repair {
            return Err(if self.expects_lease() { Refusal::Forming } else { Refusal::NoQuorum });
        }
        let [admin_epoch, current_epoch, _] = version(current);
        if current_epoch != epoch {
            return Err(Refusal::Outdated);
        }
        cluster_cib::repair(&mut cib);
        self.add_members(&mut cib);
        cluster_cib::validate_change(current, &cib)?;
        if self.risks_data(&cib) && !self.risks_data(current) {
            return Err(Refusal::RisksData);
        }
        // With a lower version, an absent node's copy would win when that node returns.
        cib.set("admin_epoch", admin_epoch.max(version(&cib)[0]).to_string());
        cib.set("epoch", epoch.saturating_add(1).to_string());
        cib.set("num_updates", "0");
        // Pacemaker's bookkeeping attributes, which tools display.
        cib.set("cib-last-written", clock::local_time().strftime("%a %b %e %T %Y").to_string());
        for (name, value) in [("update-origin", member), ("update-client", "crm"), ("update-user", "root")] {
            cib.set(name, value);
        }
        self.adopt(cib);
        Ok(Answer::AfterCib)
    }

    /// Whether several nodes write to the same data, one of them cannot be fenced, and that has not been accepted.
    fn risks_data(&self, cib: &Element) -> bool {
        let reading = cluster_cib::read(cib, &clock::local_time());
        let devices = Devices::of(&reading.configuration, self.coordinator.node.host().clone());
        let node = &self.coordinator.node;
        let can_fence = node.names().all(|(_, name)| node.has_methods(&name) || devices.can_fence(&name));
        reading.needs_fencing && !can_fence && !reading.accepts_data_loss
    }

    fn node_names(&self) -> Vec<String> {
        self.coordinator.node.names().map(|(_, name)| name).collect()
    }

    /// A new view with quorum gets its write lease only after a moment.
    fn is_about_to_act(&self) -> bool {
        let awaits_lease =
            self.membership.may_fence && self.began.elapsed() < self.coordinator.node.quorum_patience();
        self.is_acting || self.membership.has_write_lease || awaits_lease
    }

    fn status(&self) -> Status {
        let is_forming = self.cib.is_none()
            || !self.awaiting_cib.is_empty()
            || self.reports().count() < self.followers.len();
        let attributes = self.reports().map(|(name, latest)| (name.clone(), latest.attributes.clone()));
        let detached = self.pooled_states(false).into_iter().filter_map(|(name, state)| match state {
            AbsenceState::Detached(running) => Some((name, running)),
            _ => None,
        });
        Status {
            cib: self.cib.as_ref().map(|cib| cib.text().to_owned()).unwrap_or_default(),
            coordinator: Some(self.coordinator.node.own_name().to_owned()),
            has_quorum: self.membership.has_write_lease || self.membership.is_quorate_until_fencing,
            reports: self.reports().map(|(name, latest)| (name.clone(), latest.report.clone())).collect(),
            silent: BTreeMap::new(),
            unjudged: self.unjudged_nodes(),
            nodes: self.node_names(),
            // The member that is asked adds what it last saw on these nodes.
            unclean: self
                .verdict
                .holds()
                .unclean()
                .iter()
                .map(|name| (name.clone(), Report::new()))
                .collect(),
            awaiting_fencing: self.verdict.holds().resources(),
            unaccounted: self.verdict.holds().unaccounted().clone(),
            superseded: BTreeMap::new(),
            detached: detached.collect(),
            attributes: attributes.collect(),
            leaving: self
                .reports()
                .filter(|(_, latest)| latest.is_leaving)
                .map(|(name, _)| name.clone())
                .collect(),
            is_in_transition: is_forming || self.is_about_to_act() && self.controller.is_in_transition(),
            obstacles: self.cib.as_ref().map(|cib| self.obstacles(cib.configuration())).unwrap_or_default(),
            shutdown_locks: self.shutdown_locks.locks().clone(),
            has_lock_manager: false,
        }
    }

    /// The scheduler's reasons, and those that only the coordinator knows.
    fn obstacles(&self, configuration: &Configuration) -> BTreeMap<String, String> {
        let unclean: Vec<&str> = self.verdict.holds().unclean().iter().map(String::as_str).collect();
        let keepers = Vec::from_iter(self.verdict.holds().keepers()).join(", ");
        let waiting = match (self.membership.has_write_lease || self.awaits_fencing(), &*unclean) {
            (false, _) => "this partition has no quorum".to_owned(),
            (true, []) if !keepers.is_empty() => {
                format!("it waits for what was left running on {keepers}")
            }
            (true, []) => "it waits for a lost node's resources to be stopped".to_owned(),
            (true, nodes) => format!("it waits for the fencing of {}", nodes.join(", ")),
        };
        if !self.is_acting && !self.membership.has_write_lease {
            let is_inactive = |id: &str| {
                self.reports()
                    .all(|(_, own)| own.report.get(id).is_none_or(|own| own.level == Level::Stopped))
            };
            let inactive = configuration.primitives().filter(|primitive| is_inactive(&primitive.id));
            return inactive.map(|primitive| (primitive.id.clone(), waiting.clone())).collect();
        }
        let mut obstacles = self.controller.obstacles().clone();
        for id in self.controller.blocked_by_holds() {
            // This outranks the obstacle of a clone instance that has no node.
            obstacles.insert(id, waiting.clone());
        }
        obstacles
    }
}
