//! What a node knows of one resource: its operation history, and the summary that follows from it.

use std::time::Duration;

use cluster_manager_api::{Condition, History, Instance, Level, OpResult, fingerprint};
use cluster_model::exit_code::{
    ARGS, CONFIGURED, DEGRADED, DEGRADED_PROMOTED, FAILED_PROMOTED, INSTALLED, NOT_RUNNING, PERM,
    RUNNING_PROMOTED, SUCCESS,
};
use cluster_model::{Call, Definition, ExecutionStatus, OnFail, OperationRecord, Outcome, Score, digest};

use crate::action_type::ActionType;

/// Enough for a failure and a full recovery of a promoted instance.
const RECENT_MAX: usize = 6;

/// A finished call.
pub(super) struct Entry<'a> {
    pub call: &'a Call,
    /// The definition that the call was made from.
    pub definition: &'a Definition,
    pub outcome: &'a Outcome,
    pub call_id: i64,
    pub began_s: i64,
    pub took: Duration,
    /// `start-failure-is-fatal`.
    pub is_start_failure_fatal: bool,
}

pub(super) struct Ledger {
    /// Its `history`, `running` and `promotion_score` are not kept up to date.
    summary: Instance,
    /// The definition that the resource was started or found with. Its stop uses the same parameters.
    started: Option<Definition>,
    /// The last probe, start, stop or migration.
    activation: Option<OperationRecord>,
    /// The last promotion or demotion since then.
    role_change: Option<OperationRecord>,
    failure: Option<OperationRecord>,
    /// The last changed result of each recurring operation.
    recurring: Vec<OperationRecord>,
    recent: Vec<OperationRecord>,
}

impl Ledger {
    pub fn new() -> Self {
        let summary = Instance::unknown();
        Self {
            summary,
            started: None,
            activation: None,
            role_change: None,
            failure: None,
            recurring: Vec::new(),
            recent: Vec::new(),
        }
    }

    /// Reverses [`Self::instance`].
    pub fn restore(mut summary: Instance, started: Option<Definition>) -> Self {
        let records = summary.history.take().into_iter().flat_map(|history| history.operations);
        let mut ledger = Self { summary, started, ..Self::new() };
        for record in records {
            match ActionType::of(&record.action) {
                _ if record.is_last_failure => ledger.failure = Some(record),
                _ if record.interval_ms > 0 => ledger.recurring.push(record),
                ActionType::Promote | ActionType::Demote => ledger.role_change = Some(record),
                _ => ledger.activation = Some(record),
            }
        }
        ledger
    }

    pub fn summary(&self) -> &Instance {
        &self.summary
    }

    pub fn started(&self) -> Option<&Definition> {
        self.started.as_ref()
    }

    /// The summary with the history, unless that adds nothing.
    pub fn instance(&self) -> Instance {
        let records =
            self.activation.iter().chain(&self.role_change).chain(&self.failure).chain(&self.recurring);
        let operations: Vec<OperationRecord> = records.cloned().collect();
        let is_trivial = |record: &OperationRecord| is_probe(record) && record.exit_code == NOT_RUNNING;
        let definition: Option<&Definition> =
            self.started.as_ref().filter(|_| !operations.iter().all(is_trivial));
        let history = definition.map(|started| History {
            agent: started.primitive().agent.clone(),
            operations,
            recent: self.recent.clone(),
        });
        Instance { history, ..self.summary.clone() }
    }

    /// Whether a migration has handed the resource to another node, and only its stop is left to do.
    pub fn has_migrated(&self) -> bool {
        self.activation.as_ref().is_some_and(|record| ActionType::of(&record.action) == ActionType::MigrateTo)
    }

    pub fn has_failed_monitor(&self) -> bool {
        self.recurring.iter().any(has_failed)
    }

    /// Forgets the history. The level stays as a hint for a node that must stop everything.
    pub fn reset(&mut self) {
        let summary = Instance { level: self.summary.level, ..Instance::unknown() };
        *self = Self { summary, started: self.started.take(), ..Self::new() };
    }

    /// Forgets the history of a resource that cannot be probed any more, and assumes that it is active.
    pub fn assume_active(&mut self) {
        self.reset();
        self.summary.level = self.summary.level.max(Level::Started);
        self.summary.condition = Condition::Good;
    }

    /// Forgets failures. A resource that has not recovered from its failure is probed again.
    pub fn clear_failures(&mut self) {
        let mut records = self.activation.iter().chain(&self.role_change).chain(&self.recurring);
        if self.summary.condition != Condition::Good || records.any(has_failed) {
            return self.reset();
        }
        self.summary.failures = 0;
        self.summary.failure = None;
        self.failure = None;
    }

