//! The commands that print the state and configuration of resources.

use cluster_cib::{Element, find_resource};
use cluster_model::{OperationRecord, Resource, ResourceHistory, TargetRole};
use cluster_scheduler::ResourceState;

use super::Context;
use crate::display::{NodeName, Options, base_name, format_time, primitives};
use crate::tool::{Failure, Output};

/// `--list` and `--list-raw`.
pub fn list(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let resources: &[ResourceState] = &context.snapshot.state().resources;
    let options = Options::full();
    let view = context.snapshot.view(&options);
    if context.line.command.list_raw {
        let ids = resources
            .iter()
            .flat_map(primitives)
            .map(|primitive| Element::new("item").with_text(&primitive.id));
        let list = Element::new("list").with("name", "resources").with_children(ids);
        list.children.iter().for_each(|item| output.line(&item.text));
        let count = list.children.len().to_string();
        output.element(list.with("count", count));
    } else {
        view.resource_section(NodeName::Hidden).inspect(|section| output.line(section.render(0)));
        output.element(view.resources_xml());
    }
    if resources.is_empty() {
        Err(Failure::not_found("Error performing operation: No such object"))
    } else {
        Ok(())
    }
}

pub fn locate(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let id = context.resource()?;
    let mut list = Element::new("nodes").with("resource", id);
    for (node, is_promoted) in context.places(id) {
        let role = if is_promoted { " Promoted" } else { "" };
        output.line(if context.line.quiet {
            node.to_owned()
        } else {
            format!("resource {id} is running on: {node}{role}")
        });
        let element = Element::new("node").with_text(node);
        list.children.push(if is_promoted { element.with("state", "promoted") } else { element });
    }
    if list.children.is_empty() && !context.line.quiet {
        eprintln!("resource {id} is NOT running");
    }
    context.snapshot.warn_of_unconfirmed(id);
    output.element(list);
    Ok(())
}

/// `--query-xml` and `--query-xml-raw`.
pub fn configuration(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let mut cib = context.snapshot.cib().clone();
    let mut xml = find_resource(&mut cib, context.id()?)?.clone();
    let mut templates = cib.child_mut("configuration").child_mut("resources").all("template");
    if let Some(template) =
        templates.find(|own| context.line.command.query_xml && xml.get("template") == Some(own.id()))
    {
        xml = expanded(template, xml);
    }
    let options = Options::default();
    let view = context.snapshot.view(&options);
    let mut text = String::new();
    let mut result = Element::new("resource_config");
    if let Some(state) = context.snapshot.instances(context.resource()?).first() {
        view.resource(state, NodeName::Shown, false).inspect(|item| text = item.render_plain());
        result.children.push(view.resource_xml(state, false));
    }
    output.line(format!("{text}Resource XML:\n{xml}"));
    output.element(result.with_children([Element::new("xml").with_text(xml.to_string())]));
    Ok(())
}

/// A primitive's own operation replaces the template's with the same name and role.
fn expanded(template: &Element, primitive: Element) -> Element {
    let mut result = Element { name: primitive.name.clone(), ..template.clone() }.with("id", primitive.id());
    for child in primitive.children {
        match result.children.iter_mut().find(|own| own.name == "operations" && child.name == own.name) {
            Some(operations) => {
                let is_same =
                    |a: &Element, b: &Element| ["name", "role"].iter().all(|name| a.get(name) == b.get(name));
                operations
                    .children
                    .retain(|inherited| !child.children.iter().any(|own| is_same(own, inherited)));
                operations.children.splice(..0, child.children);
            }
            None => result.children.push(child),
        }
    }
    result
}

pub fn why(context: &Context<'_>, output: &mut Output) {
    let node = context.node();
    let mut explain = |id: &str| {
        let is_running = context.places(id).iter().any(|(own, _)| node.is_none_or(|node| node == *own));
        let place = node.map(|node| format!(" on host {node}")).unwrap_or_default();
        output.line(format!("Resource {id} is {}running{place}", if is_running { "" } else { "not " }));
        (is_running, check(context, base_name(id), output))
    };
    let mut reason = Element::new("reason");
    if let Some(id) = &context.line.resource {
        let (is_running, check) = explain(id);
        match node {
            Some(node) if is_running => reason.set("running_on", node),
            Some(_) => {}
            None => reason.set("running", is_running.to_string()),
        }
        reason.children.push(check);
    } else {
        let tops = context.snapshot.state().resources.iter();
        let listed: Vec<&ResourceState> = match node {
            Some(node) => tops
                .flat_map(primitives)
                .filter(|own| own.running_on.iter().any(|name| name == node))
                .collect(),
            None => tops.collect(),
        };
        let resources = listed.into_iter().map(|resource| {
            let (is_running, check) = explain(&resource.id);
            let mut element =
                Element::new("resource").with("id", &resource.id).with("running", is_running.to_string());
            node.inspect(|node| element.set("host", *node));
            element.with_children([check])
        });
        reason.children.push(Element::new("resources").with_children(resources));
    }
    output.element(reason);
}

