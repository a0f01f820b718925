//! One run of a resource agent: what the agent is told, and what came of it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::operation::Operation;
use crate::resource::{Agent, CloneSet, Primitive};
use crate::rule::{AttributeSet, Attributes, Rule, evaluate};
use crate::status::ExecutionStatus;

/// A primitive as it is defined for one node. It outlives the primitive's removal from the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// The primitive's id, with the suffix `:N` in a unique clone.
    id: String,
    primitive: Primitive,
    node: Attributes,
    /// The meta-attributes that the agent gets with every action.
    meta: Attributes,
}

/// The part of a [`Definition`] that a stop needs, in a form that can be stored.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct StopDefinition {
    id: String,
    agent: Agent,
    parameters: Attributes,
    meta: Attributes,
    timeout: Duration,
}

impl From<&Definition> for StopDefinition {
    fn from(definition: &Definition) -> Self {
        let Call { resource, agent, timeout, parameters, .. } = definition.call("stop", Duration::ZERO);
        Self { id: resource, agent, parameters, meta: definition.meta.clone(), timeout }
    }
}

impl From<StopDefinition> for Definition {
    fn from(StopDefinition { id, agent, parameters, meta, timeout }: StopDefinition) -> Self {
        let primitive = Primitive {
            id: id.clone(),
            agent,
            parameters: vec![AttributeSet { rule: Rule::Constant(true), values: parameters }],
            operations: vec![Operation { timeout, ..Operation::new("stop") }],
            ..Primitive::default()
        };
        Self { id, primitive, node: Attributes::new(), meta }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call {
    /// `OCF_RESOURCE_INSTANCE`.
    pub resource: String,
    pub agent: Agent,
    pub action: String,
    /// Zero unless it recurs.
    pub interval: Duration,
    pub timeout: Duration,
    /// Those of the resource and of the operation.
    pub parameters: Attributes,
    /// Without the prefix `CRM_meta_`, and with `_` for `-`.
    pub meta: Attributes,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Outcome {
    /// An [OCF exit code](crate::exit_code), whatever the agent's class.
    pub exit_code: i32,
    pub execution: ExecutionStatus,
    /// The agent's `ocf-exit-reason`, or else the end of its output, in one line and without secrets.
    pub reason: String,
    /// The parameters that a reload cannot change. `None` if the agent cannot reload, and after actions other
    /// than a start, a successful probe, `migrate_from` and a reload.
    pub restart_parameters: Option<Vec<String>>,
}

impl Definition {
    /// `node` holds the [node's attributes](Configuration::node_attributes). `None` for an unknown id.
    pub fn new(configuration: &Configuration, id: &str, node: &Attributes) -> Option<Self> {
        let (resource, primitive) = configuration.locate(id)?;
        let mut meta = with_underscores(&primitive.options.meta);
        for (name, attribute) in [("on_node", "#uname"), ("on_node_uuid", "#id")] {
            meta.extend(node.get(attribute).map(|value| (name.to_owned(), value.clone())));
        }
        if let Some(clone) = resource.as_clone() {
            meta.extend(clone_meta(configuration, clone, id, node));
        }
        Some(Self { id: id.to_owned(), primitive: primitive.clone(), node: node.clone(), meta })
    }

    pub fn primitive(&self) -> &Primitive {
        &self.primitive
    }

    /// The resource's own parameters on this node.
    pub fn parameters(&self) -> Attributes {
        evaluate(&self.primitive.parameters, &self.node)
    }

    pub fn call(&self, action: &str, interval: Duration) -> Call {
        let default = Operation::new(action);
        let operation = self.primitive.operation(action, interval).unwrap_or(&default);
        let mut parameters = evaluate(&operation.parameters, &self.node);
        parameters.extend(self.parameters());
        // As in Pacemaker, a probe without an `<op>` of its own has the timeout of the most frequent monitor.
        let monitors =
            self.primitive.operations.iter().filter(|own| own.name == "monitor" && own.id.is_some());
        let is_implicit_probe = action == "monitor" && operation.id.is_none();
        let timeout = monitors
            .filter(|_| is_implicit_probe)
            .min_by_key(|own| own.interval)
            .unwrap_or(operation)
            .timeout;
        let mut meta = self.meta.clone();
        meta.extend(with_underscores(&operation.meta));
        meta.insert("name".to_owned(), action.to_owned());
        meta.insert("interval".to_owned(), interval.as_millis().to_string());
        meta.insert("timeout".to_owned(), timeout.as_millis().to_string());
        Call {
            resource: self.id.clone(),
            agent: self.primitive.agent.clone(),
            action: action.to_owned(),
            interval,
            timeout,
            parameters,
            meta,
        }
    }
}

fn with_underscores(meta: &Attributes) -> Attributes {
    meta.iter().map(|(name, value)| (name.replace('-', "_"), value.clone())).collect()
}

/// The scheduler numbers anonymous instances. Until it has, the node's position in the CIB stands in.
fn clone_meta(configuration: &Configuration, clone: &CloneSet, id: &str, node: &Attributes) -> Attributes {
    let max = clone.max.unwrap_or(configuration.nodes.len());
    let position = configuration.nodes.iter().position(|own| node.get("#uname") == Some(&own.name));
    let number: Option<usize> = id.rsplit_once(':').and_then(|(_, number)| number.parse().ok());
    let mut meta = vec![
        ("clone", number.unwrap_or(position.unwrap_or_default() % max.max(1)).to_string()),
        ("clone_max", max.to_string()),
        ("clone_node_max", clone.node_max.to_string()),
        ("globally_unique", clone.is_unique.to_string()),
        ("notify", clone.options.notifies.to_string()),
    ];
    if clone.is_promotable {
        meta.extend(["promoted_max", "master_max"].map(|name| (name, clone.promoted_max.to_string())));
        let per_node = clone.promoted_node_max.to_string();
        meta.extend(["promoted_node_max", "master_node_max"].map(|name| (name, per_node.clone())));
    }
    meta.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
