//! Replays one resource's records on one node.

use cluster_model::exit_code::{
    ARGS, CONFIGURED, DEGRADED, DEGRADED_PROMOTED, FAILED_PROMOTED, INSTALLED, NOT_RUNNING, PERM,
    RUNNING_PROMOTED, SUCCESS, UNIMPLEMENTED,
};
use cluster_model::{ExecutionStatus, OperationRecord, ResourceHistory, Role};

use super::failures::{Recovery, Response};
use super::records::is_probe;
use crate::cluster::{Cause, Cluster, Demand, NodeId, ResourceId};

pub struct Replay<'c, 'a> {
    pub cluster: &'c mut Cluster<'a>,
    pub resource: ResourceId,
    pub node: NodeId,
    entry: &'a ResourceHistory,
    /// `None` while the records leave the state open.
    pub role: Option<Role>,
    pub recovery: Recovery<'a>,
    pub expired: Vec<&'a OperationRecord>,
    last_failure: Option<&'a OperationRecord>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Verdict {
    Success,
    /// Another attempt on the same node may work.
    SoftFailure,
    /// The resource cannot run on this node.
    HardFailure,
    /// The resource cannot run on any node.
    FatalFailure,
}

impl<'c, 'a> Replay<'c, 'a> {
    pub fn new(
        cluster: &'c mut Cluster<'a>,
        resource: ResourceId,
        node: NodeId,
        entry: &'a ResourceHistory,
    ) -> Self {
        Self {
            cluster,
            resource,
            node,
            entry,
            role: None,
            recovery: Recovery::NONE,
            expired: Vec::new(),
            last_failure: None,
        }
    }

    pub fn apply(&mut self, record: &'a OperationRecord) {
        if record.action == "notify" {
            return;
        }
        let is_expired = record.execution != ExecutionStatus::NotInstalled
            && self.cluster.expire(self.resource, self.node, record);
        if is_unprobeable(record) {
            return self.apply_unprobeable(record, is_expired);
        }
        let code = match record.exit_code {
            DEGRADED if record.action == "monitor" => SUCCESS,
            DEGRADED_PROMOTED if record.action == "monitor" => RUNNING_PROMOTED,
            code => code,
        };
        if code != record.exit_code {
            self.list_as_failed(record);
        }
        if is_expired && Some(code) != record.expected_code {
            if record.interval_ms == 0 {
                return;
            }
            if self.cluster[self.node].is_clean() {
                return self.expired.push(record);
            }
        }
        let verdict = self.judge(record, code);
        match record.execution {
            ExecutionStatus::Cancelled => {}
            ExecutionStatus::Pending => self.apply_pending(record),
            _ if verdict == Verdict::Success => self.apply_success(record, code),
            _ => self.apply_failure(record, code, verdict),
        }
    }

    /// A probe that finds the agent missing, or the parameters invalid on this node, counts as "stopped".
    fn apply_unprobeable(&mut self, record: &'a OperationRecord, is_expired: bool) {
        self.forget_failures();
        if is_expired && Some(record.exit_code) != record.expected_code {
            self.role = None;
        } else {
            self.role = Some(Role::Stopped);
            self.list_as_failed(record);
            self.cluster.ban(self.cluster.with_equals(self.resource), self.node, Cause::Failure(record));
        }
    }

    /// Some exit codes also reveal the role, whether or not they were expected.
    fn judge(&mut self, record: &OperationRecord, code: i32) -> Verdict {
        match record.execution {
            ExecutionStatus::Done | ExecutionStatus::Error => {}
            ExecutionStatus::HardError
            | ExecutionStatus::NotInstalled
            | ExecutionStatus::NoFenceDevice
            | ExecutionStatus::NoSecrets => return Verdict::HardFailure,
            ExecutionStatus::FatalError => return Verdict::FatalFailure,
            _ => return Verdict::SoftFailure,
        }
        let is_expected = record.expected_code == Some(code);
        if matches!(code, RUNNING_PROMOTED | FAILED_PROMOTED | DEGRADED_PROMOTED) {
            self.role = Some(Role::Promoted);
        }
        match code {
            SUCCESS if is_expected || is_probe(record) && record.expected_code == Some(NOT_RUNNING) => {
                Verdict::Success
            }
            RUNNING_PROMOTED if is_expected || is_probe(record) => Verdict::Success,
            NOT_RUNNING
                if is_expected || is_probe(record) || !self.cluster[self.resource].state.is_managed =>
            {
                self.role = Some(Role::Stopped);
                self.forget_failures();
                Verdict::Success
            }
            CONFIGURED => Verdict::FatalFailure,
            UNIMPLEMENTED if record.interval_ms > 0 => Verdict::SoftFailure,
            UNIMPLEMENTED | INSTALLED | ARGS | PERM => {
                if record.action == "stop" && !self.cluster.can_fence(self.node) {
                    self.cluster[self.resource].state.block();
                }
                Verdict::HardFailure
            }
            _ => Verdict::SoftFailure,
        }
    }

