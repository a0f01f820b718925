//! The words of crm shell: a statement a line, which a backslash at its end continues.

mod read;
mod show;
mod survey;

use crate::element::Element;

pub use read::read;
pub use show::{quoted, show};
pub use survey::{Statement, survey};

/// How a child of `<configuration>` is called that has such elements, and whether the element is that child's own set of values.
const SECTIONS: &[(&str, &str)] = &[
    ("node", "nodes"),
    ("primitive", "resources"),
    ("group", "resources"),
    ("clone", "resources"),
    ("master", "resources"),
    ("rsc_location", "constraints"),
    ("rsc_colocation", "constraints"),
    ("rsc_order", "constraints"),
    ("cluster_property_set", "crm_config"),
    ("rsc_defaults", "rsc_defaults"),
    ("op_defaults", "op_defaults"),
];

/// Puts statements into a CIB: each replaces what has its name, but options are added to those there are.
///
/// # Errors
/// A group or clone of something that there is not, or that is in another one.
pub fn update(cib: &mut Element, statements: Vec<Element>) -> Result<(), String> {
    let configuration = cib.child_mut("configuration");
    for mut statement in statements {
        in_old_words(&mut statement);
        let section = SECTIONS.iter().find(|(name, _)| *name == statement.name).map(|(_, section)| *section);
        let section = configuration.child_mut(section.expect("`read` makes no others"));
        match statement.name.as_str() {
            "cluster_property_set" => merge(section, "cluster_property_set", &statement),
            "rsc_defaults" | "op_defaults" => {
                statement.children.iter().for_each(|set| merge(section, "meta_attributes", set));
            }
            "node" => {
                match section.children.iter_mut().find(|node| node.get("uname") == statement.get("uname")) {
                    Some(there) => there.children = statement.children,
                    None => section.children.push(statement),
                }
            }
            _ => {
                take_in(section, &mut statement)?;
                put(section, statement);
            }
        }
    }
    Ok(())
}

/// Roles by the names that every Pacemaker knows: those before 2.1 refuse a configuration with the new ones.
fn in_old_words(element: &mut Element) {
    for (name, value) in &mut element.attributes {
        if name.ends_with("role") {
            match value.as_str() {
                "Promoted" => *value = "Master".to_owned(),
                "Unpromoted" => *value = "Slave".to_owned(),
                _ => {}
            }
        }
    }
    element.children.iter_mut().for_each(in_old_words);
}

fn merge(section: &mut Element, set: &str, new: &Element) {
    let there = section.child_mut(set);
    if there.get("id").is_none() {
        there.set("id", new.id());
    }
    let id = there.id().to_owned();
    for pair in &new.children {
        let name = pair.get("name").unwrap_or_default();
        let pair = pair.clone().with("id", format!("{id}-{name}"));
        match there.children.iter_mut().find(|old| old.get("name") == Some(name)) {
            Some(old) => *old = pair,
            None => there.children.push(pair),
        }
    }
}

/// Groups and clones have names of what is in them until here.
fn take_in(section: &mut Element, statement: &mut Element) -> Result<(), String> {
    for at in 0..statement.children.len() {
        if statement.children[at].name != MEMBER {
            continue;
        }
        let id = statement.children[at].id().to_owned();
        let free = section.children.iter().position(|child| child.id() == id);
        // What is in the one that is replaced is free, too.
        let own = section.children.iter_mut().find(|child| child.id() == statement.id());
        let own = own.and_then(|own| {
            let at = own.children.iter().position(|child| child.id() == id)?;
            Some(own.children.remove(at))
        });
        let member = own.or_else(|| free.map(|at| section.children.remove(at)));
        statement.children[at] = member.ok_or_else(|| {
            format!("{}: there is no resource `{id}` that is free to be in it", statement.id())
        })?;
    }
    Ok(())
}

/// Replaces what has the same name, wherever that is.
fn put(section: &mut Element, statement: Element) {
    let mut places = section.children.iter_mut();
    let old = places.find_map(|child| find_mut(child, statement.id()));
    match old {
        Some(old) => {
            // What was in a group, and is not any more, goes on by itself.
            let old = std::mem::replace(old, statement);
            let is_resource = |child: &Element| ["primitive", "group"].contains(&child.name.as_str());
            section.children.extend(old.children.into_iter().filter(is_resource));
        }
        None => section.children.push(statement),
    }
}

/// The resource of this name, wherever in this element it is.
pub fn find_mut<'a>(element: &'a mut Element, id: &str) -> Option<&'a mut Element> {
    if element.id() == id && (element.is_resource() || element.name.starts_with("rsc_")) {
        return Some(element);
    }
    element.children.iter_mut().find_map(|child| find_mut(child, id))
}

/// Removes resources, constraints and nodes, with the constraints that name them.
///
/// # Errors
/// There is none of such a name, and nothing has changed.
pub fn delete(cib: &mut Element, ids: &[&str]) -> Result<(), String> {
    let mut changed = cib.clone();
    let configuration = changed.child_mut("configuration");
    for id in ids {
        let is_it = |element: &Element| {
            element.id() == *id || element.name == "node" && element.get("uname") == Some(id)
        };
        let mut found = false;
        for section in ["nodes", "resources", "constraints"] {
            let section = configuration.child_mut(section);
            let before = section.children.len();
            section.children.retain(|child| !is_it(child));
            found |= section.children.len() != before;
            // A group goes on with what is left in it; one of nothing goes, and so does a clone.
            for child in &mut section.children {
                let before = child.children.len();
                child
                    .children
                    .retain(|inner| !(["primitive", "group"].contains(&inner.name.as_str()) && is_it(inner)));
                found |= child.children.len() != before;
            }
            section.children.retain(|child| {
                let is_container = ["group", "clone", "master"].contains(&child.name.as_str());
                !is_container
                    || child
                        .children
                        .iter()
                        .any(|inner| ["primitive", "group"].contains(&inner.name.as_str()))
            });
        }
        if !found {
            return Err(format!("there is no `{id}`"));
        }
    }
    let resources = configuration.child_mut("resources").clone();
    let there: Vec<&str> = resources.descendants().into_iter().map(Element::id).collect();
    configuration.child_mut("constraints").children.retain(|constraint| {
        let named = ["rsc", "with-rsc", "first", "then"].into_iter().filter_map(|name| constraint.get(name));
        named.into_iter().all(|resource| there.contains(&resource))
    });
    *cib = changed;
    Ok(())
}

/// In a group or clone that has just been read: the name of what is to be there.
const MEMBER: &str = "member";
