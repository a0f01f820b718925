//! From [`Status`] to XML.

use cluster_model::{Attributes, Join, NodeStatus, OperationRecord, ResourceHistory, Status, digest};

use super::JOINS;
use crate::element::Element;
use crate::repair::is_id_character;

/// Stands for the coordinator in a `transition-key` when the record does not name one.
const NO_COORDINATOR: &str = "00000000-0000-0000-0000-000000000000";

/// Replaces the status of a whole `<cib>`.
pub fn write_status(cib: &mut Element, status: &Status) {
    cib.set("have-quorum", if status.has_quorum { "1" } else { "0" });
    for (name, value) in
        [("dc-uuid", status.dc_id.as_deref()), ("no-quorum-panic", status.has_lost_quorum.then_some("1"))]
    {
        match value {
            Some(value) => cib.set(name, value),
            None => cib.remove(name),
        }
    }
    cib.children.retain(|section| section.name != "status");
    cib.children.push(containing(Element::new("status"), status.nodes.iter().map(node)));
}

fn containing(mut parent: Element, children: impl IntoIterator<Item = Element>) -> Element {
    parent.children.extend(children);
    parent
}

fn element<const N: usize>(tag: &str, attributes: [(&str, Option<String>); N]) -> Element {
    let present = attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Element { attributes: present.collect(), ..Element::new(tag) }
}

fn node(node: &NodeStatus) -> Element {
    let word = |join: Option<Join>| {
        JOINS.into_iter().find(|(own, _)| Some(*own) == join).map(|(_, word)| word.to_owned())
    };
    let membership = |is_member: bool| match node.member_since_s {
        Some(since_s) if is_member => since_s.to_string(),
        _ => is_member.to_string(),
    };
    let mut state = element(
        "node_state",
        [
            ("id", Some(node.id.clone())),
            ("uname", Some(node.name.clone())),
            ("in_ccm", node.is_member.map(membership)),
            ("crmd", Some(if node.has_controller { "online" } else { "offline" }.to_owned())),
            ("join", word(node.join)),
            ("expected", word(node.expected)),
        ],
    );
    let set = |tag: &str, id: String, values: &Attributes| {
        let pairs = values.iter().map(|(name, value)| {
            let id = format!("{id}-{name}").replace(|c| !is_id_character(c), ".");
            Element::new("nvpair").with("id", id).with("name", name).with("value", value)
        });
        (!values.is_empty()).then(|| containing(Element::new(tag).with("id", &id), pairs))
    };
    let sets = [
        set("instance_attributes", format!("status-{}", node.id), &node.attributes),
        set("utilization", format!("status-{}-utilization", node.id), &node.utilization),
    ];
    if sets.iter().any(Option::is_some) {
        let sets = sets.into_iter().flatten();
        state.children.push(containing(Element::new("transient_attributes").with("id", &node.id), sets));
    }
    let resources =
        containing(Element::new("lrm_resources"), node.resources.iter().map(|own| history(own, node)));
    containing(state, [containing(Element::new("lrm").with("id", &node.id), [resources])])
}

fn history(history: &ResourceHistory, node: &NodeStatus) -> Element {
    let ResourceHistory { id, agent, operations, locked_since_s } = history;
    let is_single = |record: &&OperationRecord| !record.is_last_failure && record.interval_ms == 0;
    // As an unsigned number, the call id of a pending action is the greatest.
    let last = operations.iter().filter(is_single).max_by_key(|own| own.call_id.cast_unsigned());
    let records = operations.iter().map(|own| {
        let key = format!("{id}_{}_{}", own.action, own.interval_ms);
        let id = match last {
            _ if own.is_last_failure => format!("{id}_last_failure_0"),
            Some(last) if std::ptr::eq(last, own) => format!("{id}_last_0"),
            _ => key.clone(),
        };
        record(own, id, key, &node.name)
    });
    let attributes = [
        ("id", Some(id.clone())),
        ("class", Some(agent.class.clone())),
        ("provider", agent.provider.clone()),
        ("type", Some(agent.name.clone())),
        ("shutdown-lock", locked_since_s.map(|since_s| since_s.to_string())),
    ];
    containing(element("lrm_resource", attributes), records)
}

fn record(record: &OperationRecord, id: String, key: String, node: &str) -> Element {
    let (number, coordinator): (i64, &str) = record
        .transition
        .as_ref()
        .map_or((0, NO_COORDINATOR), |(number, coordinator)| (*number, coordinator));
    let transition = format!("0:{number}:{}:{coordinator}", record.expected_code.unwrap_or(-1));
    let execution = record.execution as i32;
    let names = |(names, _): &(Vec<String>, String)| format!(" {} ", names.join(" "));
    // Old records have a restart digest of all parameters, and no list.
    let is_listed = |(names, digest): &&(Vec<String>, String)| {
        !names.is_empty() || *digest == digest::of(&Attributes::new())
    };
    let digest = |(_, digest): &(Vec<String>, String)| digest.clone();
    element(
        "lrm_rsc_op",
        [
            ("id", Some(id)),
            ("operation_key", Some(key)),
            ("operation", Some(record.action.clone())),
            ("crm_feature_set", Some(record.feature_set.as_deref().unwrap_or(crate::FEATURE_SET).to_owned())),
            ("transition-key", Some(transition.clone())),
            ("transition-magic", Some(format!("{execution}:{};{transition}", record.exit_code))),
            ("exit-reason", Some(record.exit_reason.clone())),
            ("on_node", Some(node.to_owned())),
            ("call-id", Some(record.call_id.to_string())),
            ("rc-code", Some(record.exit_code.to_string())),
            ("op-status", Some(execution.to_string())),
            ("interval", Some(record.interval_ms.to_string())),
            ("last-rc-change", record.changed_s.map(|time_s| time_s.to_string())),
            ("exec-time", Some(record.took_ms.to_string())),
            ("queue-time", Some("0".to_owned())),
            ("migrate_source", record.migration.as_ref().map(|(source, _)| source.clone())),
            ("migrate_target", record.migration.as_ref().map(|(_, target)| target.clone())),
            ("op-digest", record.digest.clone()),
            ("op-force-restart", record.restart.as_ref().filter(is_listed).map(names)),
            ("op-restart-digest", record.restart.as_ref().map(digest)),
            ("op-secure-params", record.secure.as_ref().filter(|(own, _)| !own.is_empty()).map(names)),
            ("op-secure-digest", record.secure.as_ref().map(digest)),
        ],
    )
}
