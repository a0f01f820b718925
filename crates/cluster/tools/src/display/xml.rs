//! The status as XML, valid by Pacemaker's schema `crm_mon` of version 2.25.

use cluster_cib::Element;
use cluster_model::{NoQuorumPolicy, OperationRecord, Score, exit_code};
use cluster_scheduler::{FailedAction, NodeState, ResourceKind, ResourceState};

use super::fencing;
use super::history::{History, action_name, format_iso_time, format_time, operation_key};
use super::nodes::{Ban, NodeAttribute, feature_set};
use super::options::{Options, Section};
use super::snapshot::Snapshot;
use super::view::{Counts, View};

/// An element from its attributes, of which those without a value are left out.
macro_rules! element {
    ($tag:literal $(, $name:literal $(= $value:expr)? $(=> $optional:expr)?)* $(,)? $(; $children:expr)?) => {{
        let mut element = Element::new($tag);
        $(
            $(element.set($name, $value.to_string());)?
            $($optional.into_iter().for_each(|value| element.set($name, value.to_string()));)?
        )*
        $(element.children.extend($children);)?
        element
    }};
}

/// The elements of `crm_mon`'s result.
pub fn status_xml(snapshot: &Snapshot, options: &Options) -> Vec<Element> {
    let view = snapshot.view(options);
    let if_any = |element: Element| (!element.children.is_empty()).then_some(element);
    let section = |section: Section, element: &dyn Fn() -> Option<Element>| {
        options.has(section).then(element).flatten()
    };
    let sections = [
        if_any(summary(snapshot, &view)),
        section(Section::Nodes, &|| Some(element!("nodes"; view.nodes().map(|node| view.node_xml(node))))),
        section(Section::Resources, &|| Some(view.resources_xml())),
        section(Section::Attributes, &|| if_any(attributes(&view))),
        view.has_history().then(|| histories(&view)),
        section(Section::Failures, &|| if_any(element!("failures"; view.failed_actions().map(failure)))),
        if_any(fencing::xml(snapshot.fencing_history(), options)),
        section(Section::Bans, &|| if_any(element!("bans"; view.bans().iter().map(ban)))),
    ];
    sections.into_iter().flatten().collect()
}

fn summary(snapshot: &Snapshot, view: &View<'_>) -> Element {
    let (stack, version) = snapshot.software();
    let header = |name: &str| snapshot.cib().get(name).unwrap_or_default();
    let Counts { configured, disabled, blocked } = view.counts();
    let options = &view.configuration.options;
    let policy = match options.no_quorum_policy {
        NoQuorumPolicy::Stop => "stop",
        NoQuorumPolicy::Freeze => "freeze",
        NoQuorumPolicy::Ignore => "ignore",
        NoQuorumPolicy::Demote => "demote",
        NoQuorumPolicy::Suicide => "suicide",
    };
    let coordinator = match view.coordinator() {
        Some(node) => element!(
            "current_dc",
            "present" = true,
            "version" = version.unwrap_or_default(),
            "name" = node.name,
            "id" = node.id,
            "with_quorum" = view.status.has_quorum,
            "mixed_version" = false
        ),
        None => element!("current_dc", "present" = false),
    };
    let parts = [
        (Section::Stack, element!("stack", "type" = stack)),
        (Section::Dc, coordinator),
        (Section::Times, element!("last_update", "time" = format_time(snapshot.now_s()))),
        (
            Section::Times,
            element!(
                "last_change",
                "time" = header("cib-last-written"),
                "user" = header("update-user"),
                "client" = header("update-client"),
                "origin" = header("update-origin")
            ),
        ),
        (Section::Counts, element!("nodes_configured", "number" = view.state.nodes.len())),
        (
            Section::Counts,
            element!(
                "resources_configured",
                "number" = configured,
                "disabled" = disabled,
                "blocked" = blocked
            ),
        ),
        (
            Section::Options,
            element!(
                "cluster_options",
                "stonith-enabled" = snapshot.is_fencing_enabled(),
                "symmetric-cluster" = options.is_symmetric,
                "no-quorum-policy" = policy,
                "maintenance-mode" = options.is_in_maintenance,
                "stop-all-resources" = options.stops_all_resources,
                "stonith-timeout-ms" = options.fence_timeout.as_millis(),
                "priority-fencing-delay-ms" = options.priority_fencing_delay.as_millis()
            ),
        ),
    ];
    element!("summary"; parts.into_iter().filter(|(section, _)| view.options.has(*section)).map(|(_, part)| part))
}

