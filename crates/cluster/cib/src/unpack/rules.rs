//! The rules of location constraints, as far as the names of nodes decide them.

use std::collections::BTreeSet;

use cluster_resources::Nodes;
use support::Risk;

use super::reader::Reader;
use crate::element::Element;

pub fn only(node: &str) -> Nodes {
    Nodes::Only(BTreeSet::from([node.to_ascii_lowercase()]))
}

fn all() -> Nodes {
    Nodes::AllBut(BTreeSet::new())
}

fn not(nodes: Nodes) -> Nodes {
    match nodes {
        Nodes::Only(names) => Nodes::AllBut(names),
        Nodes::AllBut(names) => Nodes::Only(names),
    }
}

fn and(one: Nodes, other: Nodes) -> Nodes {
    match (one, other) {
        (Nodes::Only(one), Nodes::Only(other)) => Nodes::Only(&one & &other),
        (Nodes::AllBut(one), Nodes::AllBut(other)) => Nodes::AllBut(&one | &other),
        (Nodes::Only(only), Nodes::AllBut(but)) | (Nodes::AllBut(but), Nodes::Only(only)) => {
            Nodes::Only(&only - &but)
        }
    }
}

fn or(one: Nodes, other: Nodes) -> Nodes {
    not(and(not(one), not(other)))
}

/// The nodes for which a rule is true; none if a part of it is reported.
pub fn nodes<'a>(reader: &mut Reader<'a>, rule: &'a Element) -> Option<Nodes> {
    let combine = if reader.choice(rule, "boolean-op") == Some("or") { or } else { and };
    let mut terms: Vec<Option<Nodes>> = Vec::new();
    for inner in reader.children(rule, "expression") {
        terms.push(expression(reader, inner));
    }
    for inner in reader.children(rule, "rule") {
        // As in Pacemaker, only the outermost score counts.
        reader.attribute(inner, "score").and_then(|score| reader.score(score, Risk::Degraded));
        terms.push(nodes(reader, inner));
    }
    if rule.children.is_empty() && rule.get("id-ref").is_none() {
        reader.invalid(rule, "rule", Risk::Unsafe, "it has no expression".to_owned());
    }
    terms.into_iter().collect::<Option<Vec<Nodes>>>()?.into_iter().reduce(combine)
}

fn expression<'a>(reader: &mut Reader<'a>, element: &'a Element) -> Option<Nodes> {
    let mut word = |name: &'a str| reader.required(element, name).and_then(|setting| reader.word(setting));
    let Some((attribute, operation)) =
        word("attribute").and_then(|attribute| Some((attribute, word("operation")?)))
    else {
        reader.skip(element);
        return None;
    };
    if operation.ends_with("defined") {
        reader.attribute(element, "value");
        return Some(if operation == "defined" { all() } else { not(all()) });
    }
    let equal: Nodes = match (attribute, reader.required(element, "value")?.value) {
        ("#uname", node) => only(node),
        (_, kind) if kind.eq_ignore_ascii_case("cluster") => all(),
        _ => not(all()),
    };
    Some(if operation == "eq" { equal } else { not(equal) })
}
