//! A short notation for a cluster.
//!
//! The configuration is in crm shell syntax, with `;` between statements. Fencing is enabled if there is a fence
//! device. The status has one part for each node, separated by `|`; the nodes are called n1, n2 and so on. A part has
//! these words:
//!
//! - `a`: the primitive a was started. What is not mentioned was probed, and found stopped.
//! - `a:start,promote,monitor/7`: its history. A number is an unexpected exit code, which also sets a fail count.
//!   `monitor` is the last configured one, and `start*` ran with other parameters.
//! - `name=value`: a transient attribute.
//! - `LOST`, `UNSEEN`, `NEW` (nothing was probed), `PENDING`, and `MINORITY` (the partition has no quorum).

use std::path::Path;
use std::time::Duration;

use cluster_cib::crm;
use cluster_model::{
    Attributes, Configuration, Join, NodeStatus, OperationRecord, ResourceHistory, Status, digest, evaluate,
    exit_code,
};
use cluster_scheduler::{ActionKind, Transition};
use conf::Sources;

pub const NOW_S: i64 = 10_000;
pub const FAILED_S: i64 = NOW_S - 100;

pub struct Cluster {
    pub configuration: Configuration,
    pub status: Status,
}

impl Cluster {
    pub fn new(configuration: &str, status: &str) -> Self {
        let parts: Vec<&str> = status.split('|').collect();
        let mut text: String =
            (1..=parts.len()).map(|number| format!("node {number}: n{number}\n")).collect();
        text += &format!("property stonith-enabled={}\n", configuration.contains("stonith:"));
        text += &configuration.split(';').map(|line| line.trim().to_owned() + "\n").collect::<String>();
        let mut sources = Sources::new();
        let file = sources.add(Path::new("case"), text).unwrap();
        let mut cib = cluster_cib::empty();
        let statements =
            crm::read(&sources, file).unwrap_or_else(|why| panic!("{}", why.render(&sources, false)));
        for statements in statements.chunk_by(|_, next| next.name != "cluster_property_set") {
            crm::update(&mut cib, statements.to_vec()).unwrap();
        }
        let now = jiff::Timestamp::from_second(NOW_S).unwrap().to_zoned_datetime(jiff::tz::TimeZone::UTC);
        let configuration = cluster_cib::read(&cib, &now).configuration;
        let status = Status {
            has_quorum: !status.contains("MINORITY"),
            has_lost_quorum: status.contains("MINORITY"),
            dc_id: Some("1".to_owned()),
            nodes: parts
                .iter()
                .zip(1..)
                .filter(|(part, _)| !part.contains("UNSEEN"))
                .map(|(part, number)| node(&configuration, number, part))
                .collect(),
        };
        Self { configuration, status }
    }

    pub fn schedule(&self) -> Transition {
        let transition = cluster_scheduler::schedule(&self.configuration, &self.status, NOW_S);
        for (index, action) in transition.actions.iter().enumerate() {
            assert!(action.inputs.iter().all(|&input| input < index), "{action:?} precedes an input");
        }
        transition
    }
}

fn node(configuration: &Configuration, number: usize, part: &str) -> NodeStatus {
    let is_up = !part.contains("LOST");
    let mut node = NodeStatus {
        id: number.to_string(),
        name: format!("n{number}"),
        is_member: Some(is_up),
        has_controller: is_up,
        join: Some(if part.contains("PENDING") { Join::Pending } else { Join::Member }),
        expected: Some(Join::Member),
        ..NodeStatus::default()
    };
    for word in part.split_whitespace().filter(|word| !word.starts_with(char::is_uppercase)) {
        match word.split_once('=') {
            Some((name, value)) => _ = node.attributes.insert(name.to_owned(), value.to_owned()),
            None => add_history(&mut node, configuration, word),
        }
    }
    for primitive in configuration.primitives().filter(|_| !part.contains("NEW")) {
        if node.resources.iter().all(|history| history.id != primitive.id) {
            add_history(&mut node, configuration, &format!("{}:probe", primitive.id));
        }
    }
    node
}

