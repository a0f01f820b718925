//! `cibadmin`'s commands that create, modify, replace and delete objects.

use cluster_cib::Element;
use cluster_cib::table::{self, Row, Scope};
use support::Support;

use super::xpath::{self, Path};
use crate::daemon::RequestError;
use crate::manager::{self, VERSION_ATTRIBUTES};
use crate::tool::attribute_set::incremented;
use crate::tool::{self, Failure, exit};

/// The part of the CIB that a command is limited to.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    Whole,
    Section(&'a str),
    XPath(&'a str),
}

/// Begins with Pacemaker's words, which scripts look for.
fn missing(what: &str) -> Failure {
    Failure::not_found(format!("Call failed: No such device or address: there is no {what}"))
}

fn describe(element: &Element) -> String {
    element
        .get("id")
        .map_or_else(|| format!("<{}>", element.name), |id| format!("<{} id=\"{id}\">", element.name))
}

impl Target<'_> {
    /// The selected elements, of which there is at least one.
    pub fn require(self, cib: &Element) -> Result<Vec<Path>, Failure> {
        match self {
            Self::Whole => Ok(vec![Path::new()]),
            Self::Section(name) => match xpath::search(cib, &|element| element.name == name) {
                Some(path) => Ok(vec![path]),
                None => Err(missing(&format!("section `{name}`"))),
            },
            Self::XPath(expression) => match xpath::select(cib, expression)? {
                paths if paths.is_empty() => Err(missing(&format!("match for {expression}"))),
                paths => Ok(paths),
            },
        }
    }

    fn first(self, cib: &mut Element) -> Result<&mut Element, Failure> {
        let paths = self.require(cib)?;
        Ok(xpath::element_mut(cib, &paths[0]))
    }

    /// Like [`Self::first`], but adds an optional section that is missing.
    fn first_or_new(self, cib: &mut Element) -> Result<&mut Element, Failure> {
        if let (Self::Section(name), Err(_)) = (self, self.require(cib)) {
            cib.child_mut("configuration").child_mut(name);
        }
        self.first(cib)
    }
}

/// Whether `element` has the tag of `input`, and its id if it has one.
fn is_named_by(element: &Element, input: &Element) -> bool {
    element.name == input.name && input.get("id").is_none_or(|id| element.id() == id)
}

pub fn create(cib: &mut Element, target: Target<'_>, input: &Element) -> Result<(), Failure> {
    if matches!(target, Target::Whole) {
        return Err(Failure::not_found("--create needs --scope or --xpath"));
    }
    let parent = target.first_or_new(cib)?;
    let objects: &[Element] =
        if input.name == parent.name { &input.children } else { std::slice::from_ref(input) };
    for object in objects {
        if parent.children.iter().any(|child| is_named_by(child, object)) {
            return Err(Failure::new(
                exit::EXISTS,
                format!("Call failed: File exists: {}", describe(object)),
            ));
        }
        parent.children.push(object.clone());
    }
    Ok(())
}

pub fn modify(
    cib: &mut Element,
    target: Target<'_>,
    input: &Element,
    may_create: bool,
) -> Result<(), Failure> {
    let scope = if may_create { target.first_or_new(cib)? } else { target.first(cib)? };
    match xpath::search(scope, &|element| is_named_by(element, input)) {
        Some(path) => merge(xpath::element_mut(scope, &path), input),
        None if may_create => scope.children.push(input.clone()),
        None => return Err(missing(&describe(input))),
    }
    Ok(())
}

fn merge(element: &mut Element, input: &Element) {
    for (name, value) in &input.attributes {
        element.set(name, incremented(name, element.get(name), value));
    }
    for new in &input.children {
        match element.children.iter_mut().find(|child| is_named_by(child, new)) {
            Some(child) => merge(child, new),
            None => element.children.push(new.clone()),
        }
    }
}