    fn apply_pending(&mut self, record: &'a OperationRecord) {
        match (&*record.action, &record.migration) {
            ("start", _) => {
                self.cluster[self.resource].state.is_start_pending = true;
                self.role = Some(Role::Started);
            }
            ("promote", _) => self.role = Some(Role::Promoted),
            // The lost source may have got far enough to activate the resource on the target.
            ("migrate_to", Some((_, target))) if self.cluster[self.node].is_unclean() => {
                if let Some(target) = self.cluster.find_node(target) {
                    self.cluster[self.resource].state.demand(Demand::Stop(target));
                }
            }
            _ => {}
        }
        if !is_probe(record) {
            self.cluster[self.resource].state.pending.get_or_insert((&record.action, self.node));
        }
    }

    fn apply_success(&mut self, record: &'a OperationRecord, code: i32) {
        let is_same_operation = |failure: &OperationRecord| {
            failure.action == record.action && failure.interval_ms == record.interval_ms
        };
        let (role, heals) = match &*record.action {
            _ if code == NOT_RUNNING => (self.role, true),
            "start" | "migrate_from" => (Some(Role::Started), true),
            "stop" => (Some(Role::Stopped), true),
            "promote" => (Some(Role::Promoted), true),
            "demote" => (Some(Role::Unpromoted), self.recovery.response == Response::Demote),
            "migrate_to" => return self.apply_migration(record),
            "monitor" => {
                (self.role.max(Some(Role::Started)), self.last_failure.is_some_and(is_same_operation))
            }
            _ => (self.role.max(Some(Role::Started)), false),
        };
        self.role = role;
        if heals && self.recovery.response.ends_with_success() {
            self.forget_failures();
        }
    }

    fn apply_failure(&mut self, record: &'a OperationRecord, code: i32, verdict: Verdict) {
        let mut response = self.cluster.response_to(self.resource, record);
        let is_tolerated =
            response == Response::Ignore || response == Response::RestartContainer && record.action == "stop";
        if is_tolerated && record.execution != ExecutionStatus::NotInstalled {
            self.apply_success(record, record.expected_code.unwrap_or(SUCCESS));
            self.cluster[self.resource].state.is_failure_ignored = true;
            self.list_as_failed(record);
            return self.recovery.escalate(response, record);
        }
        if response == Response::Ignore {
            response = Response::Ban;
        }
        self.last_failure = Some(record);
        self.recovery.escalate(response, record);
        if self.cluster.configuration.options.is_symmetric || code != INSTALLED {
            self.list_as_failed(record);
        }
        match &*record.action {
            "stop" => self.cluster.ban(self.resource, self.node, Cause::Failure(record)),
            "migrate_to" | "migrate_from" => self.apply_failed_migration(record),
            "promote" => self.role = Some(Role::Promoted),
            "demote" if response == Response::Block => {
                self.role = Some(Role::Promoted);
                self.cluster[self.resource].assignment.next_role = Some(Role::Stopped);
            }
            // Treating it as still promoted would repeat the demotion for ever.
            "demote" => self.role = Some(Role::Unpromoted),
            _ => {}
        }
        let is_absent = is_probe(record) && code == INSTALLED;
        self.role = if is_absent { Some(Role::Stopped) } else { self.role.max(Some(Role::Started)) };
        let scope = self.cluster.with_equals(self.resource);
        if response == Response::Stop || verdict == Verdict::FatalFailure {
            self.cluster.ban_everywhere(scope, Cause::Failure(record));
        } else if verdict == Verdict::HardFailure {
            self.cluster.ban(scope, self.node, Cause::Failure(record));
        }
        let next_role = &mut self.cluster[self.resource].assignment.next_role;
        if response == Response::Stop {
            *next_role = (*next_role).max(Some(Role::Stopped));
        } else if record.action == "promote" {
            *next_role = (*next_role).max(Some(Role::Unpromoted));
        }
    }

    fn forget_failures(&mut self) {
        self.recovery = Recovery::NONE;
        self.cluster[self.resource].assignment.next_role = None;
    }

    fn list_as_failed(&mut self, record: &'a OperationRecord) {
        let mut own = (self.cluster.failed_actions.iter().rev())
            .take_while(|(entry, _, _)| std::ptr::eq(*entry, self.entry));
        let is_listed =
            own.any(|(_, _, other)| other.action == record.action && other.interval_ms == record.interval_ms);
        if !is_listed && self.cluster[self.node].is_online {
            self.cluster.failed_actions.push((self.entry, self.node, record));
        }
    }
}

fn is_unprobeable(record: &OperationRecord) -> bool {
    is_probe(record)
        && match record.execution {
            ExecutionStatus::NotInstalled => true,
            ExecutionStatus::Done => matches!(record.exit_code, ARGS | INSTALLED),
            _ => false,
        }
}
