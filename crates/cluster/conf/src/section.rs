//! corosync.conf's form: a line opens a section (`name {`), ends one (`}`), sets something (`key: value`) or is a comment.

use conf::{Diagnostic, FileId, NOT_UTF8, Sources, Span};

/// Nesting of sections: dropping them is recursive.
const DEPTH_MAX: usize = 32;

/// A section with everything in it.
#[derive(Clone, Debug, Default)]
pub struct Section {
    /// Empty for the file itself.
    pub name: String,
    /// The line that opens it.
    pub span: Span,
    settings: Vec<Setting>,
    sections: Vec<Self>,
}

/// `key: value`.
#[derive(Clone, Debug)]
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

    /// The sections of this name as one, as Corosync reads a section that is repeated. Empty if there is none.
    pub fn merged(&self, name: &str) -> Self {
        let mut merged = Self { name: name.to_owned(), ..Self::default() };
        for (index, section) in self.all(name).enumerate() {
            if index == 0 {
                merged.span = section.span;
            }
            merged.settings.extend_from_slice(&section.settings);
            merged.sections.extend_from_slice(&section.sections);
        }
        merged
    }

    /// All sections, in order.
    pub fn sections(&self) -> &[Self] {
        &self.sections
    }

    /// Each key with its value, and where the value stands.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str, Span)> {
        self.settings.iter().map(|setting| (setting.key.as_str(), setting.value.as_str(), setting.span))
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
        let read = without_comment(value).parse().map_err(|_| {
            Diagnostic::error(format!("`{key}: {value}` cannot be"), span, format!("{expected} is expected"))
        })?;
        Ok(Some(read))
    }

    /// `yes`, `on` and `1`, or their opposites.
    ///
    /// # Errors
    /// If it is neither.
    pub fn switch(&self, key: &str) -> Result<Option<bool>, Diagnostic> {
        match self.value(key).map(|(value, span)| (without_comment(value), span)) {
            None => Ok(None),
            Some(("yes" | "on" | "1", _)) => Ok(Some(true)),
            Some(("no" | "off" | "0", _)) => Ok(Some(false)),
            Some((value, span)) => {
                Err(Diagnostic::error(format!("`{key}: {value}` cannot be"), span, "yes or no is expected"))
            }
        }
    }
}

/// Corosync 1 ignores what follows a number, so its files have comments there.
fn without_comment(text: &str) -> &str {
    text.split('#').next().unwrap_or(text).trim()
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
        let code = without_comment(text);
        if code.contains(NOT_UTF8) {
            return Err(Diagnostic::error(
                "bytes that are not UTF-8 outside a comment",
                span,
                "save the file as UTF-8",
            ));
        }
        let is_alone = |rest: &str| {
            let expected = "put each `name {`, `key: value` and `}` on a line of its own";
            rest.is_empty()
                .then_some(())
                .ok_or_else(|| Diagnostic::error("text after a brace", span, expected))
        };
        if let Some((name, rest)) = code.split_once('{').filter(|(name, _)| !name.contains(':')) {
            is_alone(rest)?;
            if open.len() > DEPTH_MAX {
                return Err(Diagnostic::error("sections are nested too deeply", span, "a `}` is missing"));
            }
            open.push(Section { name: name.trim().to_owned(), span, ..Section::default() });
        } else if let Some(rest) = code.strip_prefix('}').filter(|_| open.len() > 1) {
            is_alone(rest)?;
            let section = open.pop().expect("more than one");
            open.last_mut().expect("the file itself stays open").sections.push(section);
        } else if let Some((key, value)) = text.split_once(':').filter(|_| !code.ends_with('{')) {
            let value = value.trim();
            let span = Span { start: span.end - value.len(), ..span };
            let setting = Setting { key: key.trim().to_owned(), value: value.to_owned(), span };
            open.last_mut().expect("the file itself stays open").settings.push(setting);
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
