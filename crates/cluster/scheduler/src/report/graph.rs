//! Selects the actions and edges that get executed.
//!
//! An action is left out if it waits for one that cannot run, or is part of a cycle of orders.

use std::time::Duration;

use cluster_model::{Attributes, Role};

use crate::actions::{self, ActionId, Phase, Plan, Reason, STOP, Task};
use crate::cluster::{Cluster, NodeId, Resource};
use crate::ordering::{Edge, Link};
use crate::transition::{Action, ActionKind, AgentAction, FenceAction};

/// The most actions that the warning about a cycle names.
const MAX_NAMED: usize = 8;

pub struct Graph {
    /// For each of the plan's actions, those for which it waits.
    inputs: Vec<Vec<ActionId>>,
    /// For each of the plan's actions, its index in the result.
    positions: Vec<Option<usize>>,
    /// Each action comes after its inputs.
    sequence: Vec<ActionId>,
}

impl Graph {
    pub fn new(plan: &Plan<'_>, warnings: &mut Vec<String>) -> Self {
        let is_wanted: Vec<bool> = plan.actions.iter().map(|action| is_wanted(plan, action)).collect();
        let count = plan.actions.len();
        let mut graph =
            Self { inputs: vec![Vec::new(); count], positions: vec![None; count], sequence: Vec::new() };
        let mut yielding: Vec<Edge> = Vec::new();
        for &edge in plan
            .edges
            .iter()
            .filter(|edge| is_wanted[edge.then.0] && holds(plan, edge, is_wanted[edge.first.0]))
        {
            if edge.link == Link::CAPACITY {
                yielding.push(edge);
            } else {
                graph.inputs[edge.then.0].push(edge.first);
            }
        }
        for Edge { first, then, .. } in yielding {
            if !graph.waits_for(first, then) {
                graph.inputs[then.0].push(first);
            }
        }
        for inputs in &mut graph.inputs {
            inputs.sort_unstable();
            inputs.dedup();
        }
        graph.sort(&is_wanted);
        warnings.extend(graph.describe_cycle(plan, &is_wanted));
        graph
    }

    pub fn contains(&self, action: ActionId) -> bool {
        self.positions[action.0].is_some()
    }

    /// An input of the action that is not in the graph.
    pub fn missing_input(&self, action: ActionId) -> Option<ActionId> {
        self.inputs[action.0].iter().copied().find(|&input| !self.contains(input))
    }

    fn waits_for(&self, action: ActionId, other: ActionId) -> bool {
        let mut is_seen = vec![false; self.inputs.len()];
        let mut open = vec![action];
        while let Some(next) = open.pop() {
            open.extend(
                self.inputs[next.0].iter().filter(|input| !std::mem::replace(&mut is_seen[input.0], true)),
            );
        }
        is_seen[other.0]
    }

    fn sort(&mut self, is_wanted: &[bool]) {
        let mut missing: Vec<usize> = self.inputs.iter().map(Vec::len).collect();
        let mut successors = vec![Vec::new(); missing.len()];
        for (index, inputs) in self.inputs.iter().enumerate() {
            inputs.iter().for_each(|input| successors[input.0].push(index));
        }
        self.sequence = (0..missing.len())
            .filter(|&index| is_wanted[index] && missing[index] == 0)
            .map(ActionId)
            .collect();
        let mut position: usize = 0;
        while let Some(&action) = self.sequence.get(position) {
            self.positions[action.0] = Some(position);
            position += 1;
            for &successor in &successors[action.0] {
                missing[successor] -= 1;
                if missing[successor] == 0 {
                    self.sequence.push(ActionId(successor));
                }
            }
        }
    }