pub fn replace(
    cib: &mut Element,
    target: Target<'_>,
    input: &Element,
    accepts_older: bool,
) -> Result<(), Failure> {
    match target {
        Target::Whole if input.name == "cib" => return replace_whole(cib, input, accepts_older),
        Target::Section(name) if input.name == "cib" => {
            let paths =
                target.require(input).map_err(|_| missing(&format!("section `{name}` in the input")))?;
            *target.first_or_new(cib)? = xpath::element(input, &paths[0]).clone();
        }
        Target::Section(name) if input.name == name => *target.first_or_new(cib)? = input.clone(),
        Target::XPath(_) => {
            let found = target.first(cib)?;
            if found.name == "cib" {
                return replace_whole(found, input, accepts_older);
            }
            *found = input.clone();
        }
        Target::Whole | Target::Section(_) => {
            let scope = target.first(cib)?;
            let path = xpath::search(scope, &|element| is_named_by(element, input));
            *xpath::element_mut(scope, &path.ok_or_else(|| missing(&describe(input)))?) = input.clone();
        }
    }
    Ok(())
}

/// A running cluster keeps its status and its bookkeeping attributes. A file takes everything.
fn replace_whole(cib: &mut Element, input: &Element, accepts_older: bool) -> Result<(), Failure> {
    if input.name != "cib" || input.child("configuration").is_none() {
        return Err(Failure::new(exit::CONFIG, "expected a <cib> with a <configuration>"));
    }
    let is_older = manager::version(input)[..2] < manager::version(cib)[..2];
    match (is_older, accepts_older) {
        (true, false) => return Err(RequestError::Older.into()),
        (true, true) => tool::warn("the file has an older epoch than the configuration that it replaces"),
        (false, _) => {}
    }
    if manager::file().is_some() {
        *cib = input.clone();
        cib.child_mut("status");
        return Ok(());
    }
    let is_record = |name: &str| {
        let support = table::find(Scope::Attribute("cib"), name).map(Row::support);
        matches!(support, Some(Support::Implemented | Support::NoEffect(_)))
    };
    cib.attributes.retain(|(name, _)| is_record(name));
    let is_taken = |name: &str| {
        !is_record(name) || !is_older && [VERSION_ATTRIBUTES[0], "validate-with"].contains(&name)
    };
    for (name, value) in input.attributes.iter().filter(|(name, _)| is_taken(name)) {
        cib.set(name, value);
    }
    let status = cib.child("status").cloned();
    cib.children =
        input.children.iter().filter(|child| child.name != "status").cloned().chain(status).collect();
    Ok(())
}

/// Deletes the first element that has the tag and all attributes of `input`. It is no error if there is none.
pub fn delete(cib: &mut Element, target: Target<'_>, input: &Element) -> Result<(), Failure> {
    let scope = target.first(cib)?;
    let objects: &[Element] =
        if input.name == scope.name { &input.children } else { std::slice::from_ref(input) };
    for object in objects {
        let is_match = |element: &Element| {
            element.name == object.name
                && object.attributes.iter().all(|(name, value)| element.get(name) == Some(value))
        };
        xpath::search(scope, &is_match).map_or(Ok(()), |path| remove(scope, &path))?;
    }
    Ok(())
}

pub fn delete_selected(cib: &mut Element, expression: &str, is_for_all: bool) -> Result<(), Failure> {
    let mut paths = xpath::select(cib, expression)?;
    paths.truncate(if is_for_all { usize::MAX } else { 1 });
    // Removing the last one first keeps the other paths valid.
    paths.iter().rev().try_for_each(|path| remove(cib, path))
}

pub fn remove(root: &mut Element, path: &[usize]) -> Result<(), Failure> {
    let (index, parent) = path
        .split_last()
        .ok_or_else(|| Failure::usage(format!("<{}> itself cannot be deleted", root.name)))?;
    xpath::element_mut(root, parent).children.remove(*index);
    Ok(())
}

/// A running cluster keeps its status, so that it stops the resources as orphans.
pub fn erase(cib: &mut Element) {
    *cib.child_mut("configuration") = std::mem::take(cluster_cib::empty().child_mut("configuration"));
    if manager::file().is_some() {
        cib.child_mut("status").children.clear();
    }
    raise(cib, "admin_epoch");
}

pub fn raise(cib: &mut Element, counter: &str) {
    cib.set(counter, incremented("", cib.get(counter), "++"));
}
