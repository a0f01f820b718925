//! The response to a failure, fail counts, and their expiry.

use std::time::Duration;

use cluster_model::exit_code::{DEGRADED, DEGRADED_PROMOTED, NOT_RUNNING, RUNNING_PROMOTED, SUCCESS};
use cluster_model::{ExecutionStatus, OnFail, Operation, OperationRecord, Role, Score};

use super::Drift;
use super::records::is_probe;
use crate::cluster::{Cause, Cluster, Demand, FailureTally, NodeId, ResourceId};

/// `on-fail` with its defaults applied, in ascending severity.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub enum Response {
    Ignore,
    Demote,
    Restart,
    RestartContainer,
    Ban,
    Block,
    Stop,
    Standby,
    Fence,
}

/// The most severe response that a history calls for, and the failure that does.
#[derive(Clone, Copy)]
pub struct Recovery<'a> {
    pub response: Response,
    failure: Option<&'a OperationRecord>,
}

impl Response {
    /// The others last until the failure is cleaned up or expires.
    pub fn ends_with_success(self) -> bool {
        self <= Self::RestartContainer || self == Self::Block
    }
}

impl<'a> Recovery<'a> {
    pub const NONE: Self = Self { response: Response::Ignore, failure: None };

    pub fn escalate(&mut self, response: Response, failure: &'a OperationRecord) {
        if response > self.response {
            *self = Self { response, failure: Some(failure) };
        }
    }

    pub fn is_needed(self) -> bool {
        self.response != Response::Ignore
    }

    pub fn needs_stop(self) -> bool {
        !matches!(self.response, Response::Ignore | Response::Demote | Response::Block)
    }
}

impl<'a> Cluster<'a> {
    /// The resource or, if it is one of the interchangeable instances of an anonymous clone, that clone.
    pub fn with_equals(&self, resource: ResourceId) -> ResourceId {
        if self[resource].is_unique { resource } else { self[resource].root }
    }

    pub(super) fn response_to(&self, resource: ResourceId, record: &OperationRecord) -> Response {
        let own = &self[resource];
        let has_fencing = self.configuration.options.is_fencing_enabled;
        // The `on-fail` of a disabled operation still applies to the failures that it has left behind.
        let interval = Duration::from_millis(record.interval_ms);
        let operation = own.primitive().and_then(|primitive| primitive.operation(&record.action, interval));
        let watches_promoted = |operation: &Operation| {
            operation.name == "monitor"
                && operation.role == Some(Role::Promoted)
                && !operation.interval.is_zero()
        };
        let mut on_fail = operation.and_then(|operation| operation.on_fail);
        if record.action == "demote" && on_fail.is_none() {
            let mut settings = own.operations().filter(|op| watches_promoted(op)).filter_map(|op| op.on_fail);
            on_fail = settings.find(|&setting| setting != OnFail::Demote);
        }
        match on_fail {
            Some(OnFail::Ignore) => Response::Ignore,
            Some(OnFail::Demote) if record.action == "promote" || operation.is_some_and(watches_promoted) => {
                Response::Demote
            }
            Some(OnFail::Restart) => Response::Restart,
            Some(OnFail::Migrate) => Response::Ban,
            Some(OnFail::Block) => Response::Block,
            Some(OnFail::Standby) if record.action != "stop" => Response::Standby,
            Some(OnFail::Fence) if has_fencing => Response::Fence,
            Some(OnFail::Stop | OnFail::Fence) => Response::Stop,
            _ if own.container.is_some() => Response::RestartContainer,
            _ if record.action != "stop" => Response::Restart,
            _ if has_fencing => Response::Fence,
            _ => Response::Block,
        }
    }

