//! The objects that an edit has changed. It can be applied to a configuration in which others have changed since.

use std::collections::{BTreeMap, BTreeSet};

use super::edit::replace_selected;
use super::objects::{name_of, objects, shape};
use crate::element::Element;
use crate::error::EditError;

/// A node and a resource may have the same name.
fn objects_by_name(cib: &Element) -> BTreeMap<String, Vec<Element>> {
    let mut named: BTreeMap<String, Vec<Element>> = BTreeMap::new();
    for object in cib.all("configuration").flat_map(objects) {
        named.entry(name_of(&object).to_owned()).or_default().push(object);
    }
    named
}

pub struct Revision {
    /// What each changed name stood for before the edit. A new name stood for nothing.
    former: BTreeMap<String, Vec<Element>>,
    /// The changed objects that still exist.
    statements: Vec<Element>,
}

impl Revision {
    pub fn between(before: &Element, after: &Element) -> Self {
        let mut old = objects_by_name(before);
        let new = objects_by_name(after);
        let changed: BTreeSet<String> =
            old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).cloned().collect();
        let mut statements: Vec<Element> = after.all("configuration").flat_map(objects).collect();
        statements.retain(|object| changed.contains(name_of(object)));
        let with_objects = |name: String| {
            let objects = old.remove(&name).unwrap_or_default();
            (name, objects)
        };
        Self { former: changed.into_iter().map(with_objects).collect(), statements }
    }

    /// # Errors
    /// If another change has touched one of the same objects, or as [`replace_selected`]. Nothing has changed then.
    pub fn apply(&self, cib: &mut Element) -> Result<(), EditError> {
        let present = objects_by_name(cib);
        let shapes =
            |all: &[Element]| Vec::from_iter(all.iter().map(|object| shape(object, &BTreeSet::new())));
        for (name, former) in &self.former {
            if shapes(former) != shapes(present.get(name).map_or(&[], Vec::as_slice)) {
                return Err(EditError::ChangedMeanwhile(name.clone()));
            }
        }
        replace_selected(cib, &Vec::from_iter(self.former.keys().cloned()), self.statements.clone())
    }
}
