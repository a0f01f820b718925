//! From elements to words.

use std::collections::BTreeSet;

use conf::FileId;

use super::objects::{has_crm_syntax, name_of, objects, referenced, shape};
use super::{MEMBER, read, words};
use crate::element::Element;

/// Ends a line, and indents the next one of the same statement.
const CONTINUED: &str = " \\\n\t";

/// `crm configure show`: everything, or what has one of these names.
///
/// An object that its words would not reproduce is shown as an `xml` statement, so that editing and loading lose nothing.
pub fn show(cib: &Element, only: &[&str]) -> String {
    let Some(configuration) = cib.child("configuration") else { return String::new() };
    let referenced: BTreeSet<&str> = referenced(configuration);
    let is_wanted =
        |object: &Element| only.is_empty() || only.contains(&object.id()) || only.contains(&name_of(object));
    let line = |object: Element| {
        if !has_crm_syntax(&object) {
            return format!(
                "# <{} id=\"{}\"> has no words here: `cibadmin -Q` shows it\n",
                object.name,
                object.id()
            );
        }
        let text: String = statement(&object);
        let again = words::statements(&text, FileId::default())
            .ok()
            .and_then(|all| read::statement(all.first()?).ok());
        if again.is_some_and(|again| shape(&again, &referenced) == shape(&object, &referenced)) {
            return text + "\n";
        }
        format!("xml {}\n", object.to_string().trim_end().replace('\n', " \\\n"))
    };
    objects(configuration).into_iter().filter(is_wanted).map(line).collect()
}

/// A word that [`super::read`] takes for one; quoted only where it must be.
pub fn quoted(value: &str) -> String {
    if value.contains(['"', '\\']) {
        format!("'{}'", value.replace('\'', "'\"'\"'"))
    } else if value.is_empty() || value.contains(|c: char| c.is_whitespace() || "'#".contains(c)) {
        format!("\"{value}\"")
    } else {
        value.to_owned()
    }
}

fn assigned<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    pairs.map(|(name, value)| format!(" {name}={}", quoted(value))).collect()
}

fn pairs(set: &Element) -> impl Iterator<Item = (&str, &str)> {
    set.all("nvpair").filter_map(|pair| Some((pair.get("name")?, pair.get("value")?)))
}