    pub(super) fn recover(
        &mut self,
        resource: ResourceId,
        node: NodeId,
        is_active: bool,
        recovery: Recovery<'a>,
    ) {
        let Some(failure) = recovery.failure else { return };
        match recovery.response {
            Response::Ignore => {}
            Response::Demote => {
                self[resource].state.is_failed = true;
                self[resource].state.demand(Demand::Demote(node));
            }
            Response::Restart if is_active => self[resource].state.demand(Demand::Stop(node)),
            Response::Restart => {}
            Response::RestartContainer => {
                self[resource].state.is_failed = true;
                self[resource].state.needs_full_recovery = true;
                if let Some(container) = self[resource].container {
                    self[container].state.demand(Demand::Stop(node));
                }
            }
            Response::Ban => self.ban(resource, node, Cause::Failure(failure)),
            Response::Block => self[resource].state.block(),
            Response::Stop => self[resource].assignment.next_role = Some(Role::Stopped),
            Response::Standby => {
                self[node].is_standby = true;
                self[node].is_standby_on_fail = true;
            }
            Response::Fence => {
                let reason = format!("{} failed there", self[resource].id);
                self[node].mark_unclean(reason);
            }
        }
    }

    /// All recorded failures, whether or not they have expired.
    pub fn failures(&self, resource: ResourceId, node: NodeId) -> FailureTally {
        self[node].failures.get(self[resource].agent_id()).copied().unwrap_or_default()
    }

    /// Failures expire together, once the last of them is older than `failure-timeout`.
    pub fn fail_count(&self, resource: ResourceId, node: NodeId) -> Score {
        let tally = self.failures(resource, node);
        let expiry_s = tally.last_s.and_then(|last_s| self.expiry_s(resource, last_s));
        if expiry_s.is_some_and(|expiry_s| self.now_s > expiry_s) { Score::ZERO } else { tally.count }
    }

    fn expiry_s(&self, resource: ResourceId, failed_s: i64) -> Option<i64> {
        let timeout_s: i64 = self[resource].state.failure_timeout.as_secs().try_into().unwrap_or(i64::MAX);
        (timeout_s > 0).then(|| failed_s.saturating_add(timeout_s))
    }

    /// Whether the record is too old to count as a failure. Also demands that outdated failures be cleared.
    pub(super) fn expire(&mut self, resource: ResourceId, node: NodeId, record: &OperationRecord) -> bool {
        let mut is_expired = false;
        if let Some(expiry_s) = record.changed_s.and_then(|changed_s| self.expiry_s(resource, changed_s)) {
            let tally = self.failures(resource, node);
            if tally.count != Score::ZERO && self.is_blocking_failure(resource, record) {
                self[resource].state.failure_timeout = Duration::ZERO;
            }
            let still_counts = self.fail_count(resource, node) != Score::ZERO;
            if still_counts
                && let Some(end_s) = tally.last_s.and_then(|last_s| self.expiry_s(resource, last_s))
            {
                self.recheck_at(end_s.saturating_add(1));
            }
            is_expired = self.now_s >= expiry_s && !still_counts;
            if is_expired && tally.count != Score::ZERO {
                self[resource].state.demand(Demand::ClearFailures(node));
            }
        }
        let may_be_cured = record.is_last_failure && matches!(&*record.action, "start" | "monitor");
        if !is_expired
            && may_be_cured
            && record.digest.is_some()
            && self.drift(resource, node, record) != Drift::None
        {
            self[resource].state.demand(Demand::ClearFailures(node));
        }
        let is_finding = is_probe(record)
            && matches!(
                record.exit_code,
                SUCCESS | NOT_RUNNING | RUNNING_PROMOTED | DEGRADED | DEGRADED_PROMOTED
            );
        is_expired && !is_finding
    }

    /// A failure with `on-fail=block` waits for the administrator, so it never expires.
    fn is_blocking_failure(&self, resource: ResourceId, record: &OperationRecord) -> bool {
        let operation = self[resource].operation(&record.action, record.interval_ms);
        record.execution != ExecutionStatus::Pending
            && record.expected_code != Some(record.exit_code)
            && operation.is_some_and(|operation| operation.on_fail == Some(OnFail::Block))
    }
}
