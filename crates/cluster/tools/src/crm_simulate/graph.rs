//! A transition's actions as text, as Pacemaker's XML graph, and as a Graphviz graph.

use cluster_cib::Element;
use cluster_model::{Configuration, Primitive};
use cluster_scheduler::{Action, ActionKind, AgentAction, Transition};

use crate::simulation::interval_ms;

/// An action's line below "Executing Cluster Transition".
pub fn describe(action: &ActionKind) -> String {
    let call = |action: &AgentAction, name: &str| {
        let interval = match interval_ms(action) {
            0 => String::new(),
            ms => format!("={ms}"),
        };
        format!("Resource action: {:<15} {name}{interval} on {}", action.resource, action.node)
    };
    match action {
        ActionKind::Agent(action) => call(action, &action.action),
        ActionKind::Cancel(action) => call(action, "cancel"),
        ActionKind::DeleteHistory { resource, node } => {
            format!("Resource action: {resource:<15} delete on {node}")
        }
        ActionKind::Unlock { resource, node } => {
            format!("Cluster action:  lrm_delete for {resource} on {node}")
        }
        ActionKind::Pseudo { name, .. } => format!("Pseudo action:   {name}"),
        ActionKind::Fence(fence) => format!("Fencing {} ({})", fence.node, fence.action),
        ActionKind::Shutdown { node } => format!("Cluster action:  do_shutdown on {node}"),
        ActionKind::ClearFailures { resource, node } => {
            format!("Cluster action:  clear_failcount for {resource} on {node}")
        }
    }
}

/// What identifies an action in a graph.
struct Label<'a> {
    tag: &'static str,
    operation: &'a str,
    key: String,
    node: Option<&'a str>,
    resource: Option<&'a str>,
}

fn label(action: &ActionKind) -> Label<'_> {
    let (tag, operation, resource, node, interval): (&str, &str, &str, &str, u64) = match action {
        ActionKind::Agent(own) => ("rsc_op", &own.action, &own.resource, &own.node, interval_ms(own)),
        ActionKind::Cancel(own) => ("rsc_op", "cancel", &own.resource, &own.node, interval_ms(own)),
        ActionKind::DeleteHistory { resource, node } => ("rsc_op", "delete", resource, node, 0),
        ActionKind::ClearFailures { resource, node } => ("crm_event", "clear_failcount", resource, node, 0),
        ActionKind::Unlock { resource, node } => ("crm_event", "lrm_delete", resource, node, 0),
        ActionKind::Pseudo { name, resource } => {
            let operation = || name.strip_prefix(resource.as_ref()?)?.strip_prefix('_')?.strip_suffix("_0");
            let operation = operation().unwrap_or(name);
            return Label { tag: "pseudo_event", operation, key: name.clone(), node: None, resource: None };
        }
        ActionKind::Fence(fence) => {
            return node_event("stonith", format!("stonith-{}-{}", fence.node, fence.action), &fence.node);
        }
        ActionKind::Shutdown { node } => {
            return node_event("do_shutdown", format!("do_shutdown-{node}"), node);
        }
    };
    let key = format!("{resource}_{operation}_{interval}");
    Label { tag, operation, key, node: Some(node), resource: Some(resource) }
}

fn node_event<'a>(operation: &'a str, key: String, node: &'a str) -> Label<'a> {
    Label { tag: "crm_event", operation, key, node: Some(node), resource: None }
}

pub fn xml(transition: &Transition, configuration: &Configuration) -> Element {
    let reference = |index: usize| {
        let Label { tag, operation, key, node, .. } = label(&transition.actions[index].kind);
        let element = Element::new(tag)
            .with("id", index.to_string())
            .with("operation", operation)
            .with("operation_key", key);
        match node.and_then(|name| configuration.node(name)) {
            Some(node) => element.with("on_node", &node.name).with("on_node_uuid", &node.id),
            None => element,
        }
    };
    let parent = |tag: &str, children: Vec<Element>| Element { children, ..Element::new(tag) };
    let synapse = |(index, action): (usize, &Action)| {
        let event = Element { children: details(&action.kind, configuration), ..reference(index) };
        let inputs = action.inputs.iter().map(|&input| parent("trigger", vec![reference(input)]));
        parent("synapse", vec![parent("action_set", vec![event]), parent("inputs", inputs.collect())])
            .with("id", index.to_string())
    };
    parent("transition_graph", transition.actions.iter().enumerate().map(synapse).collect())
        .with("stonith-timeout", format!("{}s", configuration.options.fence_timeout.as_secs()))
        .with("batch-limit", configuration.options.batch_limit.unwrap_or_default().to_string())
        .with("transition_id", "0")
}

/// An action's `<primitive>` and `<attributes>`. Parameters are left out, because they may be secret.
fn details(action: &ActionKind, configuration: &Configuration) -> Vec<Element> {
    let primitive = label(action).resource.map(|id| {
        let mut element = Element::new("primitive").with("id", id);
        if let Some(Primitive { agent, .. }) = configuration.primitive(id) {
            element.set("class", &agent.class);
            agent.provider.iter().for_each(|provider| element.set("provider", provider));
            element.set("type", &agent.name);
        }
        element
    });
    let mut attributes = Element::new("attributes");
    match action {
        ActionKind::Agent(action) | ActionKind::Cancel(action) => {
            attributes.set("CRM_meta_interval", interval_ms(action).to_string());
            action.meta.iter().for_each(|(name, value)| attributes.set(&format!("CRM_meta_{name}"), value));
        }
        ActionKind::Fence(fence) => attributes.set("CRM_meta_stonith_action", fence.action),
        _ => {}
    }
    primitive.into_iter().chain([attributes]).collect()
}

pub fn dot(transition: &Transition) -> String {
    let name = |action: &Action| {
        let Label { key, node, .. } = label(&action.kind);
        let name = match &action.kind {
            ActionKind::Fence(fence) => format!("stonith '{}' {}", fence.action, fence.node),
            ActionKind::Shutdown { node } => format!("do_shutdown {node}"),
            // A resource may get several notifications on one node.
            ActionKind::Agent(AgentAction { resource, node, action, meta, .. }) if action == "notify" => {
                let part = |name: &str| meta.get(name).map_or("", String::as_str);
                format!("{resource}_{}_notify_{}_0 {node}", part("notify_type"), part("notify_operation"))
            }
            _ => node.map_or_else(|| key.clone(), |node| format!("{key} {node}")),
        };
        format!("{name:?}")
    };
    let names: Vec<String> = transition.actions.iter().map(name).collect();
    let mut text = " digraph \"g\" {\n".to_owned();
    for (action, name) in transition.actions.iter().zip(&names) {
        let color = if matches!(action.kind, ActionKind::Pseudo { .. }) { "orange" } else { "black" };
        text += &format!("{name} [ style=bold color=\"green\" fontcolor=\"{color}\"]\n");
    }
    for (action, name) in transition.actions.iter().zip(&names) {
        text.extend(
            action.inputs.iter().map(|&input| format!("{} -> {name} [ style = bold]\n", names[input])),
        );
    }
    text + "}\n"
}
