//! XML without text between the tags: all that a CIB has.

use std::fmt;

/// Nesting of elements, as in libxml2: much of what is done with them is recursive.
const DEPTH_MAX: usize = 256;

/// An element with everything in it.
#[derive(Clone, Debug, Default, Eq)]
pub struct Element {
    /// Its tag.
    pub name: String,
    /// In the order they are written.
    pub attributes: Vec<(String, String)>,
    /// The same.
    pub children: Vec<Self>,
    /// Byte offset in the text it was read from, else 0. Comparisons ignore it.
    pub offset: usize,
}

impl PartialEq for Element {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.attributes, &self.children) == (&other.name, &other.attributes, &other.children)
    }
}

/// Why a text is not taken.
#[derive(Debug)]
pub struct NotXml {
    reason: String,
    /// Where, from 1.
    pub line: u32,
}

impl fmt::Display for NotXml {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for NotXml {}

impl Element {
    /// One with nothing in it.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// Reads a document.
    ///
    /// # Errors
    /// If it is none.
    pub fn parse(text: &str) -> Result<Self, NotXml> {
        let document = roxmltree::Document::parse(text)
            .map_err(|why| NotXml { reason: why.to_string(), line: why.pos().row })?;
        if let Some(deep) = document.descendants().find(|node| node.ancestors().nth(DEPTH_MAX).is_some()) {
            let reason = format!("elements are nested more than {DEPTH_MAX} deep");
            return Err(NotXml { reason, line: document.text_pos_at(deep.range().start).row });
        }
        Ok(Self::from_node(document.root_element()))
    }

    fn from_node(node: roxmltree::Node<'_, '_>) -> Self {
        Self {
            name: node.tag_name().name().to_owned(),
            attributes: node.attributes().map(|a| (a.name().to_owned(), a.value().to_owned())).collect(),
            children: node.children().filter(|child| child.is_element()).map(Self::from_node).collect(),
            offset: node.range().start,
        }
    }

    /// The same with an attribute more.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.set(name, value);
        self
    }

    /// An attribute's value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Its `id`; one without has none.
    pub fn id(&self) -> &str {
        self.get("id").unwrap_or_default()
    }

    /// Gives an attribute this value.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        match self.attributes.iter_mut().find(|(own, _)| own == name) {
            Some((_, old)) => *old = value.into(),
            None => self.attributes.push((name.to_owned(), value.into())),
        }
    }

    /// The children of this name.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The first child of this name.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The first child of this name, which is made if there is none.
    pub fn child_mut(&mut self, name: &str) -> &mut Self {
        let at = self.children.iter().position(|child| child.name == name).unwrap_or_else(|| {
            self.children.push(Self::new(name));
            self.children.len() - 1
        });
        &mut self.children[at]
    }

    /// This one and everything in it.
    pub fn descendants(&self) -> Vec<&Self> {
        let mut found = vec![self];
        let mut next = 0;
        while next < found.len() {
            found.extend(&found[next].children);
            next += 1;
        }
        found
    }

    /// Names and values of the `<nvpair>`s in its children of this name, of which the first to name something counts.
    pub fn pairs<'a>(&'a self, set: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.all(set)
            .flat_map(|set| set.all("nvpair"))
            .filter_map(|pair| Some((pair.get("name")?, pair.get("value")?)))
    }

    /// One of those values.
    pub fn pair<'a>(&'a self, set: &'a str, name: &str) -> Option<&'a str> {
        self.pairs(set).find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Sets one of those values, or forgets it.
    pub fn set_pair(&mut self, set: &str, name: &str, value: Option<&str>) {
        let id = format!("{}-{set}", self.id());
        let set = self.child_mut(set);
        if set.get("id").is_none() {
            set.set("id", id);
        }
        let id = format!("{}-{name}", set.id());
        set.children.retain(|pair| pair.get("name") != Some(name));
        if let Some(value) = value {
            set.children.push(Self::new("nvpair").with("id", id).with("name", name).with("value", value));
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        write!(f, "{:1$}<{2}", "", depth * 2, self.name)?;
        for (name, value) in &self.attributes {
            let escapes = [
                ('&', "&amp;"),
                ('<', "&lt;"),
                ('>', "&gt;"),
                ('"', "&quot;"),
                ('\n', "&#10;"),
                ('\t', "&#9;"),
            ];
            let value =
                escapes.iter().fold(value.clone(), |text, (plain, escape)| text.replace(*plain, escape));
            write!(f, " {name}=\"{value}\"")?;
        }
        if self.children.is_empty() {
            return f.write_str("/>\n");
        }
        f.write_str(">\n")?;
        self.children.iter().try_for_each(|child| child.write(f, depth + 1))?;
        writeln!(f, "{:1$}</{2}>", "", depth * 2, self.name)
    }
}

/// As `cibadmin -Q` prints it.
impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}
