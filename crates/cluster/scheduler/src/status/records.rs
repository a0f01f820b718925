//! The order of operation records in time.

use cluster_model::{ExecutionStatus, OperationRecord, exit_code};

/// Oldest first.
pub fn in_order(records: &[OperationRecord]) -> Vec<&OperationRecord> {
    let (pending, mut ordered): (Vec<&OperationRecord>, Vec<&OperationRecord>) =
        records.iter().rev().partition(|record| record.call_id < 0);
    ordered.sort_by_key(|record| (record.call_id, record.changed_s));
    for record in pending {
        let later = ordered.iter().position(|other| is_newer(other, record, true));
        ordered.insert(later.unwrap_or(ordered.len()), record);
    }
    ordered
}

/// Call ids can be compared only within one node. A pending record has none, and counts as the newer one unless
/// the same coordinator began the other in a later transition.
pub fn is_newer(record: &OperationRecord, other: &OperationRecord, is_same_node: bool) -> bool {
    match (record.call_id < 0, other.call_id < 0) {
        (true, true) => false,
        (false, false) if is_same_node && record.call_id != other.call_id => record.call_id > other.call_id,
        (false, false) => other.changed_s.is_some() && record.changed_s > other.changed_s,
        (is_pending, _) => match (&record.transition, &other.transition) {
            (Some((own, own_dc)), Some((others, others_dc))) if own_dc == others_dc && own != others => {
                // Results that the coordinator made up have the transition number -1.
                *own == -1 || *others != -1 && own > others
            }
            _ => is_pending,
        },
    }
}

/// The records that describe the resource's present activation.
pub fn since_last_start<'r, 'a>(ordered: &'r [&'a OperationRecord]) -> &'r [&'a OperationRecord] {
    let last = |actions: &[&str]| ordered.iter().rposition(|record| actions.contains(&&*record.action));
    let stop = ordered
        .iter()
        .rposition(|record| record.action == "stop" && record.execution == ExecutionStatus::Done);
    let found_active = |&index: &usize| {
        ordered[index].action == "monitor"
            && matches!(ordered[index].exit_code, exit_code::SUCCESS | exit_code::RUNNING_PROMOTED)
    };
    let start = last(&["start", "migrate_from"])
        .or_else(|| last(&["promote", "demote"]))
        .or_else(|| (stop.unwrap_or_default()..ordered.len()).find(found_active));
    if start < stop { &[] } else { &ordered[start.unwrap_or_default()..] }
}

pub fn is_probe(record: &OperationRecord) -> bool {
    record.interval_ms == 0 && record.action == "monitor"
}
