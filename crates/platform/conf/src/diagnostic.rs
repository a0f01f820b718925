//! Error and warning messages that point to a position in a configuration file.

use std::fmt;

use miette::{GraphicalReportHandler, GraphicalTheme, LabeledSpan, Severity, SourceCode};

use crate::excerpt::Excerpts;
use crate::sources::{Sources, Span};

/// An error or warning about a configuration: a message, its position, related positions and advice.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostic {
    /// The diagnostic's fields, boxed to keep `Result`s small.
    content: Box<Content>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Content {
    message: String,
    place: Option<(Span, String)>,
    others: Vec<(Span, String)>,
    help: Option<String>,
    is_warning: bool,
}

impl Diagnostic {
    /// An error at `span`. `label` is printed below the highlighted text and may be empty.
    pub fn error(message: impl Into<String>, span: Span, label: impl Into<String>) -> Self {
        Self::new(message.into(), Some((span, label.into())))
    }

    /// An error that has no position, such as a missing file.
    pub fn error_without_place(message: impl Into<String>) -> Self {
        Self::new(message.into(), None)
    }

    fn new(message: String, place: Option<(Span, String)>) -> Self {
        let content = Content { message, place, others: Vec::new(), help: None, is_warning: false };
        Self { content: Box::new(content) }
    }

    /// Turns the error into a warning.
    #[must_use]
    pub fn into_warning(mut self) -> Self {
        self.content.is_warning = true;
        self
    }

    /// Adds a related position, such as the first use of a duplicate name.
    #[must_use]
    pub fn also(mut self, span: Span, label: impl Into<String>) -> Self {
        self.content.others.push((span, label.into()));
        self
    }

    /// Adds advice on how to fix the problem.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.content.help = Some(help.into());
        self
    }

    /// The main message, without position or advice.
    pub fn message(&self) -> &str {
        &self.content.message
    }

    /// The advice on how to fix the problem, if any.
    pub fn advice(&self) -> Option<&str> {
        self.content.help.as_deref()
    }

    /// The place in the configuration file that this error or warning is mainly about, if it has one.
    pub fn span(&self) -> Option<Span> {
        self.content.place.as_ref().map(|&(span, _)| span)
    }

    /// Whether this is a warning rather than an error.
    pub fn is_warning(&self) -> bool {
        self.content.is_warning
    }

    /// Renders the message, `file:line:column`, the highlighted source lines and the advice.
    pub fn render(&self, sources: &Sources, colour: bool) -> String {
        let theme = if colour { GraphicalTheme::unicode() } else { GraphicalTheme::unicode_nocolor() };
        let handler = GraphicalReportHandler::new_themed(theme)
            .with_links(false)
            .with_wrap_lines(false)
            .with_context_lines(1);
        let mut text = String::new();
        handler.render_report(&mut text, &self.report(sources)).expect("writing to a String cannot fail");
        let mut trimmed: String = text.lines().map(|line| format!("{}\n", line.trim_end())).collect();
        // The renderer begins with an empty line.
        if trimmed.starts_with('\n') {
            trimmed.remove(0);
        }
        trimmed
    }

    fn report<'a>(&self, sources: &'a Sources) -> Report<'a> {
        let content = &self.content;
        let named = |span: Span| Excerpts::new(sources, span.file);
        let mut labels = Vec::new();
        let mut related = Vec::new();
        for (number, (span, label)) in content.place.iter().chain(&content.others).enumerate() {
            let same_file = content.place.as_ref().is_some_and(|(first, _)| first.file == span.file);
            let label = (!label.is_empty()).then(|| label.clone());
            let range = span.start..span.end.max(span.start);
            if number == 0 {
                labels.push(LabeledSpan::new_primary_with_span(label, range));
            } else if same_file {
                labels.push(LabeledSpan::new_with_span(label, range));
            } else {
                related.push(Report {
                    message: label.unwrap_or_else(|| "see also".into()),
                    severity: Severity::Advice,
                    source: Some(named(*span)),
                    labels: vec![LabeledSpan::new_primary_with_span(None, range)],
                    help: None,
                    related: Vec::new(),
                });
            }
        }
        Report {
            message: content.message.clone(),
            severity: if content.is_warning { Severity::Warning } else { Severity::Error },
            source: content.place.as_ref().map(|&(span, _)| named(span)),
            labels,
            help: content.help.clone(),
            related,
        }
    }
}

/// A [`Diagnostic`] bundled with its source text, as miette requires.
#[derive(Debug)]
struct Report<'a> {
    message: String,
    severity: Severity,
    source: Option<Excerpts<'a>>,
    labels: Vec<LabeledSpan>,
    help: Option<String>,
    related: Vec<Self>,
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Report<'_> {}

impl miette::Diagnostic for Report<'_> {
    fn severity(&self) -> Option<Severity> {
        Some(self.severity)
    }

    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.help.as_ref().map(|help| Box::new(help) as _)
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        self.source.as_ref().map(|source| source as _)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        Some(Box::new(self.labels.iter().cloned()))
    }

    fn related<'a>(&'a self) -> Option<Box<dyn Iterator<Item = &'a dyn miette::Diagnostic> + 'a>> {
        if self.related.is_empty() {
            return None;
        }
        Some(Box::new(self.related.iter().map(|related| related as &dyn miette::Diagnostic)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::Diagnostic;
    use crate::sources::{Sources, Span};

    #[test]
    fn a_place_is_shown_with_its_line() {
        let mut sources = Sources::new();
        let file = sources.add(Path::new("r0.res"), "net {\n  timeuot 180;\n}\n".into()).unwrap();
        let other = sources.add(Path::new("global.conf"), "timeout 60;\n".into()).unwrap();
        let text =
            Diagnostic::error("unknown option", Span { file, start: 8, end: 15 }, "not an option of net")
                .also(Span { file: other, start: 0, end: 7 }, "first used here")
                .help("did you mean `timeout`?")
                .render(&sources, false);
        assert!(!text.contains('\x1b'), "{text}");
        for part in
            ["unknown option", "r0.res:2:3", "timeuot 180;", "did you mean `timeout`?", "global.conf:1:1"]
        {
            assert!(text.contains(part), "{part} in\n{text}");
        }
    }
}
