//! Turns a node's report into its part of the CIB's status section.

use std::collections::HashMap;
use std::time::Duration;

use cluster_model::{
    Agent, Attributes, Configuration, ExecutionStatus, Join, Node, NodeStatus, Operation, OperationRecord,
    Primitive, ResourceHistory, Score, digest, evaluate, exit_code,
};

use crate::report::{Condition, Instance, Level, NodeAttributes, OpResult, Report, Verb};

/// The hash by which a summary shows a changed definition: FNV-1a over the agent and its own parameters.
pub fn fingerprint(primitive: &Primitive) -> u64 {
    let agent = &primitive.agent;
    let words = [&agent.class, &agent.name].into_iter().chain(&agent.provider);
    let words = words.chain(primitive.own_parameters.iter().flat_map(|(name, value)| [name, value]));
    words.flat_map(|word| word.bytes().chain([0])).fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The `<node_state>` of a member.
pub fn member_status(
    configuration: &Configuration,
    node: &Node,
    report: &Report,
    attributes: &NodeAttributes,
    is_leaving: bool,
) -> NodeStatus {
    let published = attributes.iter().filter_map(|(name, own)| Some((name.clone(), own.published.clone()?)));
    let mut transient: Attributes = published.collect();
    // Pacemaker has the time of the request here, and takes any value but 0 as true.
    transient.extend(is_leaving.then(|| ("shutdown".to_owned(), "1".to_owned())));
    let seen_by_rules = configuration.node_attributes(&node.name, &transient, false);
    let primitives: HashMap<&str, &Primitive> =
        configuration.primitives().map(|primitive| (primitive.id.as_str(), primitive)).collect();
    let mut resources: Vec<ResourceHistory> = Vec::new();
    for (id, instance) in report {
        add_attributes(&mut transient, id, instance);
        let name: &str = id.rsplit_once(':').map_or(id, |(name, _)| name);
        let primitive: Option<&Primitive> = primitives.get(id.as_str()).or(primitives.get(name)).copied();
        resources.extend(match &instance.history {
            Some(history) => Some(ResourceHistory {
                id: id.clone(),
                agent: history.agent.clone(),
                operations: history.operations.clone(),
                locked_since_s: None,
            }),
            None => from_summary(id, instance, primitive, &seen_by_rules),
        });
    }
    NodeStatus {
        id: node.id.clone(),
        name: node.name.clone(),
        is_member: Some(true),
        has_controller: true,
        join: Some(Join::Member),
        expected: Some(Join::Member),
        attributes: transient,
        resources,
        ..NodeStatus::default()
    }
}

/// The `<node_state>` of a node that has left cleanly or was fenced.
pub fn absent_status(node: &Node) -> NodeStatus {
    NodeStatus {
        id: node.id.clone(),
        name: node.name.clone(),
        is_member: Some(false),
        join: Some(Join::Down),
        expected: Some(Join::Down),
        ..NodeStatus::default()
    }
}

/// Adds a record for each change of role that is in progress, as Pacemaker's `record-pending` does.
pub(crate) fn add_pending(status: &mut NodeStatus, report: &Report) {
    for history in &mut status.resources {
        let running = report.get(&history.id).and_then(|instance| instance.running);
        let Some(verb) = running.filter(|verb| *verb != Verb::Monitor) else { continue };
        let latest = history.operations.iter().find(|record| record.interval_ms == 0);
        history.operations.push(OperationRecord {
            action: verb.name().to_owned(),
            call_id: -1,
            exit_code: exit_code::UNKNOWN,
            expected_code: Some(exit_code::SUCCESS),
            execution: ExecutionStatus::Pending,
            digest: latest.filter(|_| verb != Verb::Start).and_then(|record| record.digest.clone()),
            ..OperationRecord::default()
        });
    }
}

/// The known results of an instance's operations, oldest first. A summary has only its last failure.
pub fn results(instance: &Instance) -> Vec<OperationRecord> {
    let Some(history) = &instance.history else {
        return Vec::from_iter(
            instance.failure.iter().map(|failure| failure_record(failure, instance.level)),
        );
    };
    let mut records: Vec<OperationRecord> =
        history.recent.iter().chain(&history.operations).cloned().collect();
    records.sort_by_key(|record| record.call_id);
    records.dedup_by_key(|record| record.call_id);
    records
}

fn add_attributes(attributes: &mut Attributes, id: &str, instance: &Instance) {
    if let Some(score) = instance.promotion_score {
        attributes.entry(format!("master-{id}")).or_insert_with(|| Score::new(score.into()).to_string());
    }
    let Some(failure) = instance.failure.as_ref().filter(|_| instance.failures > 0) else { return };
    let key = format!("{id}#{}_{}", failure.operation.name(), failure.interval_ms);
    attributes.insert(format!("fail-count-{key}"), Score::new(instance.failures.into()).to_string());
    attributes.insert(format!("last-failure-{key}"), failure.at_s.to_string());
}

/// The shortest history that has the same meaning as a summary.
fn from_summary(
    id: &str,
    instance: &Instance,
    primitive: Option<&Primitive>,
    node: &Attributes,
) -> Option<ResourceHistory> {
    let is_inactive = instance.at_most() == Level::Stopped;
    if instance.condition == Condition::Unknown || primitive.is_none() && is_inactive {
        return None;
    }
    let is_current = |primitive: &&Primitive| is_inactive || fingerprint(primitive) == instance.fingerprint;
    let digest = |verb: Verb, interval_ms: u64| match primitive.filter(is_current) {
        Some(primitive) => Some(current_digest(primitive, verb, interval_ms, node)),
        None => Some("outdated".to_owned()),
    };
    let (verb, exit_code) = match (instance.level, instance.condition) {
        (Level::Stopped, Condition::Absent) => (Verb::Monitor, exit_code::INSTALLED),
        (Level::Stopped, _) if instance.failure.is_some() => (Verb::Stop, exit_code::SUCCESS),
        (Level::Stopped, _) => (Verb::Monitor, exit_code::NOT_RUNNING),
        (Level::Started, _) => (Verb::Start, exit_code::SUCCESS),
        (Level::Promoted, _) => (Verb::Promote, exit_code::SUCCESS),
    };
    let last = OperationRecord {
        action: verb.name().to_owned(),
        call_id: 2,
        exit_code,
        expected_code: Some(if verb == Verb::Monitor { exit_code::NOT_RUNNING } else { exit_code }),
        digest: digest(verb, 0),
        ..OperationRecord::default()
    };
    let failure: Option<OperationRecord> = instance.failure.as_ref().map(|failure| OperationRecord {
        call_id: if instance.condition == Condition::Good { 1 } else { 3 },
        digest: digest(failure.operation, failure.interval_ms),
        ..failure_record(failure, instance.level)
    });
    let unknown = || Agent { class: "ocf".to_owned(), provider: None, name: "unknown".to_owned() };
    Some(ResourceHistory {
        id: id.to_owned(),
        agent: primitive.map_or_else(unknown, |primitive| primitive.agent.clone()),
        operations: [last].into_iter().chain(failure).collect(),
        locked_since_s: None,
    })
}

fn current_digest(primitive: &Primitive, verb: Verb, interval_ms: u64, node: &Attributes) -> String {
    let operation = primitive.operation(verb.name(), Duration::from_millis(interval_ms));
    let mut parameters = operation.map(|own| evaluate(&own.parameters, node)).unwrap_or_default();
    parameters.extend(evaluate(&primitive.parameters, node));
    let timeout = operation.map_or(Operation::DEFAULT_TIMEOUT, |own| own.timeout);
    digest::of_operation(&parameters, interval_ms, timeout.as_millis() as u64)
}

fn failure_record(failure: &OpResult, level: Level) -> OperationRecord {
    let expected = match (failure.operation, failure.interval_ms, level) {
        (Verb::Monitor, 0, _) => exit_code::NOT_RUNNING,
        (Verb::Monitor, _, Level::Promoted) => exit_code::RUNNING_PROMOTED,
        _ => exit_code::SUCCESS,
    };
    OperationRecord {
        is_last_failure: true,
        action: failure.operation.name().to_owned(),
        interval_ms: failure.interval_ms,
        exit_code: failure.status.unwrap_or(exit_code::GENERIC),
        expected_code: Some(expected),
        execution: if failure.status.is_some() { ExecutionStatus::Done } else { ExecutionStatus::Timeout },
        changed_s: failure.at_s.try_into().ok(),
        took_ms: failure.took_ms,
        exit_reason: failure.output.clone(),
        ..OperationRecord::default()
    }
}
