//! From elements to words.
//!
//! Only words that crm shell reads too are written, so a function here may leave out what it cannot express.
//! [`show`] notices that, and falls back to `xml`.

mod alerts;
mod attributes;
mod constraints;

use std::collections::BTreeSet;

use conf::FileId;

use super::objects::{has_crm_syntax, name_of, objects, referenced, shape};
use super::select::is_selected;
use super::{MEMBER, read, words};
use crate::element::Element;

/// Ends a line, and indents the next one of the same statement.
const CONTINUED: &str = " \\\n\t";

/// The ids that something refers to, and that must therefore be shown.
type Referenced<'a> = BTreeSet<&'a str>;

/// `crm configure show`: everything, or what these [selectors](super::select) match.
///
/// An object that its words would not reproduce is shown as an `xml` statement, so that editing and loading lose nothing.
pub fn show(cib: &Element, selectors: &[&str]) -> String {
    let Some(configuration) = cib.child("configuration") else { return String::new() };
    let referenced = referenced(configuration);
    let line = |object: &Element| {
        if !has_crm_syntax(object) {
            return format!(
                "# <{} id=\"{}\"> has no words here: `cibadmin -Q` shows it\n",
                object.name,
                object.id()
            );
        }
        let text = statement(object, &referenced);
        let again = words::lines(&text, FileId::default())
            .ok()
            .and_then(|all| read::statement(all.first()?.words()).ok());
        let is_one_line = !text.replace(CONTINUED, "").contains(['\n', '\r']);
        if is_one_line && again.is_some_and(|again| shape(&again, &referenced) == shape(object, &referenced))
        {
            return text + "\n";
        }
        format!("xml {}\n", object.to_string().trim_end().replace('\n', " \\\n"))
    };
    let all = objects(configuration);
    all.iter().filter(|object| is_selected(object, selectors, &all)).map(line).collect()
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

/// ` name=value` for those of `names` that are attributes of the element.
fn options(element: &Element, names: &[&str]) -> String {
    let wanted = element.attributes.iter().filter(|(name, _)| names.contains(&name.as_str()));
    wanted.map(|(name, value)| format!(" {name}={}", quoted(value))).collect()
}

fn weight(score: &str) -> &str {
    match score {
        "INFINITY" => "inf",
        "-INFINITY" => "-inf",
        other => other,
    }
}

fn statement(element: &Element, referenced: &Referenced<'_>) -> String {
    let id = element.id();
    let members = |tag: &str| element.all(tag).map(|member| format!(" {}", member.id())).collect::<String>();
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
        "template" => format!("rsc_template {id} {}", agent(element)),
        "primitive" => format!("primitive {id} {}", agent(element)),
        "group" | "clone" | "master" => {
            format!("{} {id}{}", if is_ms { "ms" } else { &element.name }, members(MEMBER))
        }
        "tag" => return format!("tag {id}{}", members("obj_ref")),
        "alert" => return alerts::alert(element, referenced),
        "rsc_location" => return constraints::location(element, referenced),
        "rsc_colocation" => return constraints::colocation(element),
        "rsc_order" => return constraints::order(element),
        "fencing-topology" => return constraints::topology(element),
        "cluster_property_set" => return attributes::cluster_options("property", element, referenced),
        keyword => {
            return element
                .children
                .iter()
                .map(|set| attributes::cluster_options(keyword, set, referenced))
                .collect();
        }
    };
    let sections = attributes::sections(element, is_ms, referenced);
    [vec![head + &options(element, &["description"])], sections].concat().join(CONTINUED)
}

fn agent(element: &Element) -> String {
    let part = |name: &str| element.get(name).unwrap_or_default();
    match (part("class"), part("provider")) {
        ("", _) => format!("@{}", part("template")),
        ("ocf", "heartbeat") => part("type").to_owned(),
        (class, "") => format!("{class}:{}", part("type")),
        (class, provider) => format!("{class}:{provider}:{}", part("type")),
    }
}
