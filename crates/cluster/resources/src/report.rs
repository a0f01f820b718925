//! What there is: what each node says of what runs on it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::configuration::{INFINITY, Primitive};

/// What a node says of each primitive, by name. One that is not in it has never been looked for.
pub type Report = BTreeMap<String, Instance>;

/// How far up a resource is.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Role {
    /// It does not run.
    #[default]
    Stopped,
    /// It runs; of a promotable one `Slave`, or `Unpromoted`.
    Started,
    /// `Master`, or `Promoted`.
    Promoted,
}

/// What an agent is asked to do.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Operation {
    /// Look how things are.
    Monitor,
    /// From stopped to started.
    Start,
    /// From whatever it is to stopped.
    Stop,
    /// From started to promoted.
    Promote,
    /// And back.
    Demote,
}

/// Whether a resource is as its role says.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Condition {
    /// It is.
    #[default]
    Good,
    /// The resource has not been probed yet.
    Unknown,
    /// It has broken down, and must be stopped before anything else.
    Failed,
    /// A stop failed, so the resource may still be active.
    Stuck,
    /// There is no such agent here, or the agent says that it cannot run here.
    Absent,
}

/// Exit codes of agents (OCF Resource Agent API 1.1).
pub mod status {
    /// Done; of a monitor: it runs.
    pub const SUCCESS: i32 = 0;
    /// Anything went wrong.
    pub const GENERIC: i32 = 1;
    /// Wrong parameters.
    pub const ARGS: i32 = 2;
    /// There is no such operation.
    pub const UNIMPLEMENTED: i32 = 3;
    /// Not permitted.
    pub const PERM: i32 = 4;
    /// Something that it needs is not installed.
    pub const INSTALLED: i32 = 5;
    /// Its configuration cannot be.
    pub const CONFIGURED: i32 = 6;
    /// It does not run.
    pub const NOT_RUNNING: i32 = 7;
    /// It runs, promoted.
    pub const RUNNING_PROMOTED: i32 = 8;
    /// It was promoted, and has broken down.
    pub const FAILED_PROMOTED: i32 = 9;
}

/// Something that an agent has done, or has not.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OpResult {
    pub operation: Operation,
    /// Of a monitor that is repeated: how often, in milliseconds; else 0.
    pub interval_ms: u64,
    /// When it was begun, in seconds since 1970.
    pub at_s: u64,
    /// How long it took, in milliseconds.
    pub took_ms: u64,
    /// OCF's exit code; none if the agent did not end in time.
    pub status: Option<i32>,
    /// What the agent said last.
    #[serde(rename = "said")]
    pub output: String,
}

/// A primitive on a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Instance {
    /// Before the operation that runs.
    pub role: Role,
    /// Whether it is as that says.
    pub condition: Condition,
    /// It had broken down, has been stopped for that, and has not been started since.
    pub is_recovering: bool,
    /// What is being done.
    pub running: Option<Operation>,
    /// The number of failures since the last cleanup.
    pub failures: u32,
    /// The last of them.
    pub failure: Option<OpResult>,
    /// `crm_master`: how much its data is worth.
    pub promotion_score: Option<i32>,
    /// Of the configuration that it was started with.
    pub fingerprint: u64,
    /// The same with inherited and referenced parameters. Nodes of the first release do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_fingerprint: Option<u64>,
}

impl Operation {
    /// The agent's word for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Monitor => "monitor",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Promote => "promote",
            Self::Demote => "demote",
        }
    }

    /// What it leads to; none for one that changes nothing.
    fn leads_to(self) -> Option<Role> {
        match self {
            Self::Monitor => None,
            Self::Start | Self::Demote => Some(Role::Started),
            Self::Stop => Some(Role::Stopped),
            Self::Promote => Some(Role::Promoted),
        }
    }
}

impl Instance {
    /// Records the definition that it runs with.
    pub fn runs_as(&mut self, primitive: &Primitive) {
        (self.fingerprint, self.full_fingerprint) =
            (primitive.fingerprint(), Some(primitive.full_fingerprint()));
    }

    /// Whether it was started with this definition.
    pub fn is_current(&self, primitive: &Primitive) -> bool {
        match self.full_fingerprint {
            Some(full) => full == primitive.full_fingerprint(),
            None => self.fingerprint == primitive.fingerprint(),
        }
    }

    /// The most that it can be at this moment.
    pub fn at_most(&self) -> Role {
        match self.condition {
            Condition::Stuck | Condition::Unknown => Role::Promoted,
            _ => self.role.max(self.running.and_then(Operation::leads_to).unwrap_or_default()),
        }
    }

    /// The least that it is for sure.
    pub fn at_least(&self) -> Role {
        match self.condition {
            Condition::Good => self.role.min(self.running.and_then(Operation::leads_to).unwrap_or(self.role)),
            _ => Role::Stopped,
        }
    }

    /// Forgets failures that are older than that, and has it looked for anew. What could not be stopped stays so. False: nothing has changed.
    pub fn expire_failures(&mut self, now_s: u64, timeout: Duration) -> bool {
        let is_old = |attempt: &OpResult| now_s.saturating_sub(attempt.at_s) >= timeout.as_secs();
        let is_idle = self.running.is_none() && self.condition != Condition::Stuck;
        if !is_idle || !self.failure.as_ref().is_some_and(is_old) {
            return false;
        }
        (self.failures, self.failure) = (0, None);
        if self.condition != Condition::Good {
            self.condition = Condition::Unknown;
        }
        true
    }

