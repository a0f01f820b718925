//! Sets of attributes, operations and rules.

use super::{CONTINUED, Referenced, options, quoted, weight};
use crate::crm::read::DATE_FIELDS;
use crate::element::Element;
use crate::table::{self, Scope};

/// ` $id-ref=ID`, or ` $id=ID` if something refers to the element.
fn identity(element: &Element, referenced: &Referenced<'_>) -> String {
    match element.get("id-ref") {
        Some(id) => format!(" $id-ref={id}"),
        None if referenced.contains(element.id()) => format!(" $id={}", element.id()),
        None => String::new(),
    }
}

/// The rules and the pairs of a set.
fn contents(set: &Element, referenced: &Referenced<'_>) -> Vec<String> {
    let pair = |pair: &Element| match (pair.get("id-ref"), pair.get("name")) {
        (Some(id), Some(name)) => Some(format!("@{id}:{name}")),
        (Some(id), None) => Some(format!("@{id}")),
        (None, name) => {
            let id = if referenced.contains(pair.id()) { format!("${}:", pair.id()) } else { String::new() };
            Some(format!("{id}{}={}", name?, quoted(pair.get("value")?)))
        }
    };
    let rules = set.all("rule").map(|own| rule(own, referenced, Some("INFINITY")));
    rules.chain(set.all("nvpair").filter_map(pair)).collect()
}

/// `property`, `rsc_defaults` or `op_defaults`, with one option on each line.
pub(super) fn cluster_options(keyword: &str, set: &Element, referenced: &Referenced<'_>) -> String {
    [vec![format!("{keyword} {}:", set.id())], contents(set, referenced)].concat().join(CONTINUED)
}

/// `None` for an empty set.
fn set(keyword: &str, set: &Element, referenced: &Referenced<'_>) -> Option<String> {
    let identity = identity(set, referenced);
    let contents: String = contents(set, referenced).iter().map(|item| format!(" {item}")).collect();
    // crm shell does not translate `inf` here.
    let score = set.get("score").map(|score| format!(" {score}:")).unwrap_or_default();
    (!identity.is_empty() || !contents.is_empty()).then(|| format!("{keyword}{identity}{score}{contents}"))
}

/// `params …`, `meta …` and `op …`. `is_ms` leaves out the meta-attribute that the keyword `ms` implies.
pub(super) fn sections(element: &Element, is_ms: bool, referenced: &Referenced<'_>) -> Vec<String> {
    let params =
        if ["node", "alert", "recipient"].contains(&&*element.name) { "attributes" } else { "params" };
    let mut lines: Vec<String> = Vec::new();
    for (tag, keyword) in
        [("instance_attributes", params), ("meta_attributes", "meta"), ("utilization", "utilization")]
    {
        for mut own in element.all(tag).cloned() {
            own.children
                .retain(|pair| !(is_ms && keyword == "meta" && pair.get("name") == Some("promotable")));
            lines.extend(set(keyword, &own, referenced));
        }
    }
    for operations in element.all("operations") {
        let identity = identity(operations, referenced);
        lines.extend((!identity.is_empty()).then(|| format!("operations{identity}")));
        lines.extend(operations.all("op").map(|op| operation(op, referenced)));
    }
    lines
}

fn operation(op: &Element, referenced: &Referenced<'_>) -> String {
    let is_option = |name: &str| table::find(Scope::Attribute("op"), name).is_some();
    let names = op.attributes.iter().map(|(name, _)| name.as_str());
    let names: Vec<&str> = names.filter(|name| !["id", "name"].contains(name)).collect();
    let mut text = format!("op {}{}", op.get("name").unwrap_or_default(), options(op, &names));
    let is_simple = |pair: &Element| {
        pair.get("value").is_some()
            && !referenced.contains(pair.id())
            && !is_option(pair.get("name").unwrap_or("id"))
    };
    let is_plain = |own: &Element| {
        own.get("score").is_none()
            && identity(own, referenced).is_empty()
            && own.children.iter().all(is_simple)
    };
    // The only set of parameters needs no keyword, as in `OCF_CHECK_LEVEL=10`.
    let needs_keyword =
        op.all("instance_attributes").count() > 1 || !op.all("instance_attributes").all(is_plain);
    let params = if needs_keyword { " op_params" } else { "" };
    for (tag, keyword) in [("instance_attributes", params), ("meta_attributes", " op_meta")] {
        text.extend(op.all(tag).filter_map(|own| set(keyword, own, referenced)));
    }
    text
}

/// The rule's score is left out if it is `implied_score`.
pub(super) fn rule(rule: &Element, referenced: &Referenced<'_>, implied_score: Option<&str>) -> String {
    let mut text = format!("rule{}", identity(rule, referenced));
    if rule.get("id-ref").is_some() {
        return text;
    }
    text.extend(rule.get("role").map(|role| format!(" $role={role}")));
    let score = rule.get("score").or(rule.get("score-attribute"));
    text.extend(score.filter(|_| score != implied_score).map(|score| format!(" {}:", weight(score))));
    let expressions: Vec<String> = rule.children.iter().filter_map(expression).collect();
    format!("{text} {}", expressions.join(&format!(" {} ", rule.get("boolean-op").unwrap_or("and"))))
}

fn expression(element: &Element) -> Option<String> {
    let fields = |tag: &str| element.all(tag).map(|child| options(child, DATE_FIELDS)).collect::<String>();
    Some(match (element.name.as_str(), element.get("operation")?) {
        ("date_expression", "lt") => format!("date lt {}", quoted(element.get("end")?)),
        ("date_expression", "gt") => format!("date gt {}", quoted(element.get("start")?)),
        ("date_expression", "date_spec") => format!("date spec{}", fields("date_spec")),
        ("date_expression", _) => {
            let rest = options(element, &["end"]) + &fields("duration");
            format!(
                "date in start={}{}",
                quoted(element.get("start")?),
                Some(rest).filter(|rest| !rest.is_empty())?
            )
        }
        ("expression", operation @ ("defined" | "not_defined")) => {
            format!("{operation} {}", element.get("attribute")?)
        }
        ("expression", operation) => {
            let kind = element.get("type").map(|kind| format!("{kind}:")).unwrap_or_default();
            // crm shell cannot read an empty value, and takes braces for a source.
            let value =
                element.get("value").filter(|value| !value.is_empty() && !value.contains(['{', '}']))?;
            let value =
                element.get("value-source").map_or(value.to_owned(), |source| format!("{source}{{{value}}}"));
            format!("{} {kind}{operation} {}", element.get("attribute")?, quoted(&value))
        }
        _ => return None,
    })
}
