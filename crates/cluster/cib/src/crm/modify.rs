//! The commands that change or remove existing objects.

use super::edit::{find_mut, find_object_mut};
use super::objects::name_of;
use super::references::{drop_references, redirect};
use crate::element::Element;
use crate::error::EditError;
use crate::repair;

/// Where a new member goes in a group.
pub enum Position {
    Last,
    Before(String),
    After(String),
}

/// Removes objects of any kind, with their members and with the constraints that name them.
///
/// # Errors
/// There is none of such a name, and nothing has changed.
pub fn delete(cib: &mut Element, ids: &[&str]) -> Result<(), EditError> {
    let before = cib.child_mut("configuration").clone();
    let mut configuration = before.clone();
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
            section.children.retain_mut(|object| !is_it(object) && delete_member(object, id));
        }
    }
    drop_references(&mut configuration, &before, |_| true);
    *cib.child_mut("configuration") = configuration;
    Ok(())
}

/// False if that has emptied a group or clone.
fn delete_member(container: &mut Element, id: &str) -> bool {
    let count = container.children.len();
    container
        .children
        .retain_mut(|child| !child.is_resource() || child.id() != id && delete_member(child, id));
    container.children.len() == count || container.children.iter().any(Element::is_resource)
}

/// Removes the nodes, or else everything but the nodes.
pub fn erase(cib: &mut Element, nodes: bool) {
    let configuration = cib.child_mut("configuration");
    configuration.children.retain(|section| (section.name == "nodes") != nodes);
    repair(cib);
}

/// Gives a resource, template, constraint or tag another id, also where it is referred to.
///
/// # Errors
/// There is no such object, or the new id is invalid or taken.
pub fn rename(cib: &mut Element, old: &str, new: &str) -> Result<(), EditError> {
    let configuration = cib.child_mut("configuration");
    if !repair::is_valid_id(new) {
        return Err(EditError::InvalidId(new.to_owned()));
    }
    if configuration
        .descendants()
        .into_iter()
        .any(|element| repair::has_xml_id(element) && element.id() == new)
    {
        return Err(EditError::IdInUse(new.to_owned()));
    }
    find_object_mut(configuration, old).ok_or_else(|| EditError::NoObject(old.to_owned()))?.set("id", new);
    redirect(configuration, old, new);
    Ok(())
}

fn group<'a>(resources: &'a mut Element, id: &str) -> Result<&'a mut Element, EditError> {
    find_mut(resources, id)
        .filter(|found| found.name == "group")
        .ok_or_else(|| EditError::NoGroup(id.to_owned()))
}

fn index_of(group: &Element, member: &str) -> Result<usize, EditError> {
    let index = group.children.iter().position(|child| child.is_resource() && child.id() == member);
    index.ok_or_else(|| EditError::NoMember { group: group.id().to_owned(), member: member.to_owned() })
}

/// Moves a primitive into a group.
///
/// # Errors
/// The group or the neighbour does not exist, or the primitive is not a top-level one.
pub fn add_member(cib: &mut Element, id: &str, member: &str, position: &Position) -> Result<(), EditError> {
    let resources = cib.child_mut("configuration").child_mut("resources");
    let old = group(resources, id)?;
    let index = match position {
        Position::Last => old.children.iter().rposition(Element::is_resource).map_or(0, |last| last + 1),
        Position::Before(neighbour) => index_of(old, neighbour)?,
        Position::After(neighbour) => index_of(old, neighbour)? + 1,
    };
    let free = resources.children.iter().position(|own| own.name == "primitive" && own.id() == member);
    let unavailable = || EditError::UnavailableMember { container: id.to_owned(), member: member.to_owned() };
    let primitive = resources.children.remove(free.ok_or_else(unavailable)?);
    group(resources, id)?.children.insert(index, primitive);
    Ok(())
}

/// Makes a member of a group a top-level primitive.
///
/// # Errors
/// The group has no such member, or no other.
pub fn remove_member(cib: &mut Element, id: &str, member: &str) -> Result<(), EditError> {
    let resources = cib.child_mut("configuration").child_mut("resources");
    let group = group(resources, id)?;
    let index = index_of(group, member)?;
    if group.all("primitive").count() == 1 {
        return Err(EditError::LastMember { group: id.to_owned(), member: member.to_owned() });
    }
    let mut primitive = group.children.remove(index);
    // A member that the group has kept stopped would start without the members that it depends on.
    let role = group.pair("meta_attributes", "target-role");
    if role.is_some_and(|role| role.eq_ignore_ascii_case("Stopped")) {
        primitive.set_pair("meta_attributes", "target-role", Some("Stopped"));
    }
    // Nor does the cluster begin to act on a member that the group has kept from it.
    for (name, exempting) in [("maintenance", true), ("is-managed", false)] {
        if let Some(value) = group.pair("meta_attributes", name)
            && crate::is_yes(value) == exempting
            && primitive.pair("meta_attributes", name).is_none()
        {
            primitive.set_pair("meta_attributes", name, Some(value));
        }
    }
    resources.children.push(primitive);
    Ok(())
}

/// Adds an `<op>` to a primitive or a template.
///
/// # Errors
/// There is no such primitive, its operations are another's, or it has that operation already.
pub fn add_operation(cib: &mut Element, id: &str, op: Element) -> Result<(), EditError> {
    let found = find_object_mut(cib.child_mut("configuration"), id);
    let found = found.filter(|own| ["primitive", "template"].contains(&own.name.as_str()));
    let operations = found.ok_or_else(|| EditError::NoPrimitive(id.to_owned()))?.child_mut("operations");
    if let Some(shared) = operations.get("id-ref") {
        return Err(EditError::SharedOperations { resource: id.to_owned(), shared: shared.to_owned() });
    }
    let [name, interval] = ["name", "interval"].map(|name| op.get(name).unwrap_or_default().to_owned());
    let is_same = |own: &Element| {
        own.get("name") == Some(&name)
            && own.get("interval").and_then(crate::duration) == crate::duration(&interval)
    };
    if operations.children.iter().any(is_same) {
        return Err(EditError::DuplicateOperation { resource: id.to_owned(), name, interval });
    }
    operations.children.push(op.with("id", format!("{id}-{name}-{interval}")));
    Ok(())
}
