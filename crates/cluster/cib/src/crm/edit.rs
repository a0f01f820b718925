//! Changing a CIB by statements.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::{has_crm_syntax, name_of, objects, referenced, shape};
use super::{MEMBER, section_of};
use crate::element::Element;
use crate::error::EditError;
use crate::repair;

/// Puts statements into a CIB: each replaces what has its name, but options are added to those there are.
///
/// # Errors
/// A group or clone of something that there is not, or that is in another one.
pub fn update(cib: &mut Element, mut statements: Vec<Element>) -> Result<(), EditError> {
    // Pacemaker knows the new names of roles since 2.1, and its schema 4 no longer knows the old ones.
    if repair::schema(cib).is_none_or(|schema| schema < (3, 7)) {
        statements.iter_mut().for_each(use_legacy_role_names);
    }
    // Levels without a target are for all nodes, including those that later statements add.
    statements.sort_by_key(|statement| statement.name == "fencing-topology");
    let configuration = cib.child_mut("configuration");
    while !statements.is_empty() {
        let count: usize = statements.len();
        let mut postponed: Vec<(Element, String)> = Vec::new();
        for statement in statements {
            match missing_member(configuration, &statement) {
                Some(id) => postponed.push((statement, id)),
                None => apply(configuration, statement)?,
            }
        }
        if let Some((statement, id)) = postponed.first().filter(|_| postponed.len() == count) {
            return Err(EditError::UnavailableMember {
                container: statement.id().to_owned(),
                member: id.clone(),
            });
        }
        statements = postponed.into_iter().map(|(statement, _)| statement).collect();
    }
    crate::repair(cib);
    Ok(())
}

/// Makes everything that has words as the statements say. What has none stays, and an object that does not change keeps
/// its XML.
///
/// # Errors
/// As [`update`]; nothing has changed then.
pub fn replace(cib: &mut Element, mut statements: Vec<Element>) -> Result<(), EditError> {
    let mut new: Element = cib.clone();
    let before: &Element = cib.child_mut("configuration");
    let (old, referenced) = (objects(before), referenced(before));
    let old: BTreeMap<_, &Element> =
        old.iter().map(|old| ((section_of(&old.name), name_of(old)), old)).collect();
    for statement in &mut statements {
        let same = old.get(&(section_of(&statement.name), name_of(statement)));
        if let Some(same) = same.filter(|same| shape(same, &referenced) == shape(statement, &referenced)) {
            *statement = (*same).clone();
        }
    }
    let configuration: &mut Element = new.child_mut("configuration");
    configuration.children.retain(|section| !has_crm_syntax(section));
    configuration
        .children
        .iter_mut()
        .for_each(|section| section.children.retain(|object| !has_crm_syntax(object)));
    update(&mut new, statements)?;
    drop_references(new.child_mut("configuration"), before, |constraint| !has_crm_syntax(constraint));
    *cib = new;
    Ok(())
}

fn apply(configuration: &mut Element, mut statement: Element) -> Result<(), EditError> {
    if statement.name == "fencing-topology" {
        statement.children = levels(configuration, &statement)?;
    }
    let name =
        section_of(&statement.name).ok_or_else(|| EditError::UnsupportedElement(statement.name.clone()))?;
    let section: &mut Element = configuration.child_mut(name);
    match name {
        "crm_config" => merge(section, "cib-bootstrap-options", statement),
        "rsc_defaults" => statement.children.into_iter().for_each(|set| merge(section, "rsc-options", set)),
        "op_defaults" => statement.children.into_iter().for_each(|set| merge(section, "op-options", set)),
        "fencing-topology" => *section = statement,
        "nodes" => match section.children.iter_mut().find(|node| node.get("uname") == statement.get("uname"))
        {
            Some(there) => {
                statement
                    .attributes
                    .iter()
                    .filter(|(name, _)| name != "id")
                    .for_each(|(name, value)| there.set(name, value));
                there.children = statement.children;
            }
            None => section.children.push(statement),
        },
        _ => {
            adopt_members(section, &mut statement);
            put(section, statement);
        }
    }
    Ok(())
}

