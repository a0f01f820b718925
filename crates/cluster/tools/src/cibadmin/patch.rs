//! Applies a patch in Pacemaker's format 2, as `crm_diff` prints it.

use cluster_cib::Element;

use super::edit::remove;
use super::xpath::{self, Path};
use crate::daemon::RequestError;
use crate::manager;
use crate::tool::{Failure, exit};

/// A patch addresses comments, and counts them in positions, as if they were elements of this name.
const COMMENT: &str = "comment";

fn failed(why: &str) -> Failure {
    Failure::new(exit::ERROR, format!("Call failed: Application of an update diff failed: {why}"))
}

pub fn apply(cib: &mut Element, patch: &Element) -> Result<(), Failure> {
    if patch.name != "diff" || patch.get("format") != Some("2") {
        return Err(Failure::unsupported("a patch other than <diff format=\"2\">"));
    }
    check_version(cib, patch)?;
    let mut patch = patch.clone();
    comments_to_elements(&mut patch);
    comments_to_elements(cib);
    // A position is that in the result, so elements are placed last, from the first position on.
    let mut placements: Vec<(usize, &Element)> = Vec::new();
    for change in patch.all("change") {
        let position: Option<usize> = change.get("position").and_then(|number| number.parse().ok());
        let place = position.unwrap_or(usize::MAX);
        match change.get("operation").unwrap_or_default() {
            "delete" => resolve(cib, change, position).map_or(Ok(()), |path| remove(cib, &path))?,
            "modify" => {
                let path = resolve(cib, change, None)?;
                modify(xpath::element_mut(cib, &path), change)?;
            }
            "move" => {
                reposition(cib, change, usize::MAX)?;
                placements.push((place, change));
            }
            "create" => placements.push((place, change)),
            other => return Err(failed(&format!("unknown operation `{other}`"))),
        }
    }
    placements.sort_by_key(|(position, _)| *position);
    for (position, change) in placements {
        if change.get("operation") == Some("move") {
            reposition(cib, change, position)?;
            continue;
        }
        let path = resolve(cib, change, None)?;
        let siblings = &mut xpath::element_mut(cib, &path).children;
        let at = position.min(siblings.len());
        siblings.splice(at..at, change.children.iter().cloned());
    }
    elements_to_comments(cib);
    Ok(())
}

fn check_version(cib: &Element, patch: &Element) -> Result<(), Failure> {
    let version = |name: &str| Some(manager::version(patch.child("version")?.child(name)?));
    let (Some(source), Some(target)) = (version("source"), version("target")) else { return Ok(()) };
    let current = manager::version(cib);
    if source > current {
        Err(failed("it is based on a later version of the CIB"))
    } else if source < current || target <= current {
        Err(RequestError::Older.into())
    } else {
        Ok(())
    }
}

/// Follows a change's path, whose steps are `tag` or `tag[@id='ID']`. `position` tells comments apart.
fn resolve(cib: &Element, change: &Element, position: Option<usize>) -> Result<Path, Failure> {
    let text = change.get("path").unwrap_or_default();
    let absent = || failed(&format!("there is no {text}"));
    let mut path = Path::new();
    for step in text.strip_prefix("/cib").ok_or_else(absent)?.split('/').skip(1) {
        let (tag, id) = match step.split_once("[@id='") {
            Some((tag, rest)) => (tag, Some(rest.strip_suffix("']").ok_or_else(absent)?)),
            None => (step, None),
        };
        let mut children = xpath::element(cib, &path).children.iter().enumerate();
        let found = children.position(|(index, child)| {
            child.name == tag
                && id.is_none_or(|id| child.id() == id)
                && (tag != COMMENT || position.is_none_or(|position| index == position))
        });
        path.push(found.ok_or_else(absent)?);
    }
    Ok(path)
}

fn modify(element: &mut Element, change: &Element) -> Result<(), Failure> {
    let list = change.child("change-list").ok_or_else(|| failed("a modification has no <change-list>"))?;
    for attribute in list.all("change-attr") {
        match (attribute.get("name"), attribute.get("operation"), attribute.get("value")) {
            (Some(name), Some("set"), Some(value)) => element.set(name, value),
            (Some(name), Some("unset"), _) => element.remove(name),
            _ => return Err(failed(&format!("invalid {}", attribute.to_string().trim_end()))),
        }
    }
    Ok(())
}

fn reposition(cib: &mut Element, change: &Element, position: usize) -> Result<(), Failure> {
    let path = resolve(cib, change, None)?;
    let (index, parent) = path.split_last().ok_or_else(|| failed("<cib> cannot be moved"))?;
    let siblings = &mut xpath::element_mut(cib, parent).children;
    let moved = siblings.remove(*index);
    siblings.insert(position.min(siblings.len()), moved);
    Ok(())
}

fn comments_to_elements(element: &mut Element) {
    element.children.iter_mut().for_each(comments_to_elements);
    for (before, text) in std::mem::take(&mut element.comments).into_iter().rev() {
        element.children.insert(before.min(element.children.len()), Element::new(COMMENT).with_text(text));
    }
}

fn elements_to_comments(element: &mut Element) {
    for mut child in std::mem::take(&mut element.children) {
        if child.name == COMMENT {
            element.comments.push((element.children.len(), child.text));
        } else {
            elements_to_comments(&mut child);
            element.children.push(child);
        }
    }
}
