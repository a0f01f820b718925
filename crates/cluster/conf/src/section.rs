//! The syntax of corosync.conf: each line opens a section (`name {`), closes one (`}`), sets a key (`key:
//! value`) or is a comment.

use conf::{Diagnostic, FileId, NOT_UTF8, Sources, Span};

/// The maximum nesting of sections, which bounds the recursion when they are dropped.
const DEPTH_MAX: usize = 32;

/// A parsed section of corosync.conf, with its settings and subsections.
#[derive(Clone, Debug, Default)]
pub struct Section {
    /// The section name, or empty for the top level of the file.
    pub name: String,
    /// The location of the line that opens the section.
    pub span: Span,
    settings: Vec<Setting>,
    sections: Vec<Self>,
}

/// One `key: value` line.
#[derive(Clone, Debug)]
struct Setting {
    key: String,
    value: String,
    /// The location of the value in corosync.conf, for diagnostics.
    span: Span,
}

impl Section {
    /// The direct subsections called `name`, in file order.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.sections.iter().filter(move |section| section.name == name)
    }

    /// All subsections called `name` merged into one, as Corosync treats a repeated section. Empty if there
    /// is none.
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

    /// All direct subsections, in file order.
    pub fn sections(&self) -> &[Self] {
        &self.sections
    }

    /// Each key with its value and the value's location, in file order.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str, Span)> {
        self.settings.iter().map(|setting| (setting.key.as_str(), setting.value.as_str(), setting.span))
    }

    /// The last value given for `key`, and its location.
    pub fn value(&self, key: &str) -> Option<(&str, Span)> {
        let found = self.settings.iter().rev().find(|setting| setting.key == key)?;
        Some((&found.value, found.span))
    }

    /// Parses the value of `key`, if it is set.
    ///
    /// # Errors
    /// If the value does not parse. The diagnostic says that `expected` is expected.
    pub fn read<T: std::str::FromStr>(&self, key: &str, expected: &str) -> Result<Option<T>, Diagnostic> {
        let Some((value, span)) = self.value(key) else { return Ok(None) };
        let read = without_comment(value).parse().map_err(|_| {
            Diagnostic::error(
                format!("invalid value in `{key}: {value}`"),
                span,
                format!("{expected} is expected"),
            )
        })?;
        Ok(Some(read))
    }

    /// Parses the value of `key` as a boolean: `yes`, `on` or `1`, or their opposites.
    ///
    /// # Errors
    /// If the value is anything else.
    pub fn switch(&self, key: &str) -> Result<Option<bool>, Diagnostic> {
        match self.value(key).map(|(value, span)| (without_comment(value), span)) {
            None => Ok(None),
            Some(("yes" | "on" | "1", _)) => Ok(Some(true)),
            Some(("no" | "off" | "0", _)) => Ok(Some(false)),
            Some((value, span)) => Err(Diagnostic::error(
                format!("invalid value in `{key}: {value}`"),
                span,
                "yes or no is expected",
            )),
        }
    }
}

/// Strips a trailing comment. Corosync 1 ignores what follows a number, so its files have comments there.
fn without_comment(text: &str) -> &str {
    text.split('#').next().unwrap_or(text).trim()
}

/// Parses a whole file into a section without a name.
///
/// # Errors
/// At the first line with invalid syntax, or if a section is not closed.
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
        } else if let Some(rest) = code.strip_prefix('}')
            && open.len() > 1
        {
            is_alone(rest)?;
            let section = open.pop().expect("more than one");
            open.last_mut().expect("the file itself stays open").sections.push(section);
        } else if let Some((key, value)) = text.split_once(':')
            && !code.ends_with('{')
        {
            let value = value.trim();
            let span = Span { start: span.end - value.len(), ..span };
            let setting = Setting { key: key.trim().to_owned(), value: value.to_owned(), span };
            open.last_mut().expect("the file itself stays open").settings.push(setting);
        } else {
            let expected = "`name {`, `key: value` or `}` is expected";
            return Err(Diagnostic::error("invalid syntax", span, expected));
        }
    }
    match open.len() {
        1 => Ok(open.remove(0)),
        _ => {
            let span = open[open.len() - 1].span;
            Err(Diagnostic::error("the section is not closed", span, "its `}` is missing"))
        }
    }
}
