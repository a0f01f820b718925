//! The status output in the format of Pacemaker 1.1, which the tutorial shows.

use std::fmt::Write;

use cluster_model::{Agent, Resource};
use cluster_scheduler::{NodeState, ResourceKind, ResourceState};

use super::history::format_time;
use super::resources::{is_promoted, node_list};
use super::snapshot::Snapshot;
use super::view::{View, primitives};

const RULE: &str = "============";

/// The header, the nodes and the resources.
pub fn status(snapshot: &Snapshot, view: &View<'_>) -> String {
    let (stack, version) = snapshot.software();
    let coordinator = view.coordinator().map_or("NONE", |node| &node.name);
    let mut text = format!("{RULE}\nLast updated: {}\nStack: {stack}\n", format_time(snapshot.now_s()));
    let _ = writeln!(text, "Current DC: {coordinator} - {}", view.partition());
    let _ = writeln!(text, "Version: {}", version.unwrap_or("unknown"));
    let _ = writeln!(text, "{0} Nodes configured, {0} expected votes", view.state.nodes.len());
    let _ = writeln!(text, "{} Resources configured.\n{RULE}", view.configuration.primitives().count());
    text.extend(view.node_section().map(|nodes| nodes.render_plain()));
    text.push('\n');
    let resources = view.state.resources.iter().filter(|own| !own.is_orphan || view.is_partly_active(own));
    resources.for_each(|own| resource(&mut text, view, own, " "));
    text
}

fn resource(text: &mut String, view: &View<'_>, resource: &ResourceState, indent: &str) {
    let id = &resource.id;
    match &resource.kind {
        ResourceKind::Primitive(Agent { class, provider, name }) => {
            let provider: String =
                provider.as_ref().map(|provider| format!(":{provider}:")).unwrap_or_default();
            let _ = writeln!(text, "{indent}{id}\t({class}:{provider}{name}):\t{}", state(view, resource));
        }
        ResourceKind::Group => {
            let _ = writeln!(text, "{indent}Resource Group: {id}");
            resource.children.iter().for_each(|member| self::resource(text, view, member, "     "));
        }
        ResourceKind::Clone { is_promotable, .. } => {
            let (kind, started) =
                if *is_promotable { ("Master/Slave Set", "Slaves") } else { ("Clone Set", "Started") };
            let child = view.top(id).and_then(Resource::as_clone).map_or("", |clone| clone.child.id());
            let _ = writeln!(text, "{indent}{kind}: {id} [{child}]");
            for word in ["Masters", started, "Stopped"] {
                let nodes =
                    view.nodes().filter(|node| clone_word(view, resource, node, started) == Some(word));
                let list = node_list((word, nodes.map(|node| node.name.as_str()).collect()));
                text.extend(list.map(|list| format!("     {}", list.render_plain())));
            }
        }
    }
}

/// The list in which a node appears below a clone. It is in none while it is offline or the instance has failed.
fn clone_word<'w>(
    view: &View<'_>,
    clone: &ResourceState,
    node: &NodeState,
    started: &'w str,
) -> Option<&'w str> {
    match clone.children.iter().find(|instance| instance.running_on.contains(&node.name)) {
        _ if !node.is_online => None,
        Some(instance) if primitives(instance).any(|own| own.is_failed || own.pending.is_some()) => None,
        Some(instance) if is_promoted(instance) => Some("Masters"),
        Some(instance) if view.is_fully_active(instance) => Some(started),
        _ => Some("Stopped"),
    }
}

fn state(view: &View<'_>, primitive: &ResourceState) -> String {
    let word = match (primitive.is_failed, primitive.is_blocked) {
        (true, true) => "FAILED (blocked)".to_owned(),
        (true, false) => "FAILED".to_owned(),
        (false, _) => view.role_word(primitive),
    };
    let places: Vec<String> = primitive.running_on.iter().map(|node| format!("{word} {node}")).collect();
    if places.is_empty() { word } else { places.join(", ") }
}