fn statement(element: &Element) -> String {
    let id = element.id();
    let options = |keyword: &str, set: &Element| {
        let lines: String =
            pairs(set).map(|(name, value)| format!("{CONTINUED}{name}={}", quoted(value))).collect();
        format!("{keyword} {}:{lines}", set.id())
    };
    let is_ms = element.name == "master"
        || element.name == "clone" && element.pair("meta_attributes", "promotable") == Some("true");
    let head: String = match element.name.as_str() {
        "node" => {
            let kind = element.get("type").filter(|kind| ["ping", "remote"].contains(kind));
            format!(
                "node {id}: {}{}",
                name_of(element),
                kind.map(|kind| format!(":{kind}")).unwrap_or_default()
            )
        }
        "primitive" => format!("primitive {id} {}", agent(element)),
        "group" | "clone" | "master" => {
            let members: String = element.all(MEMBER).map(|member| format!(" {}", member.id())).collect();
            format!("{} {id}{members}", if is_ms { "ms" } else { &element.name })
        }
        "rsc_location" => return location(element),
        "rsc_colocation" => {
            return format!(
                "colocation {id} {}:{}{}",
                weight(element.get("score").unwrap_or("0")),
                ends(element, [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")]),
                others(element, &["score", "rsc", "rsc-role", "with-rsc", "with-rsc-role"])
            );
        }
        "rsc_order" => {
            return format!(
                "order {id} {}:{}{}",
                weight(element.get("kind").or_else(|| element.get("score")).unwrap_or("Mandatory")),
                ends(element, [("first", "first-action"), ("then", "then-action")]),
                others(element, &["score", "kind", "first", "first-action", "then", "then-action"])
            );
        }
        "fencing-topology" => return topology(element),
        "cluster_property_set" => return options("property", element),
        keyword => return element.children.iter().map(|set| options(keyword, set)).collect(),
    };
    let description: String =
        assigned(element.get("description").map(|text| ("description", text)).into_iter());
    head + &description + &sections(element, is_ms)
}

/// `params …`, `meta …` and `op …`, each on a line of its own.
fn sections(element: &Element, is_ms: bool) -> String {
    let params: &str = if element.name == "node" { "attributes" } else { "params" };
    let mut lines: Vec<String> = Vec::new();
    for (tag, keyword) in
        [("instance_attributes", params), ("meta_attributes", "meta"), ("utilization", "utilization")]
    {
        for set in element.all(tag) {
            let is_implied = |name: &str| is_ms && keyword == "meta" && name == "promotable";
            let reference = set.get("id-ref").map(|id| ("$id-ref", id));
            let words: String = assigned(pairs(set).filter(|(name, _)| !is_implied(name)).chain(reference));
            let score: String =
                set.get("score").map(|score| format!(" {}:", weight(score))).unwrap_or_default();
            lines.extend((!words.is_empty()).then(|| format!("{keyword}{score}{words}")));
        }
    }
    for operations in element.all("operations") {
        lines.extend(operations.get("id-ref").map(|id| format!("operations $id-ref={id}")));
        for op in operations.all("op") {
            let (options, parameters) = (others(op, &["name"]), assigned(op.pairs("instance_attributes")));
            lines.push(format!("op {}{options}{parameters}", op.get("name").unwrap_or_default()));
        }
    }
    lines.iter().map(|line| format!("{CONTINUED}{line}")).collect()
}

fn topology(element: &Element) -> String {
    let part = |level: &'_ Element, name: &str| level.get(name).unwrap_or_default().to_owned();
    let mut levels: Vec<[String; 3]> = element
        .children
        .iter()
        .map(|level| ["target", "index", "devices"].map(|name| part(level, name)))
        .collect();
    levels.sort();
    let mut text = String::from("fencing_topology");
    for levels in levels.chunk_by(|one, other| one[0] == other[0]) {
        text += &format!("{CONTINUED}{}:", levels[0][0]);
        text.extend(levels.iter().map(|[.., devices]| format!(" {devices}")));
    }
    text
}

fn agent(element: &Element) -> String {
    let part = |name: &str| element.get(name).unwrap_or_default();
    match (part("class"), part("provider")) {
        ("ocf", "heartbeat") => part("type").to_owned(),
        (class, "") => format!("{class}:{}", part("type")),
        (class, provider) => format!("{class}:{provider}:{}", part("type")),
    }
}

fn weight(score: &str) -> &str {
    match score {
        "INFINITY" => "inf",
        "-INFINITY" => "-inf",
        other => other,
    }
}

/// A constraint's resources: two, or sets of them.
fn ends(element: &Element, names: [(&str, &str); 2]) -> String {
    let with_role = |id: &str, role: Option<&str>| match role {
        Some(role) => format!(" {id}:{role}"),
        None => format!(" {id}"),
    };
    let sets = element.all("resource_set").map(|set| {
        let role = set.get("role").or_else(|| set.get("action"));
        let members: String = set.all("resource_ref").map(|member| with_role(member.id(), role)).collect();
        if set.get("sequential") == Some("false") { format!(" ({members} )") } else { members }
    });
    let two = names
        .into_iter()
        .filter_map(|(resource, role)| Some(with_role(element.get(resource)?, element.get(role))));
    sets.chain(two).collect()
}

fn others(element: &Element, known: &[&str]) -> String {
    let others =
        element.attributes.iter().filter(|(name, _)| name != "id" && !known.contains(&name.as_str()));
    assigned(others.map(|(name, value)| (name.as_str(), value.as_str())))
}

fn location(element: &Element) -> String {
    let resources: String = match (element.get("rsc"), element.get("rsc-pattern")) {
        (Some(id), _) => id.to_owned(),
        (None, Some(pattern)) => quoted(&format!("/{pattern}/")),
        (None, None) => format!("{{{} }}", ends(element, [("rsc", "role"); 2])),
    };
    let options: String = others(element, &["rsc", "rsc-pattern", "node", "score"]);
    let begin: String = format!("location {} {resources}{options}", element.id());
    if let Some(node) = element.get("node") {
        return format!("{begin} {}: {node}", weight(element.get("score").unwrap_or("INFINITY")));
    }
    let rules = element.all("rule").map(|rule| {
        let role = rule.get("role").map(|role| format!(" $role={role}")).unwrap_or_default();
        let score: &str = weight(rule.get("score").or(rule.get("score-attribute")).unwrap_or("INFINITY"));
        let joint: String = format!(" {} ", rule.get("boolean-op").unwrap_or("and"));
        format!(
            "rule{role} {score}: {}",
            rule.all("expression").map(expression).collect::<Vec<_>>().join(&joint)
        )
    });
    format!("{begin} {}", rules.collect::<Vec<_>>().join(CONTINUED))
}

fn expression(element: &Element) -> String {
    let [attribute, operation] = ["attribute", "operation"].map(|name| element.get(name).unwrap_or_default());
    let kind: String = element.get("type").map(|kind| format!("{kind}:")).unwrap_or_default();
    match element.get("value") {
        Some(value) => format!("{attribute} {kind}{operation} {}", quoted(value)),
        None => format!("{operation} {attribute}"),
    }
}