impl View<'_> {
    fn node_xml(&self, node: &NodeState) -> Element {
        let resources = if self.options.groups_by_node { self.selected_on(&node.name) } else { Vec::new() };
        element!("node", "name" = node.name, "id" = node.id, "online" = node.is_online, "standby" = node.is_standby,
            "standby_onfail" = node.is_standby_on_fail, "maintenance" = node.is_in_maintenance,
            "pending" = node.is_pending, "unclean" = node.is_unclean, "health" = self.health(node),
            "feature_set" => feature_set(node), "shutdown" = node.is_shutting_down,
            "expected_up" = node.is_expected_up, "is_dc" = node.is_dc,
            "resources_running" = self.running_on(&node.name).len(),
            "type" = if node.is_ping { "ping" } else { "member" };
            resources.into_iter().map(|primitive| self.resource_xml(primitive, false)))
    }

    pub fn resources_xml(&self) -> Element {
        element!("resources"; self.listed_resources().map(|resource| self.resource_xml(resource, false)))
    }

    pub fn resource_xml(&self, resource: &ResourceState, is_in_clone: bool) -> Element {
        let configured =
            |resource: &ResourceState| self.resource_options(&resource.name).meta.get("target-role");
        let target_role = configured(resource).or_else(|| configured(resource.children.first()?));
        let place = |node: &NodeState| {
            element!("node", "name" = node.name, "id" = node.id, "cached" = node.is_online)
        };
        match &resource.kind {
            ResourceKind::Primitive(agent) => element!("resource", "id" = self.printable_id(&resource.id),
                "resource_agent" = agent, "role" = self.role_word(resource), "target_role" => target_role,
                "active" = self.is_partly_active(resource), "orphaned" = resource.is_orphan,
                "blocked" = resource.is_blocked, "managed" = resource.is_managed, "failed" = resource.is_failed,
                "failure_ignored" = resource.is_failure_ignored, "nodes_running_on" = resource.running_on.len(),
                "locked_to" => resource.locked_to.as_deref(),
                "pending" => resource.pending.as_deref().filter(|action| *action == "monitor").map(|_| "Monitoring");
                resource.running_on.iter().filter_map(|name| self.node(name)).map(place)),
            ResourceKind::Group => {
                element!("group", "id" = resource.id, "number_resources" = resource.children.len(),
                "managed" = resource.is_managed, "disabled" = self.is_disabled(resource);
                self.members(resource, is_in_clone).into_iter().map(|member| self.resource_xml(member, is_in_clone)))
            }
            ResourceKind::Clone { is_promotable, is_unique } => element!("clone", "id" = resource.id,
                "multi_state" = is_promotable, "unique" = is_unique, "managed" = resource.is_managed,
                "disabled" = self.is_disabled(resource), "failed" = resource.is_failed,
                "failure_ignored" = resource.is_failure_ignored, "target_role" => target_role;
                self.instances(resource).map(|instance| self.resource_xml(instance, true))),
        }
    }
}

fn attributes(view: &View<'_>) -> Element {
    let attribute = |NodeAttribute { name, value, expected }: NodeAttribute<'_>| element!("attribute", "name" = name, "value" = value, "expected" => expected);
    let nodes = view.node_attributes().into_iter();
    element!("node_attributes"; nodes.map(|(node, own)| element!("node", "name" = node.name; own.into_iter().map(attribute))))
}

fn histories(view: &View<'_>) -> Element {
    let nodes = view.histories().into_iter();
    element!("node_history"; nodes.map(|(node, own)| element!("node", "name" = node; own.iter().map(history))))
}

fn history(History { id, migration_threshold, failures, operations }: &History<'_>) -> Element {
    let failures = failures.filter(|_| migration_threshold.is_some());
    element!("resource_history", "id" = id, "orphan" = migration_threshold.is_none(),
        "migration-threshold" => migration_threshold.map(|threshold| threshold.value().max(0)),
        "fail-count" => failures.filter(|own| own.count > Score::ZERO).map(|own| own.count.value()),
        "last-failure" => failures.and_then(|own| own.last_failure_s).map(format_time);
        operations.iter().copied().map(operation))
}

fn operation(record: &OperationRecord) -> Element {
    element!("operation_history", "call" = record.call_id, "task" = action_name(record), "rc" = record.exit_code,
        "rc_text" = exit_code::describe(record.exit_code),
        "interval" => (record.interval_ms > 0).then(|| format!("{}ms", record.interval_ms)),
        "last-rc-change" => record.changed_s.filter(|at_s| *at_s > 0).map(format_time),
        "exec-time" => record.changed_s.map(|_| format!("{}ms", record.took_ms)),
        "queue-time" => record.changed_s.map(|_| "0ms"))
}

fn failure(failed: &FailedAction) -> Element {
    let record = &failed.record;
    let mut failure = element!(
        "failure",
        "op_key" = operation_key(failed),
        "node" = failed.node,
        "exitstatus" = exit_code::describe(record.exit_code),
        "exitreason" = record.exit_reason,
        "exitcode" = record.exit_code.max(0),
        "call" = record.call_id,
        "status" = record.execution.describe()
    );
    if let Some(at_s) = record.changed_s {
        let timing = element!(
            "failure",
            "last-rc-change" = format_iso_time(at_s),
            "queued" = 0,
            "exec" = record.took_ms,
            "interval" = record.interval_ms,
            "task" = record.action
        );
        failure.attributes.extend(timing.attributes);
    }
    failure
}

fn ban(ban: &Ban<'_>) -> Element {
    element!(
        "ban",
        "id" = ban.id,
        "resource" = ban.resource,
        "node" = ban.node,
        "weight" = ban.score.value(),
        "promoted-only" = ban.is_for_promotion,
        "master_only" = ban.is_for_promotion
    )
}
