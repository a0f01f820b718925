//! The whole status as text.

use cluster_model::NoQuorumPolicy;
use cluster_scheduler::NodeState;

use super::history::format_time;
use super::options::{Options, Section};
use super::outline::{Item, flags, plural};
use super::resources::NodeName;
use super::snapshot::Snapshot;
use super::view::{Counts, View};
use super::{fencing, pacemaker_1_1, reasons};

/// The output of `crm_mon --one-shot`.
pub fn status_text(snapshot: &Snapshot, options: &Options) -> String {
    let view = snapshot.view(options);
    let section = |section: Section, item: &dyn Fn() -> Option<Item>| {
        options.has(section).then(item).flatten().map(|item| item.render(0))
    };
    // The tutorial dates from 2013 and shows Pacemaker 1.1's output.
    let mut blocks = if std::env::var_os("LOCKSTEP_ERA").is_some_and(|era| era == "2013") {
        vec![Some(pacemaker_1_1::status(snapshot, &view))]
    } else {
        vec![
            summary(snapshot, &view).map(|item| item.render(0)),
            view.management_notice().filter(|_| options.has(Section::MaintenanceMode)),
            data_loss_notice(snapshot).filter(|_| options.has(Section::MaintenanceMode)),
            section(Section::Nodes, &|| view.node_section()),
            section(Section::Resources, &|| view.resource_section(NodeName::Shown)),
        ]
    };
    let [failed_fencing, other_fencing] = fencing::sections(snapshot.fencing_history(), options);
    blocks.extend([
        section(Section::Reasons, &|| reasons::section(snapshot, &view)),
        section(Section::Attributes, &|| view.attribute_section()),
        view.has_history().then(|| view.history_section().render(0)),
        section(Section::Failures, &|| view.failure_section(options.shows_detail)),
        failed_fencing.map(|item| item.render(0)),
        section(Section::Bans, &|| view.ban_section()),
        other_fencing.map(|item| item.render(0)),
        section(Section::Reasons, &|| unsupported_settings(snapshot)),
    ]);
    blocks.into_iter().flatten().collect::<Vec<String>>().join("\n")
}

fn summary(snapshot: &Snapshot, view: &View<'_>) -> Option<Item> {
    let (stack, version) = snapshot.software();
    let mut lines: Vec<String> = Vec::new();
    if view.options.has(Section::Stack) {
        lines.push(format!("Stack: {stack}"));
    }
    if view.options.has(Section::Dc) {
        let version: &str = version.unwrap_or("unknown");
        let partition: &str = view.partition();
        lines.push(match view.coordinator() {
            Some(node) => {
                format!("Current DC: {} (version {version}) - {partition}", view.node_label(&node.name))
            }
            None if snapshot.daemon().is_some() => {
                format!("Current DC: NONE (version {version}) - {partition}")
            }
            None => "Current DC: NONE".to_owned(),
        });
    }
    if view.options.has(Section::Times) {
        lines.push(format!("Last updated: {}", format_time(snapshot.now_s())));
        let parts = [
            ("", "cib-last-written"),
            (" by ", "update-user"),
            (" via ", "update-client"),
            (" on ", "update-origin"),
        ];
        let part = |(word, name): (&str, &str)| Some(format!("{word}{}", snapshot.cib().get(name)?));
        lines.push(format!("Last change:  {}", parts.into_iter().filter_map(part).collect::<String>()));
    }
    if view.options.has(Section::Counts) {
        let Counts { configured, disabled, blocked } = view.counts();
        let notes = flags(&[
            (disabled > 0, &format!("{disabled} DISABLED")),
            (blocked > 0, &format!("{blocked} BLOCKED from further action due to failure")),
        ]);
        lines.push(format!("{} configured", plural(view.state.nodes.len(), "node")));
        lines.push(format!("{} configured{notes}", plural(configured, "resource instance")));
    }
    if view.options.has(Section::Options) {
        lines.extend(option_lines(snapshot));
    }
    Item::list_if_any("Cluster Summary", lines.into_iter().map(Item::line).collect())
}

fn option_lines(snapshot: &Snapshot) -> [String; 3] {
    let options = &snapshot.configuration().options;
    let policy = match options.no_quorum_policy {
        NoQuorumPolicy::Stop => "Stop ALL resources",
        NoQuorumPolicy::Freeze => "Freeze resources",
        NoQuorumPolicy::Ignore => "Ignore",
        NoQuorumPolicy::Demote => "Demote promotable resources and stop all other resources",
        NoQuorumPolicy::Suicide => "Suicide",
    };
    [
        format!(
            "STONITH of failed nodes {}",
            if snapshot.is_fencing_enabled() { "enabled" } else { "disabled" }
        ),
        format!("Cluster is {}symmetric", if options.is_symmetric { "" } else { "a" }),
        format!("No quorum policy: {policy}"),
    ]
}

fn data_loss_notice(snapshot: &Snapshot) -> Option<String> {
    let notice = "              *** Several nodes write to the same data without fencing ***\n  \
        A network partition will cause data loss; this risk was accepted with --i-accept-data-loss\n";
    (snapshot.reading().accepts_data_loss && snapshot.reading().needs_fencing).then(|| notice.to_owned())
}

/// Only the daemon holds resources because of them.
fn unsupported_settings(snapshot: &Snapshot) -> Option<Item> {
    snapshot.daemon()?;
    Item::list_if_any(
        "Unsupported Settings",
        crate::manager::findings(snapshot.reading()).map(Item::line).collect(),
    )
}

impl View<'_> {
    pub fn coordinator(&self) -> Option<&NodeState> {
        self.state.nodes.iter().find(|node| node.is_dc)
    }

    pub fn partition(&self) -> &'static str {
        if self.status.has_quorum { "partition with quorum" } else { "partition WITHOUT quorum" }
    }

    /// The lines that say that the cluster runs no resources, or leaves them alone.
    pub fn management_notice(&self) -> Option<String> {
        let options = &self.configuration.options;
        let notice = "              *** Resource management is DISABLED ***\n  \
            The cluster will not attempt to start, stop or recover services\n";
        match options.is_in_maintenance {
            true => Some(notice.to_owned()),
            false => options
                .stops_all_resources
                .then(|| "  The cluster will keep all resources stopped\n".to_owned()),
        }
    }
}

/// The output of `crm_mon --simple-status`: the line if all is well, or else the warning.
pub fn one_line(view: &View<'_>) -> Result<String, String> {
    let nodes: &[NodeState] = &view.state.nodes;
    let offline =
        nodes.iter().filter(|node| !node.is_online).map(|node| format!("offline node: {}", node.name));
    let warnings: Vec<String> =
        view.coordinator().is_none().then(|| "No DC".to_owned()).into_iter().chain(offline).collect();
    if !warnings.is_empty() {
        return Err(format!("CLUSTER WARN: {}", warnings.join(", ")));
    }
    let standby = nodes.iter().filter(|node| node.is_standby).count();
    let maintenance = nodes.iter().filter(|node| node.is_in_maintenance && !node.is_standby).count();
    let mut parts = vec![format!("{} online", plural(nodes.len() - standby - maintenance, "node"))];
    parts.extend((standby > 0).then(|| plural(standby, "standby node")));
    parts.extend((maintenance > 0).then(|| plural(maintenance, "maintenance node")));
    parts.push(format!("{} configured", plural(view.counts().configured, "resource instance")));
    Ok(format!("CLUSTER OK: {}", parts.join(", ")))
}
