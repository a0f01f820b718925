//! Changing a CIB by statements.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::{has_crm_syntax, name_of, objects, referenced, shape};
use super::references::{drop_references, resolve_objects};
use super::{MEMBER, section_of};
use crate::element::Element;
use crate::error::EditError;

/// Puts statements into a CIB: each replaces what has its name, but options are added to those there are.
///
/// # Errors
/// A group or clone of something that there is not, or that is in another one.
pub fn update(cib: &mut Element, mut statements: Vec<Element>) -> Result<(), EditError> {
    // Pacemaker knows the new names of roles since 2.1, and its schema 4 no longer knows the old ones.
    if crate::schema(cib).is_none_or(|schema| schema < (3, 7)) {
        statements.iter_mut().for_each(use_legacy_role_names);
    }
    // Levels without a target are for all nodes, including those that later statements add.
    statements.sort_by_key(|statement| statement.name == "fencing-topology");
    let configuration = cib.child_mut("configuration");
    while !statements.is_empty() {
        let count = statements.len();
        let mut postponed: Vec<(Element, String)> = Vec::new();
        for statement in statements {
            match missing_member(configuration, &statement) {
                Some(id) => postponed.push((statement, id)),
                None => apply(configuration, statement)?,
            }
        }
        if let Some((statement, id)) = postponed.first()
            && postponed.len() == count
        {
            return Err(EditError::UnavailableMember {
                container: statement.id().to_owned(),
                member: id.clone(),
            });
        }
        statements = postponed.into_iter().map(|(statement, _)| statement).collect();
    }
    resolve_objects(configuration);
    crate::repair(cib);
    Ok(())
}

/// Like [`update`], for statements that were typed: one on an existing node keeps the attributes that it does not name.
pub fn define(cib: &mut Element, statements: Vec<Element>) -> Result<(), EditError> {
    let mut others: Vec<Element> = Vec::new();
    let nodes = cib.child_mut("configuration").child_mut("nodes");
    for statement in statements {
        let is_mergeable = statement.name == "node"
            && statement.attributes.iter().all(|(name, _)| ["id", "uname"].contains(&name.as_str()))
            && statement
                .children
                .iter()
                .all(|set| is_plain(set) && set.get("score").or(set.get("id-ref")).is_none());
        match nodes
            .children
            .iter_mut()
            .find(|node| is_mergeable && node.get("uname") == statement.get("uname"))
        {
            Some(node) => {
                for tag in ["instance_attributes", "utilization"] {
                    statement.pairs(tag).for_each(|(name, value)| node.set_pair(tag, name, Some(value)));
                }
            }
            None => others.push(statement),
        }
    }
    update(cib, others)
}

/// Like [`replace`], but only for the objects with these names.
///
/// # Errors
/// As [`update`]; nothing has changed then.
pub fn replace_selected(
    cib: &mut Element,
    names: &[String],
    statements: Vec<Element>,
) -> Result<(), EditError> {
    let mut kept = objects(cib.child_mut("configuration"));
    let redefined: BTreeSet<_> = statements.iter().map(|new| (section_of(&new.name), name_of(new))).collect();
    kept.retain(|old| {
        let is_selected = names.iter().any(|name| name == name_of(old));
        has_crm_syntax(old) && !is_selected && !redefined.contains(&(section_of(&old.name), name_of(old)))
    });
    replace(cib, [kept, statements].concat())
}

/// Makes everything that has words as the statements say. What has none stays, and an object that does not change keeps
/// its XML.
///
/// # Errors
/// As [`update`]; nothing has changed then.
pub fn replace(cib: &mut Element, mut statements: Vec<Element>) -> Result<(), EditError> {
    let mut new = cib.clone();
    let before = cib.child_mut("configuration");
    let old = objects(before);
    let all = Element::new("all").with_children(statements.iter().chain(&old).cloned());
    let referenced = referenced(&all);
    let old: BTreeMap<_, &Element> =
        old.iter().map(|old| ((section_of(&old.name), name_of(old)), old)).collect();
    for statement in &mut statements {
        let same = old.get(&(section_of(&statement.name), name_of(statement)));
        if let Some(same) = same.filter(|same| shape(same, &referenced) == shape(statement, &referenced)) {
            *statement = (*same).clone();
        }
    }
    // An XML document also has the objects that stay anyway.
    statements.retain(|new| has_crm_syntax(new) || old.get(&(None, name_of(new))) != Some(&new));
    let configuration = new.child_mut("configuration");
    configuration.children.retain(|section| !has_crm_syntax(section));
    configuration
        .children
        .iter_mut()
        .for_each(|section| section.children.retain(|object| !has_crm_syntax(object)));
    update(&mut new, statements)?;
    drop_references(new.child_mut("configuration"), before, |constraint| !has_crm_syntax(constraint));
    // The scheduler places resources of equal priority in the order of the CIB.
    let old_resources = before.all("resources").flat_map(|section| &section.children);
    let positions: BTreeMap<&str, usize> = old_resources.map(Element::id).zip(0..).collect();
    let resources = &mut new.child_mut("configuration").child_mut("resources").children;
    resources.sort_by_key(|resource| positions.get(resource.id()).copied().unwrap_or(usize::MAX));
    *cib = new;
    Ok(())
}

fn apply(configuration: &mut Element, mut statement: Element) -> Result<(), EditError> {
    if statement.name == "fencing-topology" {
        statement.children = levels(configuration, &statement)?;
    }
    let name =
        section_of(&statement.name).ok_or_else(|| EditError::UnsupportedElement(statement.name.clone()))?;
    let section = configuration.child_mut(name);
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

/// Whether a set has neither a rule nor references to pairs.
fn is_plain(set: &Element) -> bool {
    set.children.iter().all(|pair| pair.name == "nvpair" && pair.get("id-ref").is_none())
}

/// Adds a set of options to a section. A set without an id changes each option where it is, and an empty value removes it.
fn merge(section: &mut Element, default_id: &str, mut new: Element) {
    let tag = new.name.clone();
    if new.get("id").is_none() && new.attributes.is_empty() && is_plain(&new) {
        for pair in std::mem::take(&mut new.children) {
            let name = pair.get("name").unwrap_or_default();
            let value = pair.get("value").filter(|value| !value.is_empty());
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
    // crm shell would put a rule into the default set, and so make the other options in it conditional.
    if new.get("id").or(new.get("id-ref")).is_none() {
        let is_free = |id: &String| section.children.iter().all(|set| set.id() != id);
        let numbered = (0..=section.children.len()).map(|number| format!("{default_id}-{number}"));
        new.set("id", numbered.into_iter().find(is_free).unwrap_or_default());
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
    let id = statement.id().to_owned();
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
    match find_object_mut(section, statement.id()) {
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

/// Like [`find_mut`], and also for templates, tags and alerts.
pub(super) fn find_object_mut<'a>(element: &'a mut Element, id: &str) -> Option<&'a mut Element> {
    let is_named = matches!(section_of(&element.name), Some("resources" | "constraints" | "tags" | "alerts"));
    if element.id() == id && (is_named || element.name == "rsc_ticket") {
        return Some(element);
    }
    element.children.iter_mut().find_map(|child| find_object_mut(child, id))
}
