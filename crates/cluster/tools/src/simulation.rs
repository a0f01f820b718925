//! Supposed events and simulated transitions, applied to a cluster's status.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::Duration;

use cluster_model::{
    Attributes, Configuration, Join, Node, NodeStatus, Operation, OperationRecord, Primitive,
    ResourceHistory, Score, Status, digest, evaluate, exit_code,
};
use cluster_scheduler::{ActionKind, AgentAction, Transition};

use crate::display::{UnknownName, base_name};

/// The result of an operation, written as `RESOURCE_ACTION_INTERVAL@NODE=CODE`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct OperationSpec {
    pub resource: String,
    pub action: String,
    pub interval_ms: u64,
    pub node: String,
    pub exit_code: i32,
}

#[derive(Debug, thiserror::Error)]
#[error("expected RESOURCE_ACTION_INTERVAL@NODE=CODE, such as web_monitor_10000@node1=7")]
pub struct MalformedSpec;

impl FromStr for OperationSpec {
    type Err = MalformedSpec;

    fn from_str(text: &str) -> Result<Self, MalformedSpec> {
        let parse = || {
            let (key, result) = text.split_once('@')?;
            let (node, code) = result.rsplit_once('=')?;
            let (key, interval) = key.rsplit_once('_')?;
            let migration =
                |action: &'static str| Some((key.strip_suffix(action)?.strip_suffix('_')?, action));
            let (resource, action) =
                migration("migrate_to").or(migration("migrate_from")).or(key.rsplit_once('_'))?;
            Some(Self {
                resource: resource.to_owned(),
                action: action.to_owned(),
                interval_ms: interval.parse().ok()?,
                node: node.to_owned(),
                exit_code: code.parse::<u8>().ok()?.into(),
            })
        };
        parse().ok_or(MalformedSpec)
    }
}

impl std::fmt::Display for OperationSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { resource, action, interval_ms, node, exit_code } = self;
        write!(f, "{resource}_{action}_{interval_ms}@{node}={exit_code}")
    }
}

/// An action of a transition that the simulation has run.
pub struct Step {
    /// Its index in the transition.
    pub action: usize,
    /// The exit code with which it was made to fail.
    pub failure: Option<i32>,
}

/// A status that changes as the cluster's would.
pub struct Simulation<'a> {
    configuration: &'a Configuration,
    primitives: HashMap<&'a str, &'a Primitive>,
    status: Status,
    now_s: i64,
}

impl<'a> Simulation<'a> {
    pub fn new(configuration: &'a Configuration, status: Status, now_s: i64) -> Self {
        let primitives: HashMap<&str, &Primitive> =
            configuration.primitives().map(|primitive| (primitive.id.as_str(), primitive)).collect();
        Self { configuration, primitives, status, now_s }
    }

    pub fn status(&self) -> &Status {
        &self.status
    }

    pub fn set_quorum(&mut self, has_quorum: bool) {
        self.status.has_quorum = has_quorum;
    }

    pub fn bring_up(&mut self, name: &str) -> Result<(), UnknownName> {
        let node = self.node(name)?;
        node.is_member = Some(true);
        node.has_controller = true;
        node.join = Some(Join::Member);
        node.expected = Some(Join::Member);
        Ok(())
    }

    /// The node has shut down or was fenced, so nothing runs there.
    pub fn take_down(&mut self, name: &str) -> Result<(), UnknownName> {
        let node = self.node(name)?;
        node.is_member = Some(false);
        node.has_controller = false;
        node.join = Some(Join::Down);
        node.expected = Some(Join::Down);
        node.attributes.clear();
        node.resources.clear();
        Ok(())
    }

    pub fn lose(&mut self, name: &str) -> Result<(), UnknownName> {
        self.node(name)?.is_member = Some(false);
        Ok(())
    }

    /// Checks that an operation's resource and node exist.
    pub fn check(&self, spec: &OperationSpec) -> Result<(), UnknownName> {
        self.configuration
            .node(&spec.node)
            .ok_or_else(|| UnknownName::node(&spec.node, self.configuration))?;
        let names = self.configuration.primitives().map(|primitive| primitive.id.as_str());
        self.primitive(&spec.resource)
            .map(drop)
            .ok_or_else(|| UnknownName::new("primitive", &spec.resource, names))
    }

    /// Records the result of an operation that was expected to succeed.
    pub fn inject(&mut self, spec: &OperationSpec) -> Result<(), UnknownName> {
        self.check(spec)?;
        let action = AgentAction {
            resource: self.history_id(&spec.resource).to_owned(),
            node: spec.node.clone(),
            action: spec.action.clone(),
            interval: Duration::from_millis(spec.interval_ms),
            expected_code: match (spec.action.as_str(), spec.interval_ms, spec.exit_code) {
                ("monitor", 0, exit_code::NOT_RUNNING) | ("monitor", _, exit_code::RUNNING_PROMOTED) => {
                    spec.exit_code
                }
                _ => exit_code::SUCCESS,
            },
            meta: Attributes::new(),
        };
        self.record(&action, spec.exit_code)
    }

