//! Moves the settings of Pacemaker 1 to where `cibadmin --upgrade` puts them. What that command drops is left in place,
//! to be reported.

use crate::dialect::schema;
use crate::element::Element;
use crate::value;

/// Properties that could be written with underscores.
const UNDERSCORED: &[&str] = &[
    "cluster-recheck-interval",
    "dc-deadtime",
    "default-action-timeout",
    "default-migration-threshold",
    "default-resource-failure-stickiness",
    "default-resource-stickiness",
    "election-timeout",
    "is-managed-default",
    "no-quorum-policy",
    "remove-after-stop",
    "shutdown-escalation",
    "startup-fencing",
    "stonith-action",
    "stonith-enabled",
    "stop-orphan-actions",
    "stop-orphan-resources",
    "symmetric-cluster",
    "transition-idle-timeout",
];

/// A property, and the section and name of the default that replaces it.
const DEFAULTS: [(&str, &str, &str); 4] = [
    ("default-action-timeout", "op_defaults", "timeout"),
    ("default-resource-stickiness", "rsc_defaults", "resource-stickiness"),
    ("default-resource-failure-stickiness", "rsc_defaults", "migration-threshold"),
    ("is-managed-default", "rsc_defaults", "is-managed"),
];

/// Options that Pacemaker 1 also took from the parameters of an operation.
const OPERATION_OPTIONS: [&str; 5] = ["enabled", "interval-origin", "on-fail", "start-delay", "timeout"];

/// Whether a `<cib>` declares a schema of Pacemaker 1.
pub(crate) fn is_needed(cib: &Element) -> bool {
    schema(cib).is_some_and(|(major, _)| major < 3)
}

pub(crate) fn upgrade(configuration: &mut Element) {
    properties(configuration);
    resource(configuration.child_mut("resources"));
}

fn is_named(pair: &Element, name: &str) -> bool {
    pair.get("name") == Some(name)
}

/// A set that every other set of its owner overrides. A repair gives it an id.
fn fallback(pairs: Vec<Element>) -> Element {
    Element { children: pairs, ..Element::new("meta_attributes").with("score", "-INFINITY") }
}

/// Only the failure stickiness `-INFINITY` has an equivalent: a threshold of one failure.
fn as_threshold(pair: &Element) -> Option<Element> {
    let is_ban = pair.get("value").and_then(value::score) == value::score("-INFINITY");
    is_ban.then(|| pair.clone().with("name", "migration-threshold").with("value", "1"))
}

fn properties(configuration: &mut Element) {
    let mut moved: Vec<(&str, Element)> = Vec::new();
    for set in &mut configuration.child_mut("crm_config").children {
        let is_conditional = set.child("rule").is_some();
        set.children.retain_mut(|pair| {
            let name = pair.get("name").unwrap_or_default().replace('_', "-");
            if UNDERSCORED.contains(&name.as_str()) {
                pair.set("name", &name);
            }
            let Some((_, section, new)) =
                DEFAULTS.into_iter().find(|(old, ..)| is_named(pair, old) && !is_conditional)
            else {
                return true;
            };
            let default = if new == "migration-threshold" {
                as_threshold(pair)
            } else {
                Some(pair.clone().with("name", new))
            };
            default.map(|default| moved.push((section, default))).is_none()
        });
    }
    for section in ["rsc_defaults", "op_defaults"] {
        let pairs: Vec<Element> =
            moved.extract_if(.., |(own, _)| *own == section).map(|(_, pair)| pair).collect();
        if !pairs.is_empty() {
            configuration.child_mut(section).children.push(fallback(pairs));
        }
    }
}

fn resource(element: &mut Element) {
    let is_device = element.get("class") == Some("stonith");
    let mut inherited: Vec<Element> = Vec::new();
    for child in &mut element.children {
        match child.name.as_str() {
            "operations" => child.children.iter_mut().for_each(|op| inherited.extend(operation(op))),
            "instance_attributes" if is_device => child.children.iter_mut().for_each(fence_parameter),
            "meta_attributes" => child.children.retain(|pair| {
                let is_old = is_named(pair, "resource-failure-stickiness")
                    || is_named(pair, "resource_failure_stickiness");
                is_old
                    .then(|| as_threshold(pair))
                    .flatten()
                    .map(|threshold| inherited.push(threshold))
                    .is_none()
            }),
            _ if child.is_resource() || child.name == "template" => resource(child),
            _ => {}
        }
    }
    if !inherited.is_empty() {
        element.children.push(fallback(inherited));
    }
}

/// `pcmk_ACTION_cmd` became `pcmk_ACTION_action`.
fn fence_parameter(pair: &mut Element) {
    if let Some(action) = pair.get("name").and_then(|name| name.strip_prefix("pcmk_")?.strip_suffix("_cmd")) {
        pair.set("name", format!("pcmk_{action}_action"));
    }
}

/// Returns the `requires` of a start or a promotion, which now belongs to the resource.
fn operation(op: &mut Element) -> Option<Element> {
    let mut take = |tag: &str, names: &[&str]| -> Vec<Element> {
        let sets = op.children.iter_mut().filter(|set| set.name == tag && set.child("rule").is_none());
        let is_wanted = |pair: &mut Element| names.iter().any(|name| is_named(pair, name));
        sets.flat_map(|set| set.children.extract_if(.., is_wanted)).collect()
    };
    let options = take("instance_attributes", &OPERATION_OPTIONS);
    let mut requires = take("meta_attributes", &["requires"]);
    requires.extend(take("instance_attributes", &["requires"]));
    if !options.is_empty() {
        op.children.push(Element { children: options, ..Element::new("meta_attributes") });
    }
    let own =
        op.get("requires").map(|value| Element::new("nvpair").with("name", "requires").with("value", value));
    let requires = own.or(requires.into_iter().next())?;
    if !is_named(op, "start") && !is_named(op, "promote") {
        op.set("requires", requires.get("value").unwrap_or_default());
        return None;
    }
    op.remove("requires");
    Some(requires)
}
