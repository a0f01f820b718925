//! Chooses objects for `crm configure show` and `edit`.

use super::MEMBER;
use super::objects::{name_of, objects};
use crate::element::Element;

/// The names of the objects that match any of `selectors`, or of all objects if there are none. A selector is a name,
/// in which `*` stands for any text, or `type:KEYWORD`, `tag:ID` or `related:ID`.
pub fn select(cib: &Element, selectors: &[&str]) -> Vec<String> {
    let all: Vec<Element> = cib.all("configuration").flat_map(objects).collect();
    all.iter()
        .filter(|object| is_selected(object, selectors, &all))
        .map(|object| name_of(object).to_owned())
        .collect()
}

/// A CIB without its status, and with only the selected objects. A group or clone includes its members.
pub fn excerpt(cib: &Element, selectors: &[&str]) -> Element {
    fn collect(object: &Element, names: &[String], kept: &mut Vec<Element>) {
        match names.iter().any(|name| name == name_of(object)) {
            true => kept.push(object.clone()),
            false => object
                .children
                .iter()
                .filter(|inner| inner.is_resource())
                .for_each(|inner| collect(inner, names, kept)),
        }
    }
    let mut excerpt = cib.clone();
    excerpt.child_mut("status").children.clear();
    let names = select(cib, selectors);
    if !selectors.is_empty() {
        for section in excerpt.child_mut("configuration").children.iter_mut() {
            if section.name != "fencing-topology" || !names.iter().any(|name| name == name_of(section)) {
                std::mem::take(&mut section.children)
                    .iter()
                    .for_each(|object| collect(object, &names, &mut section.children));
            }
        }
    }
    excerpt
}

pub(super) fn is_selected(object: &Element, selectors: &[&str], all: &[Element]) -> bool {
    let matches = |selector: &&str| match selector.split_once(':') {
        Some(("type", keyword)) => has_keyword(object, keyword),
        Some(("tag", id)) => {
            all.iter().any(|tag| tag.name == "tag" && tag.id() == id && names(tag, object.id()))
        }
        Some(("related", id)) => object.id() == id || object.get("type") == Some(id) || names(object, id),
        _ => object.id() == *selector || matches_pattern(name_of(object), selector),
    };
    selectors.is_empty() || selectors.iter().any(matches)
}

fn has_keyword(object: &Element, keyword: &str) -> bool {
    match (object.name.as_str(), keyword) {
        ("clone", "ms") => object.pair("meta_attributes", "promotable").is_some_and(crate::is_yes),
        ("master", "ms" | "clone")
        | ("template", "rsc_template")
        | ("cluster_property_set", "property")
        | ("fencing-topology", "fencing_topology") => true,
        (tag, _) => tag == keyword || tag.strip_prefix("rsc_") == Some(keyword),
    }
}

/// Whether a constraint, container, tag or primitive refers to the object `id`.
fn names(object: &Element, id: &str) -> bool {
    let is_reference = |inner: &Element| ["resource_ref", "obj_ref", MEMBER].contains(&inner.name.as_str());
    ["rsc", "with-rsc", "first", "then", "template"].iter().any(|name| object.get(name) == Some(id))
        || object.descendants().into_iter().any(|inner| is_reference(inner) && inner.id() == id)
}

fn matches_pattern(name: &str, pattern: &str) -> bool {
    let Some((before, suffix)) = pattern.rsplit_once('*') else { return name == pattern };
    let (prefix, middle) = before.split_once('*').unwrap_or((before, ""));
    let rest = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}
