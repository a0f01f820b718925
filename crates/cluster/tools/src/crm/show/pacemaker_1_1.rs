//! The status output in the format of Pacemaker 1.1, which the tutorial shows.

use std::fmt::Write;

use cluster_cib::{Element, unpack};
use cluster_resources::admin::Status;
use cluster_resources::{Condition, Instance, Role};
use jiff::Zoned;

use super::{CloneSet, failures, instances, resources};

/// Renders the cluster status as Pacemaker 1.1's `crm_mon -1` does.
pub fn show(status: &Status, cib: &Element) -> String {
    let rule = "============\n";
    let partition = if status.has_quorum { "partition with quorum" } else { "partition WITHOUT quorum" };
    let configuration = unpack(cib).configuration;
    let list = |is_wanted: &dyn Fn(&&String) -> bool| -> String {
        status.nodes.iter().filter(is_wanted).map(|node| format!(" {node}")).collect()
    };
    let mut text = String::from(rule);
    let _ = writeln!(text, "Last updated: {}", Zoned::now().strftime("%a %b %e %T %Y"));
    let _ = writeln!(text, "Stack: lockstep");
    let _ = writeln!(text, "Current DC: {} - {partition}", status.coordinator.as_deref().unwrap_or("NONE"));
    let _ = writeln!(text, "Version: {}", env!("CARGO_PKG_VERSION"));
    let _ = writeln!(text, "{0} Nodes configured, {0} expected votes", status.nodes.len());
    let _ = writeln!(text, "{} Resources configured.\n{rule}", configuration.primitives.len());
    let is_here = |node: &&String| status.reports.contains_key(*node);
    let is_standby = |node: &&String| configuration.standby.contains(*node);
    for node in status.nodes.iter().filter(|node| is_here(node) && is_standby(node)) {
        let _ = writeln!(text, "Node {node}: standby");
    }
    for node in status.unclean.keys() {
        let _ = writeln!(text, "Node {node}: UNCLEAN (offline)");
    }
    let groups = [
        ("Online", list(&|node| is_here(node) && !is_standby(node))),
        ("OFFLINE", list(&|node| !is_here(node) && !status.unclean.contains_key(*node))),
    ];
    for (word, nodes) in groups.iter().filter(|(_, nodes)| !nodes.is_empty()) {
        let _ = writeln!(text, "{word}: [{nodes} ]");
    }
    text.push('\n');
    for element in resources(cib) {
        resource(&mut text, status, element, " ");
    }
    failures(&mut text, status);
    text
}

fn resource(text: &mut String, status: &Status, element: &Element, indent: &str) {
    let id = element.id();
    match element.name.as_str() {
        "primitive" => {
            let part = |name: &str| element.get(name).unwrap_or_default();
            let provider = element.get("provider").map(|provider| format!("{provider}:")).unwrap_or_default();
            let agent = format!(
                "{}:{}{provider}{}",
                part("class"),
                if provider.is_empty() { "" } else { ":" },
                part("type")
            );
            let _ = writeln!(text, "{indent}{id}\t({agent}):\t{}", state(status, id));
        }
        "group" => {
            let _ = writeln!(text, "{indent}Resource Group: {id}");
            element.all("primitive").for_each(|member| resource(text, status, member, "     "));
        }
        _ => {
            let Some(clone) = CloneSet::of(element) else { return };
            let (kind, words) = match clone.is_promotable {
                true => ("Master/Slave Set", ["Masters", "Slaves", "Stopped"]),
                false => ("Clone Set", ["", "Started", "Stopped"]),
            };
            let _ = writeln!(text, "{indent}{kind}: {id} [{}]", clone.inner.id());
            for (word, nodes) in words.into_iter().zip(nodes(&clone, status)) {
                if !nodes.is_empty() {
                    let _ = writeln!(text, "     {word}: [{nodes} ]");
                }
            }
        }
    }
}

/// The lists of nodes on which a clone is promoted, started and stopped, in that order.
fn nodes(set: &CloneSet<'_>, status: &Status) -> [String; 3] {
    [Role::Promoted, Role::Started, Role::Stopped].map(|role| {
        let there = instances(status, set.last);
        let there = there.filter(|(_, i)| i.role == role && i.condition == Condition::Good);
        there.map(|(node, _)| format!(" {node}")).collect()
    })
}

fn state_name(instance: &Instance) -> &'static str {
    match (instance.condition, instance.role) {
        (Condition::Stuck, _) => "FAILED (blocked)",
        (Condition::Failed, _) => "FAILED",
        (Condition::Unknown, _) => "being looked for on",
        (Condition::Absent, _) => "cannot run on",
        (Condition::Good, Role::Stopped) => "Stopped",
        (Condition::Good, Role::Started) => "Started",
        (Condition::Good, Role::Promoted) => "Promoted",
    }
}

fn state(status: &Status, id: &str) -> String {
    let is_somewhere = |instance: &Instance| {
        instance.role > Role::Stopped || matches!(instance.condition, Condition::Failed | Condition::Stuck)
    };
    let there = instances(status, id).filter(|(_, instance)| is_somewhere(instance));
    let there: Vec<_> = there.map(|(node, instance)| format!("{} {node}", state_name(instance))).collect();
    if there.is_empty() { "Stopped".to_owned() } else { there.join(", ") }
}