    fn describe_cycle(&self, plan: &Plan<'_>, is_wanted: &[bool]) -> Option<String> {
        let is_stuck = |action: &ActionId| is_wanted[action.0] && !self.contains(*action);
        let mut visits = vec![None; is_wanted.len()];
        for origin in plan.action_ids().filter(is_stuck) {
            let mut path: Vec<ActionId> = Vec::new();
            let mut next = Some(origin);
            while let Some(action) = next.filter(|action| visits[action.0].is_none()) {
                visits[action.0] = Some(origin);
                path.push(action);
                next = self.inputs[action.0].iter().copied().find(is_stuck);
            }
            if let Some(repeated) = next.filter(|action| visits[action.0] == Some(origin)) {
                let cycle = path.iter().skip_while(|&&action| action != repeated).take(MAX_NAMED);
                let names: Vec<String> =
                    cycle.map(|&action| super::causes::action_name(plan, action)).collect();
                return Some(format!(
                    "the orders form a cycle, so these actions cannot run: {}",
                    names.join(", ")
                ));
            }
        }
        None
    }

    pub fn actions(&self, plan: &Plan<'_>) -> Vec<Action> {
        let convert = |&id: &ActionId| Action {
            kind: kind(plan, &plan[id]),
            inputs: self.inputs[id.0].iter().filter_map(|input| self.positions[input.0]).collect(),
            survives_abort: match plan[id].task {
                Task::Done(_) => plan[id].resource.is_some_and(|own| plan.cluster[own].is_clone()),
                Task::Announce(phase, _) | Task::Announced(phase, _) | Task::Notify(phase, _) => {
                    phase == Phase::Post
                }
                _ => false,
            },
        };
        self.sequence.iter().map(convert).collect()
    }
}

fn is_wanted(plan: &Plan<'_>, action: &actions::Action<'_>) -> bool {
    let is_watching = matches!(action.task, Task::Probe | Task::Recurring(..) | Task::Cancel(..));
    let is_allowed = is_watching || !is_unmanaged(plan, action);
    let has_node = action.is_pseudo
        || action.resource.is_none()
        || action.node.is_some_and(|node| plan.cluster[node].is_clean());
    action.is_runnable && (action.is_required || action.is_kept) && is_allowed && has_node
}

/// An unmanaged group or clone may have managed primitives, which its milestones order.
fn is_unmanaged(plan: &Plan<'_>, action: &actions::Action<'_>) -> bool {
    action.resource.is_some_and(|own| plan.cluster[own].is_primitive() && !plan.cluster[own].state.is_managed)
}

/// Whether `then` must wait. If `first` is not wanted, it then waits for ever.
fn holds(plan: &Plan<'_>, &Edge { first, then, link }: &Edge, is_first_wanted: bool) -> bool {
    let first = &plan[first];
    let then = &plan[then];
    let is_elsewhere = first.node.zip(then.node).is_some_and(|(one, other)| one != other);
    let is_void = link == Link::NONE
        || link.has(Link::SAME_NODE) && (is_elsewhere || !first.is_required)
        || first.is_migratable && link.has(Link::UNLESS_FIRST_MIGRATES)
        // The stop that ends a migration does not interrupt the service.
        || first.is_migratable && first.task == STOP && link == Link::SEQUENCE;
    let is_binding = link.has_any(
        Link::REQUIRES_THEN
            | Link::NEEDS_FIRST
            | Link::INVERSE
            | Link::RESTART
            | Link::DEMOTE_FIRST
            | Link::ONE_WAY
            | Link::SAME_NODE,
    );
    let is_missed = first.is_required && (!first.is_runnable || !is_unmanaged(plan, first));
    !is_void && (is_first_wanted || is_binding && is_missed)
}