    /// Takes in what came of an operation.
    pub fn apply_result(&mut self, attempt: OpResult) {
        use status::{
            ARGS, CONFIGURED, FAILED_PROMOTED, INSTALLED, NOT_RUNNING, PERM, RUNNING_PROMOTED, SUCCESS,
        };
        let (operation, code) = (attempt.operation, attempt.status);
        let was_broken = self.condition == Condition::Failed;
        let was = self.role;
        let (role, condition) = match (operation, code) {
            (Operation::Monitor, Some(SUCCESS)) => (Role::Started, Condition::Good),
            (Operation::Monitor, Some(RUNNING_PROMOTED)) => (Role::Promoted, Condition::Good),
            // One that should run, and does not, may have left something behind.
            (Operation::Monitor, Some(NOT_RUNNING)) if was > Role::Stopped => (was, Condition::Failed),
            (Operation::Monitor, Some(NOT_RUNNING)) => (Role::Stopped, Condition::Good),
            (Operation::Monitor, Some(FAILED_PROMOTED)) => (Role::Promoted, Condition::Failed),
            (Operation::Monitor | Operation::Start, Some(ARGS | PERM | INSTALLED | CONFIGURED))
                if was == Role::Stopped =>
            {
                (Role::Stopped, Condition::Absent)
            }
            (Operation::Start | Operation::Demote, Some(SUCCESS)) => (Role::Started, Condition::Good),
            (Operation::Promote, Some(SUCCESS)) => (Role::Promoted, Condition::Good),
            (Operation::Stop, Some(SUCCESS)) => (Role::Stopped, Condition::Good),
            (Operation::Stop, _) => (was, Condition::Stuck),
            (Operation::Promote, _) => (Role::Promoted, Condition::Failed),
            _ => (was.max(Role::Started), Condition::Failed),
        };
        let has_failed = !matches!(condition, Condition::Good);
        // To look for something where it cannot be is no failure.
        let is_elsewhere_only = condition == Condition::Absent && matches!(code, Some(ARGS | INSTALLED));
        if has_failed && !(operation == Operation::Monitor && is_elsewhere_only) {
            // After a failed start, the resource is not started here again until a cleanup
            // (`start-failure-is-fatal`).
            let is_fatal = operation == Operation::Start;
            self.failures = if is_fatal { INFINITY as u32 } else { self.failures.saturating_add(1) };
            self.failure = Some(attempt);
        }
        self.is_recovering = operation == Operation::Stop && was_broken && !has_failed;
        (self.role, self.condition) = (role, condition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_failures_are_forgotten() {
        let failed = |at_s, status| {
            let mut instance = Instance::default();
            let output = String::new();
            instance.apply_result(OpResult {
                operation: Operation::Start,
                interval_ms: 0,
                at_s,
                took_ms: 0,
                status,
                output,
            });
            instance
        };
        let mut instance = failed(100, Some(status::INSTALLED));
        assert!(!instance.expire_failures(159, Duration::from_secs(60)));
        assert!(instance.expire_failures(160, Duration::from_secs(60)));
        assert_eq!((instance.failures, instance.condition), (0, Condition::Unknown));
        assert!(!instance.expire_failures(999, Duration::from_secs(60)));
    }

    #[test]
    fn exit_codes_determine_role_and_condition() {
        use Condition::{Absent, Failed, Good, Stuck, Unknown};
        use Operation::{Demote, Monitor, Promote, Start, Stop};
        use Role::{Promoted, Started, Stopped};
        // Before, what was done, the exit code; after, and failures.
        let cases = [
            ((Stopped, Unknown), Monitor, Some(0), (Started, Good), 0),
            ((Stopped, Unknown), Monitor, Some(8), (Promoted, Good), 0),
            ((Stopped, Unknown), Monitor, Some(7), (Stopped, Good), 0),
            ((Stopped, Unknown), Monitor, Some(5), (Stopped, Absent), 0),
            ((Stopped, Unknown), Monitor, Some(6), (Stopped, Absent), 1),
            ((Stopped, Unknown), Monitor, None, (Started, Failed), 1),
            ((Started, Good), Monitor, Some(7), (Started, Failed), 1),
            ((Promoted, Good), Monitor, Some(9), (Promoted, Failed), 1),
            ((Stopped, Good), Start, Some(0), (Started, Good), 0),
            ((Stopped, Good), Start, Some(1), (Started, Failed), INFINITY as u32),
            ((Stopped, Good), Start, Some(5), (Stopped, Absent), INFINITY as u32),
            ((Started, Good), Promote, Some(0), (Promoted, Good), 0),
            ((Started, Good), Promote, Some(1), (Promoted, Failed), 1),
            ((Promoted, Good), Demote, Some(0), (Started, Good), 0),
            ((Promoted, Good), Demote, Some(1), (Promoted, Failed), 1),
            ((Started, Failed), Stop, Some(0), (Stopped, Good), 0),
            ((Started, Good), Stop, None, (Started, Stuck), 1),
        ];
        for ((role, condition), operation, code, (role_after, condition_after), failures) in cases {
            let mut instance = Instance { role, condition, ..Instance::default() };
            let output = String::new();
            instance.apply_result(OpResult {
                operation,
                interval_ms: 0,
                at_s: 0,
                took_ms: 0,
                status: code,
                output,
            });
            let case = format!("{role:?}, {condition:?}: {operation:?} {code:?}");
            assert_eq!((instance.role, instance.condition), (role_after, condition_after), "{case}");
            assert_eq!(instance.failures, failures, "{case}");
            assert_eq!(instance.is_recovering, condition == Failed && operation == Stop, "{case}");
        }
    }
}