    /// Drops the results of recurring operations that do not run any more.
    pub fn retain_recurring(&mut self, is_running: impl Fn(&OperationRecord) -> bool) -> bool {
        let before = self.recurring.len();
        self.recurring.retain(is_running);
        self.recurring.len() != before
    }

    /// Takes in a call's result. Returns `None` if nothing has changed, else whether the call failed.
    pub fn record(&mut self, entry: &Entry<'_>) -> Option<bool> {
        let mut record = self.new_record(entry);
        let is_same = |earlier: &OperationRecord| {
            (&earlier.action, earlier.interval_ms) == (&record.action, record.interval_ms)
        };
        let result = |record: &OperationRecord| (record.exit_code, record.execution);
        if self.recurring.iter().any(|earlier| is_same(earlier) && result(earlier) == result(&record)) {
            return None;
        }
        self.recurring.retain(|earlier| record.interval_ms > 0 && !is_same(earlier));
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX - 1));
        self.recent.push(OperationRecord {
            digest: None,
            restart: None,
            exit_reason: String::new(),
            ..record.clone()
        });
        let has_failed = has_failed(&record);
        let operation = entry.definition.primitive().operation(&entry.call.action, entry.call.interval);
        let is_ignored = operation.is_some_and(|operation| operation.on_fail == Some(OnFail::Ignore));
        self.summarize(&record, has_failed && (!is_ignored || is_probe(&record)));
        if has_failed && !is_missing_here(&record) {
            self.count_failure(entry, &record, is_ignored);
        }
        let action = ActionType::of(&record.action);
        let is_activation =
            is_probe(&record) || matches!(action, ActionType::Start | ActionType::MigrateFrom);
        if is_activation || action == ActionType::Reload && !has_failed || self.started.is_none() {
            self.summary.fingerprint = fingerprint(entry.definition.primitive());
            self.started = Some(entry.definition.clone());
        }
        match action {
            _ if record.interval_ms > 0 => self.recurring.push(record),
            ActionType::Promote | ActionType::Demote => {
                // The scheduler compares a promotion's digests too, so they must describe what was started.
                let names =
                    self.activation.as_ref().and_then(|own| own.restart.as_ref()).map(|(names, _)| names);
                self.started.iter().for_each(|started| {
                    stamp(&mut record, &started.call(&entry.call.action, Duration::ZERO), names)
                });
                self.role_change = Some(record);
            }
            ActionType::AsyncMonitor => {}
            ActionType::Reload if has_failed => {}
            ActionType::Reload => {
                for earlier in self.activation.iter_mut().chain(&mut self.role_change) {
                    let call = entry.definition.call(&earlier.action, Duration::ZERO);
                    stamp(earlier, &call, entry.outcome.restart_parameters.as_ref());
                }
            }
            _ => (self.activation, self.role_change) = (Some(record), None),
        }
        Some(has_failed)
    }

    pub fn expected_code(&self, call: &Call) -> i32 {
        match (ActionType::of(&call.action), call.interval.is_zero(), self.summary.level) {
            (ActionType::Monitor, true, _) | (ActionType::Monitor, _, Level::Stopped) => NOT_RUNNING,
            (ActionType::Monitor, _, Level::Promoted) => RUNNING_PROMOTED,
            _ => SUCCESS,
        }
    }

    fn new_record(&self, entry: &Entry<'_>) -> OperationRecord {
        let Entry { call, outcome, .. } = entry;
        let interval_ms = call.interval.as_millis() as u64;
        let ends = call.meta.get("migrate_source").zip(call.meta.get("migrate_target"));
        let mut record = OperationRecord {
            action: call.action.clone(),
            interval_ms,
            call_id: entry.call_id,
            exit_code: outcome.exit_code,
            expected_code: Some(self.expected_code(call)),
            execution: outcome.execution,
            changed_s: Some(entry.began_s),
            took_ms: entry.took.as_millis() as u64,
            migration: ends.map(|(source, target)| (source.clone(), target.clone())),
            ..OperationRecord::default()
        };
        stamp(&mut record, call, outcome.restart_parameters.as_ref().filter(|_| interval_ms == 0));
        if has_failed(&record) {
            record.exit_reason.clone_from(&outcome.reason);
        }
        record
    }

    /// Updates the level and the condition.
    fn summarize(&mut self, record: &OperationRecord, has_failed: bool) {
        let was = self.summary.level;
        let action = ActionType::of(&record.action);
        let code = plain_code(record);
        let is_refusal = matches!(code, ARGS | PERM | INSTALLED | CONFIGURED);
        let is_promoted = matches!(code, RUNNING_PROMOTED | FAILED_PROMOTED);
        let (level, condition) = match (action, has_failed) {
            (ActionType::Monitor, false) if is_probe(record) => {
                let active = if is_promoted { Level::Promoted } else { Level::Started };
                (if code == NOT_RUNNING { Level::Stopped } else { active }, Condition::Good)
            }
            // Until its stop, the source of a migration counts as active.
            (ActionType::MigrateTo, false) => (was, Condition::Good),
            (_, false) => (action.verb().leads_to().unwrap_or(was), Condition::Good),
            (ActionType::Stop, true) => (was, Condition::Stuck),
            (ActionType::Monitor | ActionType::Start, true) if is_refusal && was == Level::Stopped => {
                (was, Condition::Absent)
            }
            (ActionType::Promote, true) => (Level::Promoted, Condition::Failed),
            (_, true) if is_promoted => (Level::Promoted, Condition::Failed),
            (_, true) => (was.max(Level::Started), Condition::Failed),
        };
        let was_failed = self.summary.condition == Condition::Failed;
        self.summary.is_recovering = was_failed && action == ActionType::Stop && !has_failed;
        // One monitor's success does not outweigh the failure of another, or of an action.
        let mut others = self.activation.iter().chain(&self.role_change).chain(&self.recurring);
        let stays_failed = was_failed && record.interval_ms > 0 && others.any(self::has_failed);
        self.summary.level = level;
        self.summary.condition = if stays_failed { Condition::Failed } else { condition };
    }

    fn count_failure(&mut self, entry: &Entry<'_>, record: &OperationRecord, is_ignored: bool) {
        let infinity = Score::INFINITY.value().unsigned_abs();
        let action = ActionType::of(&record.action);
        let increment: u32 = match action {
            _ if is_ignored => 0,
            ActionType::Start | ActionType::Stop if entry.is_start_failure_fatal => infinity,
            ActionType::Start
            | ActionType::Stop
            | ActionType::Promote
            | ActionType::Demote
            | ActionType::AsyncMonitor => 1,
            _ => u32::from(record.interval_ms > 0),
        };
        self.summary.failures = (self.summary.failures + increment).min(infinity);
        self.summary.failure = Some(OpResult {
            operation: action.verb(),
            interval_ms: record.interval_ms,
            // A failure expires `failure-timeout` after it was noticed, however long the call took.
            at_s: u64::try_from(entry.began_s).unwrap_or_default() + entry.took.as_secs(),
            took_ms: record.took_ms,
            status: (record.execution != ExecutionStatus::Timeout).then_some(record.exit_code),
            output: record.exit_reason.clone(),
        });
        self.failure = Some(OperationRecord { is_last_failure: true, ..record.clone() });
    }
}