/// Prints the settings that keep a resource from running, or else the obstacles that the daemon reports.
fn check(context: &Context<'_>, id: &str, output: &mut Output) -> Element {
    let Some(top) = context.top(id) else { return Element::new("check").with("id", id) };
    let name = top.id();
    let mut check = Element::new("check").with("id", top.id());
    let primitive = context.snapshot.configuration().primitive(id);
    let options = primitive.map_or(top.options(), |primitive| &primitive.options);
    match options.target_role {
        TargetRole::Stopped => {
            output.line(format!("Configuration specifies '{name}' should remain stopped"));
            check.set("remain_stopped", "true");
        }
        TargetRole::Unpromoted if matches!(top, Resource::Clone(clone) if clone.is_promotable) => {
            output.line(format!("Configuration specifies '{name}' should not be promoted"));
            check.set("promotable", "false");
        }
        _ => {}
    }
    if !options.is_managed {
        output.line(format!("Configuration prevents cluster from stopping or starting unmanaged '{name}'"));
        check.set("unmanaged", "true");
    }
    if let Some(daemon) = context.snapshot.daemon()
        && check.attributes.len() == 1
    {
        for primitive in context.snapshot.configuration().primitives_of(id) {
            daemon
                .obstacles
                .get(&primitive.id)
                .inspect(|obstacle| output.line(format!("{}: {obstacle}", primitive.id)));
        }
    }
    check
}

/// A history in the order of its calls. Unless `is_complete`, it begins at the last start, stop or probe.
fn records(history: &ResourceHistory, is_complete: bool) -> Vec<&OperationRecord> {
    let mut records: Vec<&OperationRecord> = history.operations.iter().collect();
    // A pending operation has a negative id, and is the latest.
    records.sort_by_key(|record| record.call_id.cast_unsigned());
    let begins = |record: &&OperationRecord| {
        record.interval_ms == 0 && ["start", "stop", "monitor"].contains(&record.action.as_str())
    };
    let first = records.iter().rposition(begins).filter(|_| !is_complete).unwrap_or_default();
    records.split_off(first)
}

pub fn operations(context: &Context<'_>, output: &mut Output) {
    let options = Options::full();
    let view = context.snapshot.view(&options);
    let mut list = Element::new("operations");
    let nodes = context.snapshot.status().nodes.iter().filter(|node| node.has_controller);
    for node in nodes.filter(|node| context.node().is_none_or(|wanted| wanted == node.name)) {
        for history in
            node.resources.iter().filter(|own| context.line.resource.as_ref().is_none_or(|id| *id == own.id))
        {
            let id = &history.id;
            let node = &node.name;
            let state = context.snapshot.instances(id).first().copied();
            let heading = state.map_or(id.to_owned(), |state| view.primitive_line(state, NodeName::Hidden));
            for record in records(history, context.line.command.list_all_operations) {
                let OperationRecord { call_id, exit_code, took_ms, .. } = record;
                let key = format!("{id}_{}_{}", record.action, record.interval_ms);
                let time = record.changed_s.map(format_time);
                let status = record.execution.describe();
                let timing: String = time
                    .as_ref()
                    .map(|time| format!(", last-rc-change='{time}', exec={took_ms}ms"))
                    .unwrap_or_default();
                output.line(format!(
                    "{heading}: {key} (node={node}, call={call_id}, rc={exit_code}{timing}): {status}"
                ));
                let mut element = Element::new("operation").with("op", key).with("node", node);
                element = element
                    .with("call", call_id.to_string())
                    .with("rc", exit_code.to_string())
                    .with("status", status);
                element = element.with("rsc", id).with("agent", history.agent.to_string());
                if let Some(time) = time {
                    element = element.with("last-rc-change", time).with("exec-time", took_ms.to_string());
                }
                list.children.push(element);
            }
        }
    }
    if !list.children.is_empty() {
        output.element(list);
    }
}
