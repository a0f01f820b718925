//! Finds, sets and deletes the `<nvpair>`s of one element, as `crm_attribute` and `crm_resource` do.

use cluster_cib::Element;

use super::{Failure, exit};

/// Which `<nvpair>`s of an element are meant. A criterion that is `None` matches all.
#[derive(Clone, Copy)]
pub struct Selector<'a> {
    /// The tag of the sets, such as `meta_attributes`.
    pub tag: &'a str,
    pub set_id: Option<&'a str>,
    pub id: Option<&'a str>,
    pub name: Option<&'a str>,
}

/// What [`Selector::update`] has written.
pub struct Updated {
    pub id: String,
    /// The id of the set, if the pair is new.
    pub set_id: Option<String>,
}

impl Selector<'_> {
    /// The index of each match's set in `owner`, and of the match in that set.
    fn positions(&self, owner: &Element) -> Vec<(usize, usize)> {
        let is_set = |set: &Element| set.name == self.tag && self.set_id.is_none_or(|id| set.id() == id);
        let is_pair = |pair: &Element| {
            pair.name == "nvpair"
                && self.id.is_none_or(|id| pair.id() == id)
                && self.name.is_none_or(|name| pair.get("name") == Some(name))
        };
        let mut found: Vec<(usize, usize)> = Vec::new();
        for (at, set) in owner.children.iter().enumerate().filter(|(_, set)| is_set(set)) {
            found.extend(
                (0..set.children.len())
                    .filter(|index| is_pair(&set.children[*index]))
                    .map(|index| (at, index)),
            );
        }
        found
    }

    pub fn find<'e>(&self, owner: &'e Element) -> Vec<&'e Element> {
        self.positions(owner).into_iter().map(|(set, pair)| &owner.children[set].children[pair]).collect()
    }

    fn only(&self, owner: &Element) -> Result<Option<(usize, usize)>, Failure> {
        let positions = self.positions(owner);
        if positions.len() < 2 {
            return Ok(positions.first().copied());
        }
        let describe = |pair: &Element| {
            format!("\n  Value: {} \t(id={})", pair.get("value").unwrap_or_default(), pair.id())
        };
        let matches: String = self.find(owner).into_iter().map(describe).collect();
        let name = self.name.unwrap_or_default();
        Err(Failure::new(
            exit::MULTIPLE,
            format!("Multiple attributes match name={name}; choose one by its id with -i{matches}"),
        ))
    }

    /// Sets the only match, or adds a pair to the selected set, or else to the one called `default_set_id`.
    pub fn update(&self, owner: &mut Element, default_set_id: &str, value: &str) -> Result<Updated, Failure> {
        if let Some((set, pair)) = self.only(owner)? {
            let pair = &mut owner.children[set].children[pair];
            pair.set("value", incremented("value", pair.get("value"), value));
            return Ok(Updated { id: pair.id().to_owned(), set_id: None });
        }
        let name = self.name.ok_or_else(|| Failure::usage("a new attribute needs a name"))?;
        let set_id = self.set_id.unwrap_or(default_set_id);
        let id = self.id.map_or_else(|| xml_id(&format!("{set_id}-{name}")), str::to_owned);
        let found = owner.children.iter().position(|set| set.name == self.tag && set.id() == set_id);
        let at = found.unwrap_or(owner.children.len());
        owner.children.extend(found.is_none().then(|| Element::new(self.tag).with("id", set_id)));
        let pairs = &mut owner.children[at].children;
        let pair = Element::new("nvpair").with("id", &id).with("name", name);
        pairs.push(pair.with("value", incremented("value", None, value)));
        Ok(Updated { id, set_id: Some(set_id.to_owned()) })
    }

    /// Removes the only match, if there is one, and returns it.
    pub fn delete(&self, owner: &mut Element) -> Result<Option<Element>, Failure> {
        Ok(self.only(owner)?.map(|(set, pair)| owner.children[set].children.remove(pair)))
    }
}

/// Replaces the characters that an XML ID cannot have.
pub fn xml_id(text: &str) -> String {
    text.replace(|c: char| !c.is_alphanumeric() && !"_-.".contains(c), ".")
}

/// The amount that `new` adds, if it has the form `NAME++` or `NAME+=N`.
pub fn increment(name: &str, new: &str) -> Option<i64> {
    match new.strip_prefix(name)? {
        "++" => Some(1),
        rest => rest.strip_prefix("+=")?.parse().ok(),
    }
}

/// `new`, or the sum that it stands for. A value that is no number counts as 0.
pub fn incremented(name: &str, old: Option<&str>, new: &str) -> String {
    let Some(amount) = increment(name, new) else { return new.to_owned() };
    let old: i64 = old
        .and_then(|old| {
            old.parse().ok().or(cluster_model::Score::parse(old).map(|score| score.value().into()))
        })
        .unwrap_or_default();
    old.saturating_add(amount).to_string()
}