fn use_legacy_role_names(element: &mut Element) {
    for (name, value) in &mut element.attributes {
        if name.ends_with("role") {
            match value.to_ascii_lowercase().as_str() {
                "promoted" => *value = "Master".to_owned(),
                "unpromoted" => *value = "Slave".to_owned(),
                _ => {}
            }
        }
    }
    element.children.iter_mut().for_each(use_legacy_role_names);
}

/// The levels of a topology, each with a target.
fn levels(configuration: &Element, topology: &Element) -> Result<Vec<Element>, EditError> {
    let nodes = || {
        configuration.all("nodes").flat_map(|nodes| nodes.all("node")).filter_map(|node| node.get("uname"))
    };
    let mut levels: Vec<Element> = Vec::new();
    for level in &topology.children {
        if level.attributes.iter().any(|(name, _)| name.starts_with("target")) {
            levels.push(level.clone());
        } else if nodes().next().is_some() {
            levels.extend(nodes().map(|node| level.clone().with("target", node)));
        } else {
            return Err(EditError::TopologyWithoutNodes);
        }
    }
    Ok(levels)
}

/// Adds a set of options to a section. A set without an id changes each option where it is, and an empty value removes it.
fn merge(section: &mut Element, default_id: &str, mut new: Element) {
    let tag: String = new.name.clone();
    let is_plain =
        |set: &Element| set.children.iter().all(|pair| pair.name == "nvpair" && pair.get("id-ref").is_none());
    if new.get("id").is_none() && new.attributes.is_empty() && is_plain(&new) {
        for pair in std::mem::take(&mut new.children) {
            let (name, value) =
                (pair.get("name").unwrap_or_default(), pair.get("value").filter(|value| !value.is_empty()));
            if value.is_none() || section.pair(&tag, name).is_some() && section.all(&tag).all(is_plain) {
                section.set_pair(&tag, name, value);
            } else {
                new.children.push(pair.clone().with("id", format!("{default_id}-{name}")));
            }
        }
        if new.children.is_empty() {
            return;
        }
        new.set("id", default_id);
    }
    match section.children.iter_mut().find(|set| set.get("id").is_some() && set.id() == new.id()) {
        None => section.children.push(new),
        Some(there) if !is_plain(&new) => *there = new,
        Some(there) => {
            new.attributes.iter().for_each(|(name, value)| there.set(name, value));
            for pair in new.children {
                match there
                    .children
                    .iter_mut()
                    .find(|old| old.get("name") == pair.get("name") && old.get("id").is_some())
                {
                    Some(old) => old.set("value", pair.get("value").unwrap_or_default()),
                    None => there.children.push(pair),
                }
            }
        }
    }
}

/// A member that a group or clone names, and that is neither free nor in the object that it replaces.
fn missing_member(configuration: &Element, statement: &Element) -> Option<String> {
    statement.child(MEMBER)?;
    let resources = || configuration.all("resources").flat_map(|section| &section.children);
    let own = resources().flat_map(|outer| std::iter::once(outer).chain(&outer.children));
    let own = own.filter(|old| old.id() == statement.id()).flat_map(|old| &old.children);
    let free = resources().chain(own).filter(|member| member.is_resource() && member.id() != statement.id());
    let mut free: BTreeSet<&str> = free.map(Element::id).collect();
    statement.all(MEMBER).map(Element::id).find(|id| !free.remove(id)).map(str::to_owned)
}

/// Replaces the names of members by the members.
fn adopt_members(section: &mut Element, statement: &mut Element) {
    let id: String = statement.id().to_owned();
    for member in statement.children.iter_mut().filter(|child| child.name == MEMBER) {
        let take = |from: &mut Element| {
            let at =
                from.children.iter().position(|child| child.is_resource() && child.id() == member.id())?;
            Some(from.children.remove(at))
        };
        if let Some(found) = find_mut(section, &id).and_then(take).or_else(|| take(section)) {
            *member = found;
        }
    }
}