    /// Runs a transition's actions, each after its inputs. One of `failures` ends it.
    pub fn execute(
        &mut self,
        transition: &Transition,
        failures: &[OperationSpec],
    ) -> Result<Vec<Step>, UnknownName> {
        let mut is_done = vec![false; transition.actions.len()];
        let mut waiting: Vec<usize> = (0..transition.actions.len()).collect();
        let mut steps: Vec<Step> = Vec::new();
        loop {
            let before = steps.len();
            for &index in &waiting {
                if !transition.actions[index].inputs.iter().all(|&input| is_done[input]) {
                    continue;
                }
                let failure = self.apply(&transition.actions[index].kind, failures)?;
                steps.push(Step { action: index, failure });
                if failure.is_some() {
                    return Ok(steps);
                }
                is_done[index] = true;
            }
            if steps.len() == before {
                return Ok(steps);
            }
            waiting.retain(|&index| !is_done[index]);
        }
    }

    /// Returns the exit code if the action was made to fail.
    fn apply(&mut self, action: &ActionKind, failures: &[OperationSpec]) -> Result<Option<i32>, UnknownName> {
        match action {
            ActionKind::Agent(action) if action.action == "notify" => {}
            ActionKind::Agent(action) => {
                let is_meant = |spec: &&OperationSpec| {
                    self.history_id(&spec.resource) == action.resource
                        && (&spec.action, spec.interval_ms) == (&action.action, interval_ms(action))
                        && spec.node.eq_ignore_ascii_case(&action.node)
                };
                let code = failures.iter().find(is_meant).map_or(action.expected_code, |spec| spec.exit_code);
                self.record(action, code)?;
                return Ok((code != action.expected_code).then_some(code));
            }
            ActionKind::Cancel(action) => self.forget(&action.node, &action.resource, |record| {
                !record.is_last_failure && record.interval_ms == interval_ms(action)
            })?,
            ActionKind::Fence(fence) if fence.action == "on" => {
                let now = self.now_s.to_string();
                let attributes = &mut self.node(&fence.node)?.attributes;
                attributes.extend(fence.attributes.clone());
                attributes.insert("#node-unfenced".to_owned(), now);
            }
            ActionKind::Fence(fence) => self.take_down(&fence.node)?,
            ActionKind::ClearFailures { resource, node } => {
                self.forget(node, resource, |record| record.is_last_failure)?;
                self.node(node)?.attributes.retain(|name, _| {
                    let key = name.strip_prefix("fail-count-").or(name.strip_prefix("last-failure-"));
                    key.and_then(|key| key.split('#').next()) != Some(resource)
                });
            }
            ActionKind::DeleteHistory { resource, node } | ActionKind::Unlock { resource, node } => {
                self.node(node)?.resources.retain(|history| !is_history_of(history, resource));
            }
            // Pacemaker's simulation also leaves a node online that is allowed to shut down.
            ActionKind::Pseudo { .. } | ActionKind::Shutdown { .. } => {}
        }
        Ok(None)
    }

