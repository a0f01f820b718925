//! Cluster events, and the variables that describe them to an agent.

use cluster_api::fencing::{self, EventState};
use cluster_model::{AlertSelection, ExecutionStatus, OperationRecord, exit_code};

/// Pacemaker's result for a fencing that no device could carry out: `-ENODATA`.
const FENCING_FAILED: i32 = -61;

type Variables = Vec<(&'static str, String)>;

/// What an agent is told of.
pub enum Event<'a> {
    /// A node has joined or left the membership.
    Node { name: &'a str, id: u32, is_member: bool },
    /// A fencing has ended.
    Fencing(&'a fencing::Event),
    /// An operation has ended, or a recurring one has a new result.
    Resource { node: &'a str, resource: &'a str, record: &'a OperationRecord },
    /// A transient attribute has changed. A deleted one has an empty value.
    Attribute { node: &'a str, node_id: u32, name: &'a str, value: &'a str },
}

impl Event<'_> {
    /// A probe that finds nothing is no news.
    pub fn is_news(&self) -> bool {
        !matches!(self, Self::Resource { record, .. }
            if record.action == "monitor" && record.interval_ms == 0 && is_expected(record))
    }

    pub(super) fn is_selected(&self, selection: &AlertSelection) -> bool {
        match self {
            Self::Node { .. } => selection.has_nodes,
            Self::Fencing(_) => selection.has_fencing,
            Self::Resource { .. } => selection.has_resources && self.is_news(),
            Self::Attribute { name, .. } => {
                selection.attributes.as_ref().is_some_and(|names| names.is_empty() || names.contains(*name))
            }
        }
    }

    pub(super) fn alert_variables(&self) -> Variables {
        let (kind, node, mut variables): (&str, &str, Variables) = match *self {
            Self::Node { name, id, is_member } => {
                let state = if is_member { "member" } else { "lost" };
                ("node", name, vec![("nodeid", id.to_string()), ("desc", state.to_owned())])
            }
            Self::Fencing(event) => ("fencing", &event.target, fencing_variables(event)),
            Self::Resource { node, resource, record } => {
                let mut variables = result_variables(resource, record, description(record));
                variables.push(("interval", record.interval_ms.to_string()));
                variables.push(("exec_time", record.took_ms.to_string()));
                ("resource", node, variables)
            }
            Self::Attribute { node, node_id, name, value } => {
                let name = ("attribute_name", name.to_owned());
                let value = ("attribute_value", value.to_owned());
                ("attribute", node, vec![("nodeid", node_id.to_string()), name, value])
            }
        };
        variables.extend([("kind", kind.to_owned()), ("node", node.to_owned())]);
        variables
    }

    /// `crm_mon` has fewer variables, and calls every expected result `OK`.
    pub(super) fn external_variables(&self) -> Variables {
        match *self {
            Self::Fencing(event) => {
                let fixed = [("node", &*event.target), ("status", "0"), ("target_rc", "0")];
                [fencing_variables(event), fixed.map(|(name, value)| (name, value.to_owned())).into()]
                    .concat()
            }
            Self::Resource { node, resource, record } => {
                let text = if is_expected(record) { "OK" } else { description(record) };
                [result_variables(resource, record, text), vec![("node", node.to_owned())]].concat()
            }
            Self::Node { .. } | Self::Attribute { .. } => self.alert_variables(),
        }
    }
}

fn is_expected(record: &OperationRecord) -> bool {
    record.execution == ExecutionStatus::Done && record.expected_code == Some(record.exit_code)
}

fn description(record: &OperationRecord) -> &'static str {
    match record.execution {
        ExecutionStatus::Done => exit_code::describe(record.exit_code),
        other => other.describe(),
    }
}

fn result_variables(resource: &str, record: &OperationRecord, description: &str) -> Variables {
    vec![
        ("rsc", resource.to_owned()),
        ("task", record.action.clone()),
        ("desc", description.to_owned()),
        ("rc", record.exit_code.to_string()),
        ("target_rc", record.expected_code.unwrap_or_default().to_string()),
        ("status", (record.execution as i32).to_string()),
    ]
}

/// Leaves out the reason for a failure, because a fence agent may print its password.
fn fencing_variables(event: &fencing::Event) -> Variables {
    let fencing::Event { id, target, origin, client, .. } = event;
    let (result, code) =
        if event.state == EventState::Succeeded { ("OK", 0) } else { ("Error", FENCING_FAILED) };
    let action = event.action.name();
    let delegate = event.delegate.as_deref().unwrap_or("the cluster");
    let text = format!(
        "Operation {action} of {target} by {delegate} for {client}@{origin}: {result} (ref={id:016x})"
    );
    vec![("task", "st_notify_fence".to_owned()), ("desc", text), ("rc", code.to_string())]
}