/// Replaces what has the same name, wherever that is.
fn put(section: &mut Element, statement: Element) {
    match find_mut(section, statement.id()) {
        Some(old) => {
            // What was in a group, and is not any more, goes on by itself.
            let old = std::mem::replace(old, statement);
            section.children.extend(old.children.into_iter().filter(Element::is_resource));
        }
        None => section.children.push(statement),
    }
}

/// The resource or constraint of this name, wherever in this element it is.
pub fn find_mut<'a>(element: &'a mut Element, id: &str) -> Option<&'a mut Element> {
    if element.id() == id && (element.is_resource() || element.name.starts_with("rsc_")) {
        return Some(element);
    }
    element.children.iter_mut().find_map(|child| find_mut(child, id))
}

/// Removes objects of any kind, with the constraints that name them.
///
/// # Errors
/// There is none of such a name, and nothing has changed.
pub fn delete(cib: &mut Element, ids: &[&str]) -> Result<(), EditError> {
    let before: Element = cib.child_mut("configuration").clone();
    let mut configuration: Element = before.clone();
    for id in ids {
        let is_it = |object: &Element| {
            object.get("id") == Some(id) || object.name == "node" && name_of(object) == *id
        };
        let is_topology = |section: &Element| section.name == "fencing-topology" && name_of(section) == *id;
        let is_in = |object: &Element| {
            is_it(object) || object.descendants().into_iter().any(|inner| inner.is_resource() && is_it(inner))
        };
        if !before.children.iter().any(|section| is_topology(section) || section.children.iter().any(is_in)) {
            return Err(EditError::NoObject((*id).to_owned()));
        }
        configuration.children.retain(|section| !is_topology(section));
        for section in &mut configuration.children {
            section.children.retain_mut(|object| !is_it(object) && remove_member(object, id));
        }
    }
    drop_references(&mut configuration, &before, |_| true);
    *cib.child_mut("configuration") = configuration;
    Ok(())
}

/// False if that has emptied a group or clone.
fn remove_member(container: &mut Element, id: &str) -> bool {
    let count: usize = container.children.len();
    container
        .children
        .retain_mut(|child| !child.is_resource() || child.id() != id && remove_member(child, id));
    container.children.len() == count || container.children.iter().any(Element::is_resource)
}

/// Removes what refers to objects that `before` had and `configuration` lacks: from tags, ACLs and `prunable` constraints.
fn drop_references(configuration: &mut Element, before: &Element, prunable: impl Fn(&Element) -> bool) {
    let ids = |root: &Element| -> BTreeSet<String> {
        let defining = root.descendants().into_iter().filter(|element| repair::has_xml_id(element));
        defining.map(|element| element.id().to_owned()).collect()
    };
    // An emptied tag goes, then the constraints on it, then the permissions on those.
    for name in ["tags", "constraints", "acls"] {
        let gone: BTreeSet<String> = &ids(before) - &ids(configuration);
        for section in configuration.children.iter_mut().filter(|section| section.name == name) {
            section.children.retain_mut(|object| !prunable(object) || prune(object, &gone));
        }
    }
}

/// False if the element refers to something that is gone, or has lost all that it lists.
fn prune(element: &mut Element, gone: &BTreeSet<String>) -> bool {
    let names: &[&str] = match element.name.as_str() {
        "resource_ref" | "obj_ref" | "role" => &["id"],
        _ => &["rsc", "with-rsc", "first", "then", "reference"],
    };
    let lists = |element: &Element| {
        ["resource_set", "resource_ref", "obj_ref"].iter().any(|tag| element.child(tag).is_some())
    };
    let listed: bool = lists(element);
    element.children.retain_mut(|child| prune(child, gone));
    listed == lists(element) && !names.iter().filter_map(|name| element.get(name)).any(|id| gone.contains(id))
}
