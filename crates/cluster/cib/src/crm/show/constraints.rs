//! Constraints and the fencing topology.

use super::attributes::rule;
use super::{CONTINUED, Referenced, options, quoted, weight};
use crate::element::Element;
use crate::is_yes;

pub(super) fn location(element: &Element, referenced: &Referenced<'_>) -> String {
    let resources = match (element.get("rsc"), element.get("rsc-pattern")) {
        (Some(id), _) => id.to_owned(),
        (None, Some(pattern)) => quoted(&format!("/{pattern}/")),
        (None, None) => format!("{{{} }}", sets(element, "role")),
    };
    let head =
        format!("location {} {resources}{}", element.id(), options(element, &["role", "resource-discovery"]));
    if let Some(node) = element.get("node") {
        return format!("{head} {}: {node}", weight(element.get("score").unwrap_or("INFINITY")));
    }
    let rules: Vec<String> = element.all("rule").map(|own| rule(own, referenced, None)).collect();
    format!("{head} {}", rules.join(CONTINUED))
}

pub(super) fn colocation(element: &Element) -> String {
    let score = weight(element.get("score").unwrap_or("0"));
    let resources = resources(element, ["rsc", "with-rsc"], "role");
    format!("colocation {} {score}:{resources}{}", element.id(), options(element, &["node-attribute"]))
}

pub(super) fn order(element: &Element) -> String {
    let kind = weight(element.get("kind").or(element.get("score")).unwrap_or("Mandatory"));
    let resources = resources(element, ["first", "then"], "action");
    format!("order {} {kind}:{resources}{}", element.id(), options(element, &["symmetrical"]))
}

fn with_suffix(id: &str, suffix: Option<&str>) -> String {
    suffix.map_or_else(|| format!(" {id}"), |suffix| format!(" {id}:{suffix}"))
}

/// The two `ends` of a constraint, or its sets. `suffix_name` is `role` or `action`.
fn resources(element: &Element, ends: [&str; 2], suffix_name: &str) -> String {
    let sets = sets(element, suffix_name);
    let end = |end: &&str| Some(with_suffix(element.get(end)?, element.get(&format!("{end}-{suffix_name}"))));
    match sets.split_whitespace().count() {
        0 => ends.iter().filter_map(end).collect(),
        1 | 2 => format!(" _rsc_set_{sets}"),
        _ => sets,
    }
}

fn sets(element: &Element, suffix_name: &str) -> String {
    let mut text = String::new();
    // The suffix of the previous set, if that has no brackets. The next set would continue it.
    let mut unbracketed: Option<Option<&str>> = None;
    for set in element.all("resource_set") {
        let suffix = set.get(suffix_name);
        let members: String =
            set.all("resource_ref").map(|member| with_suffix(member.id(), suffix)).collect();
        let (open, close) = match ["sequential", "require-all"].map(|name| set.get(name).is_none_or(is_yes)) {
            [true, true] if unbracketed != Some(suffix) => ("", ""),
            [true, true] => (" (", " sequential=true )"),
            [false, true] => (" (", " )"),
            [true, false] => (" [", " sequential=true ]"),
            [false, false] => (" [", " ]"),
        };
        unbracketed = open.is_empty().then_some(suffix);
        text += &format!("{open}{members}{close}");
    }
    text
}

pub(super) fn topology(element: &Element) -> String {
    let level = |level: &Element| {
        let part = |name: &str| level.get(name).unwrap_or_default();
        let target = match (level.get("target-pattern"), level.get("target-attribute")) {
            (Some(pattern), _) => format!("pattern:{pattern}"),
            (_, Some(name)) => format!("attr:{name}={}", part("target-value")),
            _ => format!("{}:", part("target")),
        };
        [quoted(&target), part("index").to_owned(), part("devices").to_owned()]
    };
    let mut levels: Vec<[String; 3]> = element.children.iter().map(level).collect();
    levels.sort();
    let mut text = "fencing_topology".to_owned();
    for levels in levels.chunk_by(|one, other| one[0] == other[0]) {
        text += &format!("{CONTINUED}{}", levels[0][0]);
        text.extend(levels.iter().map(|[.., devices]| format!(" {devices}")));
    }
    text
}
