//! A CIB as a list of statements, and when two statements say the same.

use std::collections::BTreeSet;

use super::{MEMBER, section_of};
use crate::element::Element;
use crate::repair;

/// Attributes that say what their absence says.
const DEFAULTS: &[(&str, &str)] = &[
    ("sequential", "true"),
    ("require-all", "true"),
    ("boolean-op", "and"),
    ("kind", "Mandatory"),
    ("type", "member"),
    ("type", "normal"),
];

/// The statements that define the objects in an XML document: a CIB, its configuration, a section or one object.
pub fn statements_of(document: &Element) -> Vec<Element> {
    let around = |tag: &str, inner: Element| Element { children: vec![inner], ..Element::new(tag) };
    match (document.name.as_str(), section_of(&document.name)) {
        ("cib", _) => document.all("configuration").flat_map(objects).collect(),
        ("configuration", _) => objects(document),
        (tag, Some(section)) if tag != section => {
            objects(&around("configuration", around(section, document.clone())))
        }
        ("crm_config" | "nodes" | "resources" | "constraints" | "tags" | "alerts", _) | (_, Some(_)) => {
            objects(&around("configuration", document.clone()))
        }
        (_, None) => vec![document.clone()],
    }
}

/// The objects of a configuration in the order of `crm configure show`. Groups and clones only name their members.
pub(super) fn objects(configuration: &Element) -> Vec<Element> {
    let section = |name: &'static str| configuration.all(name).flat_map(|section| &section.children);
    let mut resources: Vec<Element> = Vec::new();
    for resource in section("resources") {
        let mut pending = vec![resource];
        while let Some(element) = pending.pop() {
            let mut object = element.clone();
            if element.is_resource() {
                pending.extend(element.children.iter().filter(|child| child.is_resource()).rev());
                for member in object.children.iter_mut().filter(|child| child.is_resource()) {
                    *member = Element::new(MEMBER).with("id", member.id());
                }
            }
            resources.push(object);
        }
    }
    // A member stands before the group or clone that has it.
    resources.sort_by_key(|resource| ["template", "primitive", "group"].map(|tag| resource.name != tag));
    let topology = configuration.all("fencing-topology").filter(|topology| !topology.children.is_empty());
    let defaults = ["rsc_defaults", "op_defaults"].into_iter().flat_map(|name| {
        section(name).map(move |set| Element { children: vec![set.clone()], ..Element::new(name) })
    });
    let rest = section("constraints").chain(topology).chain(section("crm_config")).cloned();
    let last = ["tags", "alerts", "acls"].into_iter().flat_map(section).cloned();
    section("nodes").cloned().chain(resources).chain(rest).chain(defaults).chain(last).collect()
}

/// Whether statements can describe an object, if need be with `xml`.
pub(super) fn has_crm_syntax(object: &Element) -> bool {
    section_of(&object.name).is_some()
}

/// The name by which commands refer to an object.
pub(super) fn name_of(object: &Element) -> &str {
    match object.name.as_str() {
        "node" => object.get("uname").unwrap_or_default(),
        "rsc_defaults" | "op_defaults" => object.children.first().map_or("", Element::id),
        "fencing-topology" => "fencing_topology",
        _ => object.id(),
    }
}

/// The ids that an `id-ref` or an ACL refers to.
pub(super) fn referenced(configuration: &Element) -> BTreeSet<&str> {
    let elements = configuration.descendants().into_iter();
    elements.filter_map(|element| element.get("id-ref").or(element.get("reference"))).collect()
}

/// An object without what makes no difference: generated ids, defaults, spelling and the order of unlike children.
pub(super) fn shape(object: &Element, referenced: &BTreeSet<&str>) -> Element {
    let mut object = object.clone();
    if object.name == "master" {
        object.name = "clone".to_owned();
        object.set_pair("meta_attributes", "promotable", Some("true"));
    }
    repair::respell(&mut object, &mut Vec::new());
    simplify(&mut object, referenced);
    object
}

fn simplify(element: &mut Element, referenced: &BTreeSet<&str>) {
    let is_date = ["date_spec", "duration"].contains(&element.name.as_str());
    if (repair::is_anonymous(element) || is_date) && !referenced.contains(element.id()) {
        element.remove("id");
    }
    // On an order, `require-all` has a default that depends on the clone.
    let is_order = element.name == "rsc_order";
    element
        .attributes
        .retain(|(name, value)| !DEFAULTS.contains(&(name, value)) || is_order && name != "kind");
    element.attributes.sort();
    element.children.iter_mut().for_each(|child| simplify(child, referenced));
    element.children.retain(|child| {
        !(repair::is_anonymous(child) && child.attributes.is_empty() && child.children.is_empty())
    });
    element.children.sort_by_cached_key(|child| {
        let keys = ["name", "target", "target-pattern", "target-attribute", "target-value", "index"]
            .map(|name| child.get(name).map(str::to_owned));
        (child.name.clone(), keys)
    });
}
