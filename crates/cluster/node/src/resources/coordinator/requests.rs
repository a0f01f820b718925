//! The coordinator's handling of requests from tools: status, cleanup, fencing and CIB changes.

use cluster_cib::{EditError, Element, NewFindings, NotXml, UnpackedCib, unpack};
use cluster_resources::admin::{Adjustment, Reply, Request, Status};
use jiff::Zoned;

use super::{PendingChange, Term, version};
use crate::node::{AbsenceState, Devices, FencingError, Node};
use crate::resources::message::CoordinatorMessage;

/// Why a change of the CIB was refused.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("the cluster is still forming: try again")]
    Forming,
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

impl Term<'_> {
    /// None if there is an answer later.
    pub(super) fn handle_request(
        &mut self,
        member: &str,
        request_id: u64,
        request: Request,
    ) -> Option<Reply> {
        match request {
            Request::Status => Some(Reply::Status(self.status())),
            Request::Score { .. } => {
                Some(Reply::Refused("a promotion score must be set on its own node".to_owned()))
            }
            Request::CleanUp { resource, node } => {
                if let Some(node) = node.as_ref().filter(|node| !self.followers.contains_key(*node)) {
                    return Some(Reply::Refused(format!("`{node}` is not a cluster member")));
                }
                let unpacked = self.cib.as_ref().map(unpack);
                let knows = |name: &String| {
                    unpacked
                        .as_ref()
                        .is_none_or(|unpacked| !unpacked.configuration.primitives_of(name).is_empty())
                };
                if let Some(name) = resource.as_ref().filter(|name| !knows(name)) {
                    return Some(Reply::Refused(format!("there is no resource `{name}`")));
                }
                let wanted = |name: &String| node.as_ref().is_none_or(|node| node == name);
                for (_, follower) in self.followers.iter_mut().filter(|(name, _)| wanted(name)) {
                    follower.commands_sent += 1;
                    follower.send(&CoordinatorMessage::CleanUp(resource.clone()));
                }
                Some(Reply::Done)
            }
            Request::Fence { node } => {
                if !self.followers.contains_key(&node) {
                    return Some(Reply::Refused(format!("`{node}` is not a cluster member")));
                }
                if !self.coordinator.node.can_fence(&node) {
                    return Some(Reply::Refused(format!("`{node}`: {}", FencingError::NoDevice)));
                }
                self.fence(&node);
                Some(Reply::Done)
            }
            Request::Adjust(adjustment) => match self.adjusted(&adjustment) {
                Ok(configure) => self.handle_request(member, request_id, configure),
                Err(why) => Some(Reply::Refused(why.to_string())),
            },
            Request::Configure { epoch, cib } => match self.configure(member, epoch, &cib) {
                Ok(cib) => {
                    self.waiting.push(PendingChange { member: member.to_owned(), request_id, cib });
                    None
                }
                Err(why) => Some(Reply::Refused(why.to_string())),
            },
        }
    }

    /// The request that replaces the CIB by an adjusted copy.
    fn adjusted(&self, adjustment: &Adjustment) -> Result<Request, ChangeError> {
        let mut cib = self.cib.clone().ok_or(ChangeError::Forming)?;
        cluster_cib::adjust(&mut cib, adjustment, &self.status().nodes)?;
        let [_, epoch, _] = version(&cib);
        Ok(Request::Configure { epoch, cib: cib.to_string() })
    }

    fn configure(&mut self, member: &str, epoch: u64, text: &str) -> Result<String, ChangeError> {
        let Some(current) = &self.cib else {
            return Err(ChangeError::Forming);
        };
        // Where the write lease waits for fencing, the fence devices must remain repairable.
        let is_repair: bool = self.awaits_fencing()
            && self.membership.absence_states.values().any(|absence| *absence == AbsenceState::Lost);
        if !self.membership.has_write_lease && !is_repair {
            return Err(ChangeError::NoQuorum);
        }
        let [_, is, _] = version(current);
        if is != epoch {
            return Err(ChangeError::Outdated);
        }
        let mut cib = Element::parse(text)?;
        cluster_cib::repair(&mut cib);
        cluster_cib::validate_change(current, &cib)?;
        if self.risks_data(&cib) && !self.risks_data(current) {
            return Err(ChangeError::RisksData);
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
        let unpacked: UnpackedCib = unpack(cib);
        let devices: Devices = Devices::of(&cluster_cib::read(cib, &Zoned::now()).configuration);
        let node: &Node = &self.coordinator.node;
        let can_fence = node.names().all(|(_, name)| node.has_methods(name) || devices.can_fence(name));
        unpacked.needs_fencing && !can_fence && !unpacked.accepts_data_loss
    }

    fn status(&self) -> Status {
        let reports = self
            .followers
            .iter()
            .filter_map(|(name, follower)| Some((name.clone(), follower.report.clone()?)));
        Status {
            cib: self.cib.as_ref().map(Element::to_string).unwrap_or_default(),
            coordinator: Some(self.coordinator.node.own_name().to_owned()),
            has_quorum: self.membership.has_write_lease,
            reports: reports.collect(),
            nodes: self.coordinator.node.names().map(|(_, name)| name.to_owned()).collect(),
            unclean: self.unclean(),
            awaiting_fencing: self.verdict.holds().resources(),
            has_lock_manager: None,
        }
    }
}
