//! Operation histories, fail counts and failed actions.

use cluster_model::{ExecutionStatus, NodeStatus, OperationRecord, ResourceHistory, Score, exit_code};
use cluster_scheduler::{FailCount, FailedAction};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};

use super::options::Section;
use super::outline::Item;
use super::view::{View, is_unable};

/// What is shown of a primitive's history on one node.
pub struct History<'a> {
    pub id: &'a str,
    /// `None` for an orphan.
    pub migration_threshold: Option<Score>,
    pub failures: Option<&'a FailCount>,
    /// In the order in which they ran.
    pub operations: Vec<&'a OperationRecord>,
}

impl<'a> View<'a> {
    pub fn has_history(&self) -> bool {
        (self.options.has(Section::Operations) || self.options.has(Section::FailCounts))
            && !self.status.nodes.is_empty()
    }

    /// The histories on each online node. Without the section of operations, only those with failures.
    pub fn histories(&self) -> Vec<(&'a str, Vec<History<'a>>)> {
        let is_shown = |node: &&NodeStatus| {
            self.options.shows_node(&node.name) && self.node(&node.name).is_some_and(|node| node.is_online)
        };
        let nodes = self.status.nodes.iter().filter(is_shown).map(|node| {
            let resources = node.resources.iter().filter(|resource| self.is_primitive_selected(&resource.id));
            let histories: Vec<History<'a>> =
                resources.filter_map(|own| self.history(&node.name, own)).collect();
            (node.name.as_str(), histories)
        });
        nodes.filter(|(_, histories)| !histories.is_empty()).collect()
    }

    fn history(&self, node: &str, resource: &'a ResourceHistory) -> Option<History<'a>> {
        let is_routine = |record: &OperationRecord| {
            record.action == "notify"
                || action_name(record) == "probe" && record.exit_code == exit_code::NOT_RUNNING
        };
        let has_operations = self.options.has(Section::Operations);
        let mut operations: Vec<&OperationRecord> =
            resource.operations.iter().filter(|record| has_operations && !is_routine(record)).collect();
        // A pending operation has the call id -1, and is the latest.
        operations.sort_by_key(|record| (record.call_id < 0, record.call_id));
        let id = self.printable_id(&resource.id);
        let failures = self
            .state
            .fail_counts
            .iter()
            .find(|count| count.node == node && self.printable_id(&count.resource) == id);
        let migration_threshold =
            self.primitive(&resource.id).map(|primitive| primitive.options.migration_threshold);
        (!operations.is_empty() || failures.is_some() && !has_operations).then_some(History {
            id,
            migration_threshold,
            failures,
            operations,
        })
    }

    pub fn history_section(&self) -> Item {
        let has_operations = self.options.has(Section::Operations);
        let resource = |history: &History<'_>| match has_operations {
            true => Item::list(
                heading(history),
                history.operations.iter().map(|own| self.operation(own)).collect(),
            ),
            false => Item::line(heading(history)),
        };
        let nodes = self.histories().into_iter().map(|(node, histories)| {
            Item::list(format!("Node: {}", self.node_label(node)), histories.iter().map(resource).collect())
        });
        Item::list(if has_operations { "Operations" } else { "Migration Summary" }, nodes.collect())
    }

    fn operation(&self, record: &OperationRecord) -> Item {
        let mut details = String::new();
        if record.interval_ms > 0 {
            details += &format!(" interval=\"{}ms\"", record.interval_ms);
        }
        if self.options.shows_timing {
            if let Some(at_s) = record.changed_s {
                details.extend((at_s > 0).then(|| format!(" last-rc-change=\"{}\"", format_time(at_s))));
                details += &format!(" exec-time=\"{}ms\" queue-time=\"0ms\"", record.took_ms);
            }
            details += &format!(" rc={} ({})", record.exit_code, exit_code::describe(record.exit_code));
        }
        let colon = if details.is_empty() { "" } else { ":" };
        Item::line(format!("({}) {}{colon}{details}", record.call_id, action_name(record)))
    }

    pub fn failed_actions(&self) -> impl Iterator<Item = &'a FailedAction> {
        let failed = self.state.failed_actions.iter().filter(|failed| !is_unable(&failed.record));
        failed.filter(|failed| {
            self.options.shows_node(&failed.node) && self.is_primitive_selected(&failed.resource)
        })
    }

    pub fn failure_section(&self, is_detailed: bool) -> Option<Item> {
        let lines = self.failed_actions().map(if is_detailed { recorded_failure } else { failure_sentence });
        Item::list_if_any("Failed Resource Actions", lines.map(Item::line).collect())
    }
}

