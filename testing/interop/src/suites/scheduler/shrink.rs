//! Reduces a CIB on which the schedulers differ, by removing parts for as long as they still differ.

use cluster_cib::Element;

/// A part of a CIB that can be removed without making the rest invalid.
enum Part {
    /// A resource, together with its constraints and histories.
    Resource(String),
    Node {
        id: String,
        name: String,
    },
    /// An element by its tag and id. Histories have the same ids on all nodes, and are removed from all.
    Element(String, String),
    /// An optional attribute of the element with this id.
    Attribute(String, String),
}

const REMOVABLE_ELEMENTS: &[&str] = &[
    "rsc_location",
    "rsc_colocation",
    "rsc_order",
    "meta_attributes",
    "utilization",
    "template",
    "tag",
    "op",
    "nvpair",
];
const REMOVABLE_ATTRIBUTES: &[&str] =
    &["on-fail", "node-attribute", "influence", "symmetrical", "kind", "require-all", "resource-discovery"];

pub fn shrink(mut cib: Element, mut differs: impl FnMut(&Element) -> bool) -> Element {
    loop {
        let before = cib.clone();
        for part in parts(&before) {
            let mut smaller = cib.clone();
            remove(&mut smaller, &part);
            if smaller != cib && differs(&smaller) {
                cib = smaller;
            }
        }
        if cib == before {
            return cib;
        }
    }
}

/// Large parts come first.
fn parts(cib: &Element) -> Vec<Part> {
    let all = cib.descendants();
    let id = |element: &Element| element.id().to_owned();
    let is_used = |element: &Element| {
        all.iter().any(|user| ["template", "rsc"].iter().any(|name| user.get(name) == Some(element.id())))
    };
    let mut parts: Vec<Part> =
        all.iter().filter(|own| own.is_resource()).map(|own| Part::Resource(id(own))).collect();
    for node in all.iter().filter(|own| own.name == "node" && Some(own.id()) != cib.get("dc-uuid")) {
        parts.push(Part::Node { id: id(node), name: node.get("uname").unwrap_or_default().to_owned() });
    }
    for tag in REMOVABLE_ELEMENTS {
        let removable = all.iter().filter(|own| own.name == *tag && !is_used(own) && !is_essential(own));
        parts.extend(removable.map(|own| Part::Element(own.name.clone(), id(own))));
    }
    for element in &all {
        let names = REMOVABLE_ATTRIBUTES.iter().filter(|name| element.get(name).is_some());
        parts.extend(names.map(|name| Part::Attribute(id(element), (*name).to_owned())));
    }
    parts
}

/// Whether the status, or the absence of fence devices, would make no sense without a pair in this element.
fn is_essential(element: &Element) -> bool {
    let mut names = element.descendants().into_iter().filter_map(|inner| inner.get("name"));
    names.any(|name| ["stonith-enabled", "promotable", "globally-unique"].contains(&name))
}

fn remove(cib: &mut Element, part: &Part) {
    match part {
        Part::Resource(id) => {
            let before = primitives(cib);
            if cluster_cib::crm::delete(cib, &[id]).is_ok() {
                let after = primitives(cib);
                let is_gone =
                    |name: &str| before.iter().any(|own| own == name) && after.iter().all(|own| own != name);
                prune(cib, &|own| {
                    own.name == "lrm_resource" && own.id().split(':').next().is_some_and(is_gone)
                });
            }
        }
        Part::Node { id, name } => {
            prune(cib, &|own| own.name.starts_with("node") && own.id() == id || own.get("node") == Some(name))
        }
        Part::Element(tag, id) => prune(cib, &|own| own.name == *tag && own.id() == id),
        Part::Attribute(id, name) => remove_attribute(cib, id, name),
    }
}

fn primitives(cib: &Element) -> Vec<String> {
    cib.descendants()
        .into_iter()
        .filter(|own| own.name == "primitive")
        .map(|own| own.id().to_owned())
        .collect()
}

fn prune(element: &mut Element, is_unwanted: &impl Fn(&Element) -> bool) {
    element.children.retain(|child| !is_unwanted(child));
    element.children.iter_mut().for_each(|child| prune(child, is_unwanted));
}

fn remove_attribute(element: &mut Element, id: &str, name: &str) {
    if element.id() == id {
        element.remove(name);
    }
    element.children.iter_mut().for_each(|child| remove_attribute(child, id, name));
}
