//! Keeps the references between objects right.

use std::collections::{BTreeMap, BTreeSet};

use crate::element::Element;
use crate::repair;

/// The attributes of an element that name other objects.
fn referring(element: &Element) -> &'static [&'static str] {
    match element.name.as_str() {
        "resource_ref" | "obj_ref" | "role" => &["id"],
        _ => &["rsc", "with-rsc", "first", "then", "reference"],
    }
}

/// Makes everything that names the object `old` name `new`.
pub(super) fn redirect(element: &mut Element, old: &str, new: &str) {
    for name in referring(element).iter().chain(&["template"]) {
        if element.get(name) == Some(old) {
            element.set(name, new);
        }
    }
    if let Some(devices) = element.get("devices") {
        let renamed: Vec<&str> =
            devices.split(',').map(|device| if device == old { new } else { device }).collect();
        element.set("devices", renamed.join(","));
    }
    element.children.iter_mut().for_each(|child| redirect(child, old, new));
}

/// An `id-ref` in a statement may name a resource or a constraint. It then means that object's first set, list of
/// operations or rule.
pub(super) fn resolve_objects(configuration: &mut Element) {
    let all = configuration.descendants();
    let wanted: BTreeSet<(String, String)> = all
        .iter()
        .filter_map(|element| Some((element.get("id-ref")?.to_owned(), element.name.clone())))
        .collect();
    if wanted.is_empty() {
        return;
    }
    let mut found: BTreeMap<(String, String), String> = BTreeMap::new();
    visit(configuration, &mut |object| {
        let id = object.id().to_owned();
        for child in &mut object.children {
            let key = (id.clone(), child.name.clone());
            if wanted.contains(&key) && child.name != "nvpair" && child.name != object.name {
                if child.get("id").or(child.get("id-ref")).is_none() {
                    child.set("id", format!("{id}-{}", child.name));
                }
                found.entry(key).or_insert_with(|| child.get("id-ref").unwrap_or(child.id()).to_owned());
            }
        }
    });
    visit(configuration, &mut |element| {
        if let Some(id) =
            element.get("id-ref").and_then(|id| found.get(&(id.to_owned(), element.name.clone())))
        {
            element.set("id-ref", id);
        }
    });
}

fn visit(element: &mut Element, act: &mut impl FnMut(&mut Element)) {
    act(element);
    element.children.iter_mut().for_each(|child| visit(child, act));
}

/// Removes what refers to objects that `before` had and `configuration` lacks: from tags, ACLs and `prunable` constraints.
pub(super) fn drop_references(
    configuration: &mut Element,
    before: &Element,
    prunable: impl Fn(&Element) -> bool,
) {
    let ids = |root: &Element| -> BTreeSet<String> {
        let defining = root.descendants().into_iter().filter(|element| repair::has_xml_id(element));
        defining.map(|element| element.id().to_owned()).collect()
    };
    // An emptied tag goes, then the constraints on it, then the permissions on those.
    for name in ["tags", "constraints", "acls"] {
        let gone = &ids(before) - &ids(configuration);
        for section in configuration.children.iter_mut().filter(|section| section.name == name) {
            section.children.retain_mut(|object| !prunable(object) || prune(object, &gone));
        }
    }
}

/// False if the element refers to something that is gone, or has lost all that it lists.
fn prune(element: &mut Element, gone: &BTreeSet<String>) -> bool {
    let names = referring(element);
    let lists = |element: &Element| {
        ["resource_set", "resource_ref", "obj_ref"].iter().any(|tag| element.child(tag).is_some())
    };
    let listed = lists(element);
    element.children.retain_mut(|child| prune(child, gone));
    listed == lists(element) && !names.iter().filter_map(|name| element.get(name)).any(|id| gone.contains(id))
}
