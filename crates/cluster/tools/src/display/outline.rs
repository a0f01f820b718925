//! Nested lists, the form of all of Pacemaker's text output.

use std::fmt::Write;

/// A line, or a heading with the lines below it.
pub struct Item {
    text: String,
    children: Option<Vec<Item>>,
    has_colon: bool,
}

impl Item {
    pub fn line(text: impl Into<String>) -> Self {
        Self { text: text.into(), children: None, has_colon: false }
    }

    pub fn list(heading: impl Into<String>, children: Vec<Self>) -> Self {
        Self { text: heading.into(), children: Some(children), has_colon: true }
    }

    /// A list whose heading has no colon.
    pub fn line_above(text: impl Into<String>, children: Vec<Self>) -> Self {
        Self { has_colon: false, ..Self::list(text, children) }
    }

    /// A list that is left out if it is empty.
    pub fn list_if_any(heading: impl Into<String>, children: Vec<Self>) -> Option<Self> {
        (!children.is_empty()).then(|| Self::list(heading, children))
    }

    /// The text with indentation and bullets. An item at depth 0 has neither.
    pub fn render(&self, depth: usize) -> String {
        let mut text = String::new();
        self.write(&mut text, depth);
        text
    }

    /// Only the lines, without headings, indentation and bullets.
    pub fn render_plain(&self) -> String {
        match &self.children {
            Some(children) => children.iter().map(Self::render_plain).collect(),
            None => format!("{}\n", self.text),
        }
    }

    fn write(&self, text: &mut String, depth: usize) {
        let bullet = if depth == 0 { "" } else { "* " };
        let colon = if self.has_colon { ":" } else { "" };
        let _ = writeln!(text, "{:1$}{bullet}{2}{colon}", "", depth * 2, self.text);
        self.children.iter().flatten().for_each(|child| child.write(text, depth + 1));
    }
}

/// The words whose conditions hold, as a parenthesised list after a space; nothing if none holds.
pub fn flags(words: &[(bool, &str)]) -> String {
    let words: Vec<&str> = words.iter().filter(|(holds, _)| *holds).map(|(_, word)| *word).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

pub fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