fn add_history(node: &mut NodeStatus, configuration: &Configuration, word: &str) {
    let (id, steps) = word.split_once(':').unwrap_or((word, "start"));
    let primitive = configuration.primitive(id);
    let mut operations: Vec<OperationRecord> = Vec::new();
    for (step, call_id) in steps.split(',').zip(1..) {
        let (action, failure) =
            step.split_once('/').map_or((step, None), |(action, code)| (action, code.parse().ok()));
        let mut monitors =
            primitive.into_iter().flat_map(|own| &own.operations).filter(|own| !own.interval.is_zero());
        let monitor = monitors.next_back().filter(|_| action == "monitor");
        let interval_ms = monitor.map_or(Duration::ZERO, |own| own.interval).as_millis() as u64;
        let is_promoted = operations.iter().any(|record| record.action == "promote");
        let expected = match action {
            "probe" => exit_code::NOT_RUNNING,
            "monitor" if is_promoted => exit_code::RUNNING_PROMOTED,
            _ => exit_code::SUCCESS,
        };
        let current = primitive
            .filter(|_| !step.ends_with('*'))
            .map(|own| evaluate(&own.parameters, &Attributes::new()));
        operations.push(OperationRecord {
            is_last_failure: failure.is_some(),
            action: action.trim_end_matches('*').replace("probe", "monitor"),
            interval_ms,
            call_id,
            exit_code: failure.unwrap_or(expected),
            expected_code: Some(expected),
            changed_s: Some(FAILED_S - 10 + call_id),
            migration: action.starts_with("migrate").then(|| ("n1".to_owned(), "n2".to_owned())),
            digest: Some(digest::of_operation(&current.unwrap_or_default(), interval_ms, 20_000)),
            ..OperationRecord::default()
        });
        if failure.is_some() && action != "probe" {
            let count = if matches!(action, "start" | "stop") { "INFINITY" } else { "1" };
            node.attributes.insert(format!("fail-count-{id}#{action}_{interval_ms}"), count.to_owned());
            node.attributes.insert(format!("last-failure-{id}#{action}_{interval_ms}"), FAILED_S.to_string());
        }
    }
    let agent = primitive.map(|own| own.agent.clone()).unwrap_or_default();
    node.resources.push(ResourceHistory { id: id.to_owned(), agent, operations, locked_since_s: None });
}

/// The summary in one line, without reasons and instance numbers.
pub fn summary(transition: &Transition) -> String {
    let line = |change: &cluster_scheduler::Change| match change {
        cluster_scheduler::Change::Fence { node, action, .. } => format!("Fence {action} {node}"),
        cluster_scheduler::Change::Shutdown { node } => format!("Shutdown {node}"),
        cluster_scheduler::Change::Resource { verb, resource, details, is_blocked, .. } => {
            let name = resource.split(':').next().unwrap();
            format!("{verb} {name} {details}{}", if *is_blocked { " blocked" } else { "" })
        }
    };
    transition.changes.iter().map(line).collect::<Vec<String>>().join("; ")
}

/// For example `a start n1`. Pseudo-actions have none.
pub fn label(kind: &ActionKind) -> Option<String> {
    Some(match kind {
        ActionKind::Agent(call) => {
            let action = match &*call.action {
                "monitor" if call.interval.is_zero() => "probe".to_owned(),
                "notify" => format!("{}-{}", call.meta["notify_type"], call.meta["notify_operation"]),
                action => action.to_owned(),
            };
            format!("{} {action} {}", call.resource, call.node)
        }
        ActionKind::Cancel(call) => format!("{} cancel {}", call.resource, call.node),
        ActionKind::Fence(fence) => format!("{} {}", fence.action, fence.node),
        ActionKind::Shutdown { node } => format!("shutdown {node}"),
        ActionKind::ClearFailures { resource, node } => format!("{resource} clear {node}"),
        ActionKind::DeleteHistory { resource, node } => format!("{resource} delete {node}"),
        ActionKind::Unlock { resource, node } => format!("{resource} unlock {node}"),
        ActionKind::Pseudo { .. } => return None,
    })
}