fn heading(history: &History<'_>) -> String {
    let Some(threshold) = history.migration_threshold else { return format!("{}: orphan", history.id) };
    let mut text = format!("{}: migration-threshold={}", history.id, threshold.value());
    if let Some(FailCount { count, last_failure_s, .. }) = history.failures {
        text.extend((*count > Score::ZERO).then(|| format!(" fail-count={}", count.value())));
        text.extend(last_failure_s.map(|at_s| format!(" last-failure='{}'", format_time(at_s))));
    }
    text
}

pub fn action_name(record: &OperationRecord) -> &str {
    if record.action == "monitor" && record.interval_ms == 0 { "probe" } else { &record.action }
}

pub fn operation_key(failed: &FailedAction) -> String {
    format!("{}_{}_{}", failed.resource, failed.record.action, failed.record.interval_ms)
}

fn failure_sentence(FailedAction { resource, node, record }: &FailedAction) -> String {
    let mut text = format!("{resource} ");
    if record.interval_ms > 0 {
        text += &format!("{}-interval ", format_duration(record.interval_ms));
    }
    text += &format!("{} on {node} ", action_name(record));
    let result = exit_code::describe(record.exit_code);
    let status = record.execution.describe();
    text += &match (record.execution, record.exit_reason.as_str()) {
        (ExecutionStatus::Done, "") => format!("returned '{result}'"),
        (ExecutionStatus::Done, reason) => format!("returned '{result}' ({reason})"),
        (_, "") => format!("could not be executed ({status})"),
        (_, reason) => format!("could not be executed ({status}: {reason})"),
    };
    text.extend(record.changed_s.map(|at_s| format!(" at {}", format_time(at_s))));
    if record.took_ms > 0 {
        text += &format!(" after {}", format_duration(record.took_ms));
    }
    text
}

fn recorded_failure(failed: &FailedAction) -> String {
    let FailedAction { node, record, .. } = failed;
    let OperationRecord { exit_code: code, call_id, exit_reason, took_ms, .. } = record;
    let mut text = format!("{} on {node} '{}' ({code})", operation_key(failed), exit_code::describe(*code));
    text += &format!(": call={call_id}, status='{}'", record.execution.describe());
    if !exit_reason.is_empty() {
        text += &format!(", exitreason='{exit_reason}'");
    }
    if let Some(at_s) = record.changed_s {
        text += &format!(", last-rc-change='{}', queued=0ms, exec={took_ms}ms", format_time(at_s));
    }
    text
}

fn local_time(at_s: i64) -> ZonedDateTime {
    Timestamp::from_second(at_s).unwrap_or_default().to_zoned_datetime(TimeZone::system())
}

/// As ctime(3) writes it.
pub fn format_time(at_s: i64) -> String {
    local_time(at_s).strftime("%a %b %e %T %Y").to_string()
}

pub fn format_iso_time(at_s: i64) -> String {
    let time = local_time(at_s);
    time.strftime(if time.offset().is_zero() { "%F %TZ" } else { "%F %T %:z" }).to_string()
}

/// Such as `160ms`, `2s` or `1m1.234s`.
fn format_duration(duration_ms: u64) -> String {
    let seconds = duration_ms / 1000;
    let ms = duration_ms % 1000;
    let parts = [(seconds / 86_400, "d"), (seconds / 3600 % 24, "h"), (seconds / 60 % 60, "m")];
    let whole: String = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    match (seconds % 60, ms) {
        (0, 0) => whole,
        (0, ms) => format!("{whole}{ms}ms"),
        (seconds, 0) => format!("{whole}{seconds}s"),
        (seconds, ms) => format!("{whole}{seconds}.{ms:03}s"),
    }
}

#[cfg(test)]
mod tests {
    use cluster_model::{ExecutionStatus, OperationRecord};
    use cluster_scheduler::FailedAction;

    use super::failure_sentence;

    #[test]
    fn failures_are_formatted_as_by_pacemaker() {
        let text = |action: &str, interval_ms, took_ms, exit_code, execution, reason: &str| {
            let action = action.to_owned();
            let exit_reason = reason.to_owned();
            let record = OperationRecord {
                action,
                interval_ms,
                took_ms,
                exit_code,
                execution,
                exit_reason,
                ..Default::default()
            };
            failure_sentence(&FailedAction { resource: "one".to_owned(), node: "a".to_owned(), record })
        };
        assert_eq!(
            text("monitor", 2000, 0, 7, ExecutionStatus::Done, ""),
            "one 2s-interval monitor on a returned 'not running'"
        );
        assert_eq!(
            text("promote", 0, 160, 1, ExecutionStatus::Done, "no data"),
            "one promote on a returned 'error' (no data) after 160ms"
        );
        assert_eq!(
            text("monitor", 0, 61_234, 1, ExecutionStatus::Timeout, ""),
            "one probe on a could not be executed (Timed Out) after 1m1.234s"
        );
    }
}