fn kind(plan: &Plan<'_>, action: &actions::Action<'_>) -> ActionKind {
    let cluster = &plan.cluster;
    let node = action.node.map(|node| cluster[node].name.to_owned()).unwrap_or_default();
    let owner = action.resource.map(|resource| &cluster[resource]);
    let resource = owner.map(|own| own.agent_id().to_owned()).unwrap_or_default();
    let call = |resource: String, node: String, interval_ms: u64| {
        let mut meta: Attributes = action.meta.iter().flat_map(|part| Attributes::clone(part)).collect();
        meta.extend(
            owner.and_then(|own| own.instance).map(|number| ("clone".to_owned(), number.to_string())),
        );
        AgentAction {
            resource,
            node,
            action: action.task.name().to_owned(),
            interval: Duration::from_millis(interval_ms),
            expected_code: action.expected_code,
            meta,
        }
    };
    match action.task {
        _ if action.is_pseudo => ActionKind::Pseudo {
            name: pseudo_name(action, owner, &node),
            resource: owner.map(|own| own.id.clone()),
        },
        Task::Fence | Task::Unfence => {
            let (verb, reason) = fencing(cluster, action);
            let delay = action
                .node
                .filter(|_| action.task == Task::Fence)
                .map_or(Duration::ZERO, |node| fence_delay(cluster, node));
            ActionKind::Fence(FenceAction {
                node,
                action: verb,
                reason,
                delay,
                attributes: Attributes::new(),
            })
        }
        Task::Shutdown => ActionKind::Shutdown { node },
        Task::ClearFailures => ActionKind::ClearFailures { resource, node },
        Task::Unlock => ActionKind::Unlock { resource, node },
        Task::DeleteHistory => ActionKind::DeleteHistory { resource, node },
        Task::Cancel(_, interval_ms) => ActionKind::Cancel(call(resource, node, interval_ms)),
        Task::Recurring(_, interval_ms) => ActionKind::Agent(call(resource, node, interval_ms)),
        _ => ActionKind::Agent(call(resource, node, 0)),
    }
}

/// The fence agent's action, and the reason for it.
pub fn fencing(cluster: &Cluster<'_>, action: &actions::Action<'_>) -> (&'static str, String) {
    let verb = if action.task == Task::Unfence { "on" } else { cluster.configuration.options.fence_action };
    match &action.reason {
        Some(Reason::Fencing(reason)) => (verb, reason.clone()),
        _ => (verb, String::new()),
    }
}

fn pseudo_name(action: &actions::Action<'_>, owner: Option<&Resource<'_>>, node: &str) -> String {
    let id = owner.map_or("", |own| if own.is_primitive() { own.agent_id() } else { &own.id });
    match action.task {
        Task::Announce(phase, step) => {
            format!("{id}_{}_notify_{}_0", phase.name(), phase.milestone(step).name())
        }
        Task::Announced(phase, step) => {
            format!("{id}_confirmed-{}_notify_{}_0", phase.name(), phase.milestone(step).name())
        }
        Task::CapacityFreed => format!("load_stopped_{node}"),
        Task::Enough(order, _) => format!("one-or-more:{order}"),
        task => format!("{id}_{}_0", task.name()),
    }
}

/// In a split without a majority, the node with the most important resources is fenced late, so that it wins.
fn fence_delay(cluster: &Cluster<'_>, target: NodeId) -> Duration {
    let delay = cluster.configuration.options.priority_fencing_delay;
    let members = || cluster.node_ids().filter(|&node| !cluster[node].is_ping);
    let has_majority = members().filter(|&node| cluster[node].is_online).count() > members().count() / 2;
    if delay.is_zero() || !cluster[target].is_lost || has_majority {
        return Duration::ZERO;
    }
    let mut priorities: Vec<i64> = vec![0; cluster.nodes.len()];
    for resource in cluster.resources.iter().filter(|own| own.is_primitive() && !own.state.is_failed) {
        let priority: i64 = resource.options.priority.value().into();
        if priority != 0 {
            for node in resource.state.running_on.iter() {
                priorities[node.0] += priority + i64::from(resource.state.role == Role::Promoted);
            }
        }
    }
    let own = priorities[target.0];
    let is_top =
        members().all(|node| priorities[node.0] <= own) && members().any(|node| priorities[node.0] < own);
    if is_top { delay } else { Duration::ZERO }
}
