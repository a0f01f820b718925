//! The changes that `crm resource` and `crm node` make.

use cluster_manager_api::{Adjustment, Move};

use crate::error::EditError;
use crate::{Element, crm};

/// The resource, group or clone of this name.
///
/// # Errors
/// There is none.
pub fn find_resource<'a>(cib: &'a mut Element, id: &str) -> Result<&'a mut Element, EditError> {
    crm::find_mut(section(cib, "resources"), id).ok_or_else(|| EditError::NoResource(id.to_owned()))
}

/// Lists a node of the membership in `<nodes>`, and returns whether it was missing. A node that has replaced another under
/// the same id takes over its entry, with the attributes.
pub fn enter_node(cib: &mut Element, id: u32, name: &str) -> bool {
    let nodes = section(cib, "nodes");
    if nodes.all("node").any(|node| node.get("uname") == Some(name)) {
        return false;
    }
    let id = id.to_string();
    match nodes.children.iter_mut().find(|node| node.id() == id) {
        Some(replaced) => replaced.set("uname", name),
        None => nodes.children.push(Element::new("node").with("id", id).with("uname", name)),
    }
    true
}

/// Applies `adjustment` to the CIB of a cluster of `nodes`.
///
/// # Errors
/// It names a resource, node or role that does not exist. `cib` is unchanged then.
pub fn adjust(cib: &mut Element, adjustment: &Adjustment, nodes: &[String]) -> Result<(), EditError> {
    let no_node = |node: &str| EditError::NoNode(node.to_owned());
    match adjustment {
        Adjustment::TargetRole(_, Some(role)) if crate::value::role(role).is_none() => {
            return Err(EditError::InvalidRole(role.clone()));
        }
        Adjustment::TargetRole(id, role) => {
            set_meta(find_resource(cib, id)?, "target-role", role.as_deref());
        }
        Adjustment::Managed(id, is_managed) => {
            set_meta(find_resource(cib, id)?, "is-managed", Some(&is_managed.to_string()));
        }
        Adjustment::Move(_, Some(Move::To(node) | Move::From(node))) if !nodes.contains(node) => {
            return Err(no_node(node));
        }
        Adjustment::Move(id, place) => {
            find_resource(cib, id)?;
            replace_move(&mut section(cib, "constraints").children, id, place.as_ref());
        }
        Adjustment::Standby(name, is_on) => {
            let node = section(cib, "nodes").children.iter_mut().find(|node| node.get("uname") == Some(name));
            let value = if *is_on { "on" } else { "off" };
            node.ok_or_else(|| no_node(name))?.set_pair("instance_attributes", "standby", Some(value));
        }
    }
    crate::repair(cib);
    Ok(())
}

/// A member's own value overrides that of its group or clone, so one that differs is removed.
fn set_meta(resource: &mut Element, name: &str, value: Option<&str>) {
    fn align_members(resource: &mut Element, name: &str, value: &str) {
        for member in resource.children.iter_mut().filter(|child| child.is_resource()) {
            if member.pair("meta_attributes", name).is_some_and(|own| own != value) {
                member.set_pair("meta_attributes", name, None);
            }
            align_members(member, name, value);
        }
    }
    resource.set_pair("meta_attributes", name, value);
    value.inspect(|value| align_members(resource, name, value));
}

fn section<'a>(cib: &'a mut Element, name: &str) -> &'a mut Element {
    cib.child_mut("configuration").child_mut(name)
}

fn replace_move(constraints: &mut Vec<Element>, id: &str, place: Option<&Move>) {
    let prefer = format!("cli-prefer-{id}");
    let ban = format!("cli-ban-{id}-on-");
    // A constraint that was made for a clone's primitive has the primitive in its id, and the clone in `rsc`.
    let is_cleared =
        |own: &Element| place.is_none() && own.id().starts_with("cli-") && own.get("rsc") == Some(id);
    constraints.retain(|own| own.id() != prefer && !own.id().starts_with(&ban) && !is_cleared(own));
    let (name, score, node) = match place {
        Some(Move::To(node)) => (prefer, "INFINITY", node),
        Some(Move::From(node)) => (ban + node, "-INFINITY", node),
        None => return,
    };
    constraints.push(
        Element::new("rsc_location").with("id", name).with("rsc", id).with("score", score).with("node", node),
    );
}