    fn primitive(&self, id: &str) -> Option<&'a Primitive> {
        self.primitives.get(id).or_else(|| self.primitives.get(base_name(id))).copied()
    }

    /// Histories name the instances of an anonymous clone without their numbers.
    fn history_id<'i>(&self, id: &'i str) -> &'i str {
        let clone = self.configuration.locate(id).and_then(|(top, _)| top.as_clone());
        if clone.is_some_and(|clone| !clone.is_unique) { base_name(id) } else { id }
    }

    /// A node's status, which is added if it has none.
    fn node(&mut self, name: &str) -> Result<&mut NodeStatus, UnknownName> {
        let Node { id, name, .. } =
            self.configuration.node(name).ok_or_else(|| UnknownName::node(name, self.configuration))?;
        let nodes = &mut self.status.nodes;
        let index = nodes.iter().position(|node| node.id == *id || node.name == *name).unwrap_or_else(|| {
            nodes.push(NodeStatus { id: id.clone(), name: name.clone(), ..NodeStatus::default() });
            nodes.len() - 1
        });
        Ok(&mut nodes[index])
    }

    fn forget(
        &mut self,
        node: &str,
        id: &str,
        is_meant: impl Fn(&OperationRecord) -> bool,
    ) -> Result<(), UnknownName> {
        for history in self.node(node)?.resources.iter_mut().filter(|history| is_history_of(history, id)) {
            history.operations.retain(|record| !is_meant(record));
        }
        Ok(())
    }

    fn record(&mut self, action: &AgentAction, code: i32) -> Result<(), UnknownName> {
        let configuration = self.configuration;
        let now_s = self.now_s;
        let primitive = self.primitive(&action.resource);
        let node = self.node(&action.node)?;
        let id = existing_id(node, &action.resource).to_owned();
        let has_failed = code != action.expected_code;
        let is_reload = action.action.starts_with("reload") && !has_failed;
        let mut record = OperationRecord {
            action: if is_reload { "start".to_owned() } else { action.action.clone() },
            interval_ms: interval_ms(action),
            exit_code: code,
            expected_code: Some(action.expected_code),
            changed_s: Some(now_s),
            exit_reason: if has_failed { "Simulated action result".to_owned() } else { String::new() },
            migration: action
                .meta
                .get("migrate_source")
                .cloned()
                .zip(action.meta.get("migrate_target").cloned()),
            digest: primitive.map(|primitive| operation_digest(configuration, primitive, action, node)),
            ..OperationRecord::default()
        };
        if has_failed {
            let key = format!("{}#{}_{}", action.resource, record.action, record.interval_ms);
            let count = node.attributes.entry(format!("fail-count-{key}")).or_default();
            *count = (Score::parse(count).unwrap_or_default() + Score::new(1)).to_string();
            node.attributes.insert(format!("last-failure-{key}"), now_s.to_string());
        }
        let index = node.resources.iter().position(|own| own.id == id).unwrap_or_else(|| {
            let agent = primitive.map(|primitive| primitive.agent.clone()).unwrap_or_default();
            node.resources.push(ResourceHistory { id, agent, ..ResourceHistory::default() });
            node.resources.len() - 1
        });
        let records = &mut node.resources[index].operations;
        record.call_id = records.iter().map(|own| own.call_id).fold(0, i64::max).saturating_add(1);
        if !has_failed || record.interval_ms == 0 {
            let is_replaced = |own: &OperationRecord| {
                !own.is_last_failure
                    && own.interval_ms == record.interval_ms
                    && (own.interval_ms == 0 || own.action == record.action)
            };
            records.retain(|own| !is_replaced(own));
            records.push(record.clone());
        }
        if has_failed {
            records.retain(|own| !own.is_last_failure);
            records.push(OperationRecord { is_last_failure: true, ..record });
        }
        Ok(())
    }
}

/// Pacemaker 1 also numbered the instances of anonymous clones in histories.
fn is_history_of(history: &ResourceHistory, id: &str) -> bool {
    history.id == id || base_name(&history.id) == id
}

/// The id of the history that an action continues. Of several, that is one in which the resource is active.
fn existing_id<'n>(node: &'n NodeStatus, id: &'n str) -> &'n str {
    let is_inactive = |history: &&ResourceHistory| {
        let latest = history.operations.iter().max_by_key(|record| record.call_id);
        latest.is_none_or(|own| {
            own.action == "stop" || own.interval_ms == 0 && own.exit_code == exit_code::NOT_RUNNING
        })
    };
    let histories = node.resources.iter().filter(|history| is_history_of(history, id));
    histories.min_by_key(is_inactive).map_or(id, |history| &history.id)
}

pub fn interval_ms(action: &AgentAction) -> u64 {
    action.interval.as_millis().try_into().unwrap_or(u64::MAX)
}

fn operation_digest(
    configuration: &Configuration,
    primitive: &Primitive,
    action: &AgentAction,
    node: &NodeStatus,
) -> String {
    let attributes = configuration.node_attributes(&node.name, &node.attributes, false);
    // The scheduler compares a one-off operation's digest with the parameters of a start.
    let name = if action.interval.is_zero() { "start" } else { &action.action };
    let operation = primitive.operation(name, action.interval);
    let mut parameters = operation.map(|own| evaluate(&own.parameters, &attributes)).unwrap_or_default();
    parameters.extend(evaluate(&primitive.parameters, &attributes));
    let timeout = operation.map_or(Operation::DEFAULT_TIMEOUT, |own| own.timeout);
    digest::of_operation(&parameters, interval_ms(action), timeout.as_millis().try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::OperationSpec;

    #[test]
    fn specs_allow_underscores_in_resources_and_actions() {
        let spec: OperationSpec = "my_vm_migrate_to_0@node-1=1".parse().unwrap();
        assert_eq!((spec.resource.as_str(), spec.action.as_str()), ("my_vm", "migrate_to"));
        assert_eq!(spec.to_string(), "my_vm_migrate_to_0@node-1=1");
        for malformed in ["", "web_start@a=1", "web_start_0@a", "web_start_0@a=x", "start_0@a=1"] {
            assert!(malformed.parse::<OperationSpec>().is_err(), "{malformed}");
        }
    }
}
