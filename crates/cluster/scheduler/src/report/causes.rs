//! Plain words for the causes of scores, and for actions.

use cluster_model::{ExecutionStatus, OperationRecord, Role, Score, TargetRole, exit_code};

use crate::actions::{ActionId, Plan, Task};
use crate::cluster::{Cause, Cluster, Colocation, Node, Note, ResourceId};

/// For example "the start of fs on node1".
pub fn action_name(plan: &Plan<'_>, id: ActionId) -> String {
    let task = plan[id].task;
    let noun = match task {
        Task::Do(step) | Task::Done(step) | Task::Announce(_, step) | Task::Announced(_, step) => {
            match Task::Do(step).name() {
                "promote" => "promotion",
                "demote" => "demotion",
                name => name,
            }
        }
        Task::Probe => "probe",
        Task::Fence => "fencing",
        Task::Unfence => "unfencing",
        Task::Enough(order, minimum) => {
            return format!("{minimum} of the resources that order {order} names first");
        }
        _ => task.name(),
    };
    let resource = plan[id].resource.map(|resource| plan.cluster[resource].name);
    match (resource, plan[id].node.map(|node| plan.cluster[node].name)) {
        (Some(resource), Some(node)) => format!("the {noun} of {resource} on {node}"),
        (resource, node) => format!("the {noun} of {}", resource.or(node).unwrap_or_default()),
    }
}

/// Why no resource may be assigned to the node.
pub fn node_state(node: &Node<'_>) -> Option<&'static str> {
    let states = [
        (node.is_ping, "the node only counts for quorum"),
        (node.is_unclean(), "the node must be fenced"),
        (!node.is_online, "the node is offline"),
        (node.is_pending, "the node has not finished joining"),
        (node.is_shutting_down, "the node is shutting down"),
        (node.is_standby_on_fail, "the node is in standby after a failure with on-fail=standby"),
        (node.is_standby, "the node is in standby"),
        (node.is_in_maintenance, "the node is in maintenance"),
    ];
    states.into_iter().find_map(|(holds, text)| holds.then_some(text))
}

pub fn cause(cluster: &Cluster<'_>, resource: ResourceId, note: &Note<'_>) -> String {
    let is_against = note.score < Score::ZERO;
    match note.cause {
        Cause::Location(id) if is_against => format!("location {id} keeps it away"),
        Cause::Location(id) => format!("location {id} prefers the node"),
        Cause::Stickiness => "it runs there (resource-stickiness)".to_owned(),
        Cause::ShutdownLock(home) => format!(
            "it is locked to {0} (shutdown-lock); `crm_resource --refresh --resource {1} --node {0}` releases it",
            cluster[home].name, cluster[resource].name
        ),
        Cause::Health => "the node's #health attributes (node-health-strategy)".to_owned(),
        Cause::ExclusiveDiscovery => {
            "a location with resource-discovery=exclusive names other nodes".to_owned()
        }
        Cause::Primary(link) => primary(cluster, &cluster.colocations[link], is_against),
        Cause::Dependent(link) => {
            let colocation = &cluster.colocations[link];
            format!(
                "the scores of {}, which depends on it ({})",
                cluster[colocation.dependent].name,
                origin(cluster, colocation)
            )
        }
        Cause::NoPartner(clone) => {
            format!("it is ordered after {}, which has no instance there", cluster[clone].name)
        }
        Cause::Failure(record) => failure(record),
        Cause::Threshold(primitive, count) => format!(
            "the fail count of {} is {count}, and its migration-threshold is {}",
            cluster[primitive].name, cluster[primitive].options.migration_threshold
        ),
        Cause::MultipleActive => {
            "it was active on several nodes, and has multiple-active=stop_only".to_owned()
        }
        Cause::Unmanaged => "it is unmanaged, and runs there".to_owned(),
        Cause::Orphan => "it is not in the configuration".to_owned(),
        Cause::Stopped if cluster[resource].options.target_role == TargetRole::Stopped => {
            "its target-role is Stopped".to_owned()
        }
        Cause::Stopped => "it has failed, and its on-fail keeps it stopped".to_owned(),
        Cause::Capacity => "the node has too little capacity left (utilization)".to_owned(),
        Cause::NodeState => node_state(&cluster[note.node]).unwrap_or_default().to_owned(),
        Cause::CloneMax => "the clone has all the instances that clone-max allows".to_owned(),
        Cause::CloneNodeMax => "the node has all the instances that clone-node-max allows".to_owned(),
        Cause::Clone => format!("the clone {} has a negative score there", cluster.root(resource).name),
        Cause::PromotionScore if note.score == Score::new(-1) => {
            format!("its agent has set no promotion score (node attribute master-{})", cluster[resource].name)
        }
        Cause::PromotionScore => {
            format!("its promotion score (node attribute master-{})", cluster[resource].name)
        }
    }
}

fn primary(cluster: &Cluster<'_>, colocation: &Colocation<'_>, is_against: bool) -> String {
    let role = match colocation.primary_role {
        Some(Role::Promoted) => "the promoted ",
        Some(Role::Unpromoted) => "the unpromoted ",
        _ => "",
    };
    let name = cluster[colocation.primary].name;
    let origin = origin(cluster, colocation);
    match (colocation.score > Score::ZERO, is_against) {
        (false, _) => format!("it avoids {role}{name} ({origin})"),
        (true, true) => format!("it needs {role}{name}, which does not run there ({origin})"),
        (true, false) => format!("it follows {role}{name} ({origin})"),
    }
}

fn origin(cluster: &Cluster<'_>, colocation: &Colocation<'_>) -> String {
    match colocation.id {
        Some(id) => format!("colocation {id}"),
        None if cluster[colocation.dependent].container == Some(colocation.primary) => "container".to_owned(),
        None => format!(
            "group {}",
            cluster[cluster[colocation.primary].parent.unwrap_or(colocation.primary)].name
        ),
    }
}

fn failure(record: &OperationRecord) -> String {
    let action = if record.action == "monitor" && record.interval_ms == 0 { "probe" } else { &record.action };
    let result = match record.execution {
        ExecutionStatus::Timeout => "timed out",
        ExecutionStatus::NotInstalled => "not installed",
        _ => exit_code::describe(record.exit_code),
    };
    // An agent's output may quote secrets, and every role may read obstacles. A missing agent has no output.
    match &*record.exit_reason {
        reason if record.execution == ExecutionStatus::NotInstalled && !reason.is_empty() => {
            format!("its {action} failed ({result}: {reason})")
        }
        _ => format!("its {action} failed ({result})"),
    }
}
