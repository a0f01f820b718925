//! corosync.conf's form: a line opens a section (`name {`), ends one (`}`), sets something (`key: value`) or is a comment.

use conf::{Diagnostic, FileId, Sources, Span};

/// Nesting of sections: dropping them is recursive.
const DEPTH_MAX: usize = 32;

/// A section with everything in it.
#[derive(Debug, Default)]
pub struct Section {
    /// Empty for the file itself.
    pub name: String,
    /// The line that opens it.
    pub span: Span,
    settings: Vec<Setting>,
    sections: Vec<Self>,
}

/// `key: value`.
#[derive(Debug)]
struct Setting {
    key: String,
    value: String,
    /// Of the value.
    span: Span,
}

impl Section {
    /// The sections of this name, in order.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.sections.iter().filter(move |section| section.name == name)
    }

    /// All sections, in order.
    pub fn sections(&self) -> &[Self] {
        &self.sections
    }

    /// Whatever is set here, and where its value stands.
    pub fn keys(&self) -> impl Iterator<Item = (&str, Span)> {
        self.settings.iter().map(|setting| (setting.key.as_str(), setting.span))
    }

    /// What was said last of a key: the value, and where it stands.
    pub fn value(&self, key: &str) -> Option<(&str, Span)> {
        let found = self.settings.iter().rev().find(|setting| setting.key == key)?;
        Some((&found.value, found.span))
    }

    /// A value that has to be something.
    ///
    /// # Errors
    /// If it is not `expected`.
    pub fn read<T: std::str::FromStr>(&self, key: &str, expected: &str) -> Result<Option<T>, Diagnostic> {
        let Some((value, span)) = self.value(key) else { return Ok(None) };
        let read = value.parse().map_err(|_| {
            Diagnostic::error(format!("`{key}: {value}` cannot be"), span, format!("{expected} is expected"))
        })?;
        Ok(Some(read))
    }

    /// `yes`, `on` and `1`, or their opposites.
    ///
    /// # Errors
    /// If it is neither.
    pub fn switch(&self, key: &str) -> Result<Option<bool>, Diagnostic> {
        match self.value(key) {
            None => Ok(None),
            Some(("yes" | "on" | "1", _)) => Ok(Some(true)),
            Some(("no" | "off" | "0", _)) => Ok(Some(false)),
            Some((value, span)) => {
                Err(Diagnostic::error(format!("`{key}: {value}` cannot be"), span, "yes or no is expected"))
            }
        }
    }
}

/// Reads a whole file, as a section without a name.
///
/// # Errors
/// The first line that is none of those.
pub fn parse(sources: &Sources, file: FileId) -> Result<Section, Diagnostic> {
    let mut open = vec![Section::default()];
    let mut at = 0;
    for line in sources.text(file).split_inclusive('\n') {
        let start = at + (line.len() - line.trim_start().len());
        at += line.len();
        let text = line.trim();
        let span = Span { file, start, end: start + text.len() };
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if let Some((name, _)) = text.split_once('{') {
            if open.len() > DEPTH_MAX {
                return Err(Diagnostic::error("sections are nested too deeply", span, "a `}` is missing"));
            }
            open.push(Section { name: name.trim().to_owned(), span, ..Section::default() });
        } else if let Some((key, value)) = text.split_once(':') {
            let value = value.trim();
            let span = Span { start: span.end - value.len(), ..span };
            let setting = Setting { key: key.trim().to_owned(), value: value.to_owned(), span };
            open.last_mut().expect("the file itself stays open").settings.push(setting);
        } else if text.starts_with('}') && open.len() > 1 {
            let section = open.pop().expect("more than one");
            open.last_mut().expect("the file itself stays open").sections.push(section);
        } else {
            let expected = "`name {`, `key: value` or `}` is expected";
            return Err(Diagnostic::error("a line that says nothing", span, expected));
        }
    }
    match open.len() {
        1 => Ok(open.remove(0)),
        _ => {
            let span = open[open.len() - 1].span;
            Err(Diagnostic::error("a section without an end", span, "its `}` is missing"))
        }
    }
}
