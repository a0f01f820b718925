//! XML without text between the tags: all that a CIB has.

use std::fmt;

use xml_escape::{Style, escape};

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
    /// The comments in it, each with the number of children before it. Comparisons ignore them.
    pub comments: Vec<(usize, String)>,
    /// Text to write between its tags, for the tools' XML output. Parsing leaves it empty.
    pub text: String,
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

    /// Reads a file as people save it: with a byte order mark, CRLF, or comments in any encoding.
    ///
    /// # Errors
    /// It is no document, or an attribute's value is in an encoding that it does not declare.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NotXml> {
        let declaration = bytes.split(|byte| *byte == b'>').next().unwrap_or_default();
        let declaration = String::from_utf8_lossy(declaration).to_ascii_lowercase();
        let is_latin_1 = declaration.starts_with("<?xml")
            && declaration.split(['"', '\'']).any(|word| ["iso-8859-1", "latin1"].contains(&word));
        let text: String =
            if is_latin_1 { bytes.iter().copied().map(char::from).collect() } else { conf::decode(bytes) };
        // The XML declaration is valid only at the very start.
        let start = text.len() - text.trim_start().len();
        let skipped = text[..start].matches('\n').count() as u32;
        let text = &text[start..];
        let root = Self::parse(text).map_err(|why| NotXml { line: why.line + skipped, ..why })?;
        if str::from_utf8(bytes).is_ok() {
            return Ok(root);
        }
        for element in root.descendants() {
            let is_damaged =
                |(name, value): &&(String, String)| name != "description" && value.contains(conf::NOT_UTF8);
            if let Some((name, _)) = element.attributes.iter().find(is_damaged) {
                let line = text[..element.offset].matches('\n').count() as u32 + 1 + skipped;
                let reason =
                    format!("line {line}: `{name}` of {} is not UTF-8: save the file as UTF-8", element.name);
                return Err(NotXml { reason, line });
            }
        }
        Ok(root)
    }

    fn from_node(node: roxmltree::Node<'_, '_>) -> Self {
        let mut children = Vec::new();
        let mut comments = Vec::new();
        for child in node.children() {
            if child.is_element() {
                children.push(Self::from_node(child));
            } else if child.is_comment() {
                comments.push((children.len(), child.text().unwrap_or_default().to_owned()));
            }
        }
        Self {
            name: node.tag_name().name().to_owned(),
            attributes: node.attributes().map(|a| (a.name().to_owned(), a.value().to_owned())).collect(),
            children,
            comments,
            text: String::new(),
            offset: node.range().start,
        }
    }

    /// The same with an attribute more.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.set(name, value);
        self
    }

    /// This element with text as its only content.
    #[must_use]
    pub fn with_text(self, text: impl Into<String>) -> Self {
        Self { text: text.into(), ..self }
    }

    /// This element with further children.
    #[must_use]
    pub fn with_children(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children);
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

    /// Removes an attribute.
    pub fn remove(&mut self, name: &str) {
        self.attributes.retain(|(own, _)| own != name);
    }

    /// Whether it is a primitive, a group or a clone.
    pub fn is_resource(&self) -> bool {
        ["primitive", "group", "clone", "master"].contains(&self.name.as_str())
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

    /// Sets one of those values, or forgets it. Sets that depend on a rule or belong to another element stay as they are.
    pub fn set_pair(&mut self, tag: &str, name: &str, value: Option<&str>) {
        let is_plain =
            |set: &Self| set.name == tag && set.get("id-ref").is_none() && set.child("rule").is_none();
        let is_named = |pair: &Self| pair.name == "nvpair" && pair.get("name") == Some(name);
        let mut is_set = false;
        for set in self.children.iter_mut().filter(|set| is_plain(set)) {
            set.children.retain(|pair| !is_named(pair) || value.is_some() && pair.get("id-ref").is_none());
            for pair in set.children.iter_mut().filter(|pair| is_named(pair)) {
                pair.set("value", value.unwrap_or_default());
                is_set = true;
            }
        }
        let has_references =
            self.all(tag).flat_map(Self::descendants).any(|inner| inner.get("id-ref").is_some());
        let Some(value) = value.filter(|_| !is_set || has_references) else { return };
        // A referenced set or pair may have the same name, so the new value needs a set that outranks it.
        let outranks = |set: &Self| set.get("score") == Some("INFINITY");
        let found = self.children.iter().position(|set| is_plain(set) && (!has_references || outranks(set)));
        let at = found.unwrap_or_else(|| {
            let id = if self.name == "node" {
                format!("nodes-{}", self.id())
            } else {
                format!("{}-{tag}", self.id())
            };
            let set = Self::new(tag).with("id", id);
            let at: usize = if has_references { 0 } else { self.children.len() };
            self.children.insert(at, if has_references { set.with("score", "INFINITY") } else { set });
            at
        });
        let set = &mut self.children[at];
        if !set.children.iter().any(is_named) {
            let id = format!("{}-{name}", set.id());
            set.children.push(Self::new("nvpair").with("id", id).with("name", name).with("value", value));
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        write!(f, "{:1$}<{2}", "", depth * 2, self.name)?;
        for (name, value) in &self.attributes {
            write!(f, " {name}=\"{}\"", escape(value, Style::Attribute))?;
        }
        if !self.text.is_empty() {
            return writeln!(f, ">{}</{}>", escape(&self.text, Style::Text), self.name);
        }
        if self.children.is_empty() && self.comments.is_empty() {
            return f.write_str("/>\n");
        }
        f.write_str(">\n")?;
        let mut comments = self.comments.iter().peekable();
        for at in 0..=self.children.len() {
            let child = self.children.get(at);
            while let Some((_, comment)) = comments.next_if(|(before, _)| *before <= at || child.is_none()) {
                writeln!(f, "{:1$}<!--{comment}-->", "", depth * 2 + 2)?;
            }
            child.map_or(Ok(()), |child| child.write(f, depth + 1))?;
        }
        writeln!(f, "{:1$}</{2}>", "", depth * 2, self.name)
    }
}

/// As `cibadmin -Q` prints it.
impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}