/// Sets a record's digests. `restart_names` are the parameters that a reload cannot change.
fn stamp(record: &mut OperationRecord, call: &Call, restart_names: Option<&Vec<String>>) {
    record.digest =
        Some(digest::of_operation(&call.parameters, record.interval_ms, call.timeout.as_millis() as u64));
    record.restart = restart_names.map(|names| (names.clone(), digest::for_restart(&call.parameters, names)));
}

fn is_probe(record: &OperationRecord) -> bool {
    ActionType::of(&record.action) == ActionType::Monitor && record.interval_ms == 0
}

/// The exit code, with a degraded resource counting as active.
fn plain_code(record: &OperationRecord) -> i32 {
    match record.exit_code {
        DEGRADED => SUCCESS,
        DEGRADED_PROMOTED => RUNNING_PROMOTED,
        code => code,
    }
}

fn is_expected(record: &OperationRecord) -> bool {
    record.execution == ExecutionStatus::Done && Some(plain_code(record)) == record.expected_code
}

/// A probe may find a resource in any role.
fn has_failed(record: &OperationRecord) -> bool {
    let is_found =
        record.execution == ExecutionStatus::Done && matches!(plain_code(record), SUCCESS | RUNNING_PROMOTED);
    !(is_expected(record) || is_probe(record) && is_found)
}

/// A probe on a node where the resource cannot run is not a failure to show.
fn is_missing_here(record: &OperationRecord) -> bool {
    is_probe(record) && matches!(record.exit_code, ARGS | INSTALLED)
}
