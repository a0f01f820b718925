//! From XML to [`Status`].

use std::str::FromStr;

use cluster_model::{Agent, Attributes, Join, NodeStatus, OperationRecord, ResourceHistory, Status};

use super::{EXECUTIONS, JOINS, StatusError};
use crate::element::Element;
use crate::value::{boolean, is_yes};

/// Reads the status of a whole `<cib>`. Remote and guest nodes are left out; see
/// [`check_schedulable`](crate::check_schedulable).
///
/// # Errors
/// The record of an operation is incomplete, or has text in place of a number.
pub fn read_status(cib: &Element) -> Result<Status, StatusError> {
    let states = cib.all("status").flat_map(|status| status.all("node_state"));
    let nodes = states.filter(|state| !state.get("remote_node").is_some_and(is_yes)).map(node);
    Ok(Status {
        has_quorum: cib.get("have-quorum").is_some_and(is_yes),
        dc_id: cib.get("dc-uuid").map(str::to_owned),
        has_lost_quorum: cib.get("no-quorum-panic").is_some_and(is_yes),
        nodes: nodes.collect::<Result<_, _>>()?,
    })
}

fn node(state: &Element) -> Result<NodeStatus, StatusError> {
    let join = |name: &str| -> Option<Join> {
        let text = state.get(name)?;
        JOINS.into_iter().find(|(_, own)| own.eq_ignore_ascii_case(text)).map(|(join, _)| join)
    };
    // Since Pacemaker 2.1.7 these attributes hold the time of joining, or zero.
    let has_joined = |text: &str| text.parse::<u64>().is_ok_and(|since_s| since_s > 0);
    let transient = |tag: &str| -> Attributes {
        let mut pairs: Vec<_> =
            state.all("transient_attributes").flat_map(|owner| owner.pairs(tag)).collect();
        pairs.retain(|(_, value)| !value.eq_ignore_ascii_case("#default"));
        pairs.into_iter().rev().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    };
    let resources =
        state.all("lrm").flat_map(|lrm| lrm.all("lrm_resources")).flat_map(|list| list.all("lrm_resource"));
    Ok(NodeStatus {
        id: state.id().to_owned(),
        name: state.get("uname").unwrap_or_default().to_owned(),
        is_member: state.get("in_ccm").map(|text| boolean(text).unwrap_or_else(|| has_joined(text))),
        member_since_s: state.get("in_ccm").and_then(|text| text.parse().ok()).filter(|since_s| *since_s > 1),
        has_controller: state
            .get("crmd")
            .is_some_and(|text| text.eq_ignore_ascii_case("online") || has_joined(text)),
        join: join("join"),
        expected: join("expected"),
        attributes: transient("instance_attributes"),
        utilization: transient("utilization"),
        resources: resources.map(history).collect::<Result<_, _>>()?,
    })
}

fn history(resource: &Element) -> Result<ResourceHistory, StatusError> {
    let text = |name: &str| resource.get(name).map(str::to_owned);
    Ok(ResourceHistory {
        id: resource.id().to_owned(),
        agent: Agent {
            class: text("class").unwrap_or_default(),
            provider: text("provider"),
            name: text("type").unwrap_or_default(),
        },
        operations: resource.all("lrm_rsc_op").map(record).collect::<Result<_, _>>()?,
        locked_since_s: number(resource, "shutdown-lock")?.filter(|since_s| *since_s != 0),
    })
}

fn record(op: &Element) -> Result<OperationRecord, StatusError> {
    let text = |name: &str| op.get(name).map(str::to_owned);
    let digest_of = |list: &str, digest: &str| {
        let names = op.get(list).unwrap_or_default().split_whitespace().map(str::to_owned);
        text(digest).map(|digest| (names.collect(), digest))
    };
    let code = number(op, "op-status")?.unwrap_or_default();
    let execution = EXECUTIONS.into_iter().find(|known| *known as i32 == code);
    let key = op.get("transition-key").and_then(transition_key);
    Ok(OperationRecord {
        is_last_failure: op.id().ends_with("_last_failure_0"),
        action: text("operation").ok_or_else(|| invalid(op, "operation", "the name of an action"))?,
        interval_ms: number(op, "interval")?.unwrap_or_default(),
        call_id: number(op, "call-id")?.unwrap_or_default(),
        exit_code: number(op, "rc-code")?.unwrap_or_default(),
        expected_code: key.map(|(_, code, _)| code).filter(|code| *code >= 0),
        execution: execution.ok_or_else(|| invalid(op, "op-status", "a number from -1 to 11"))?,
        transition: key.map(|(number, _, coordinator)| (number, coordinator.to_owned())),
        changed_s: number(op, "last-rc-change")?,
        // Old releases of Pacemaker recorded negative times after a change of the clock.
        took_ms: number::<i64>(op, "exec-time")?.and_then(|took| took.try_into().ok()).unwrap_or_default(),
        exit_reason: text("exit-reason").unwrap_or_default(),
        migration: text("migrate_source").zip(text("migrate_target")),
        digest: text("op-digest"),
        restart: digest_of("op-force-restart", "op-restart-digest"),
        secure: digest_of("op-secure-params", "op-secure-digest"),
        feature_set: text("crm_feature_set"),
    })
}

/// The last three parts of `ACTION:TRANSITION:EXPECTED:UUID`.
fn transition_key(text: &str) -> Option<(i64, i32, &str)> {
    let mut parts = text.splitn(4, ':').skip(1);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?))
}

fn number<T: FromStr>(op: &Element, attribute: &'static str) -> Result<Option<T>, StatusError> {
    let text = op.get(attribute).map(str::trim).filter(|text| !text.is_empty());
    text.map(|text| text.parse().map_err(|_| invalid(op, attribute, "a whole number"))).transpose()
}

fn invalid(element: &Element, attribute: &'static str, expected: &'static str) -> StatusError {
    StatusError::Invalid { element: element.name.clone(), id: element.id().to_owned(), attribute, expected }
}
