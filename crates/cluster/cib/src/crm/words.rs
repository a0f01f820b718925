//! From text to words.

use std::iter::Peekable;
use std::str::CharIndices;

use conf::{Diagnostic, FileId, Span};

/// A word without its quotes.
#[derive(Clone)]
pub(super) struct Word {
    pub(super) text: String,
    pub(super) span: Span,
}

/// The words of a statement or a command: a line, with those that backslashes join to it. It is never empty.
#[derive(Clone)]
pub struct Line(Vec<Word>);

impl Line {
    pub(super) fn words(&self) -> &[Word] {
        &self.0
    }

    /// The words without their quotes.
    pub fn texts(&self) -> Vec<&str> {
        self.0.iter().map(|word| word.text.as_str()).collect()
    }

    /// The line from the word at `index` on, with `keyword` in that word's place.
    ///
    /// # Panics
    /// If the line has no such word.
    #[must_use]
    pub fn statement_at(&self, index: usize, keyword: &str) -> Self {
        Self([&[self.0[index].part(keyword)], &self.0[index + 1..]].concat())
    }

    /// An error that points at the line's first word.
    pub fn error(&self, message: impl Into<String>, label: impl Into<String>) -> Diagnostic {
        self.0[0].error(message, label)
    }
}

impl Word {
    /// A word for a part of this one. Its errors point at the whole word.
    pub(super) fn part(&self, text: &str) -> Self {
        Self { text: text.to_owned(), span: self.span }
    }

    pub(super) fn is(&self, text: &str) -> bool {
        self.text == text
    }

    pub(super) fn error(&self, message: impl Into<String>, label: impl Into<String>) -> Diagnostic {
        Diagnostic::error(message.into(), self.span, label.into())
    }

    pub(super) fn lacks(&self, what: &str) -> Diagnostic {
        self.error(format!("`{}` without {what}", self.text), format!("{what} is expected after this"))
    }

    /// `name=value`.
    pub(super) fn assignment(&self) -> Result<(&str, &str), Diagnostic> {
        let parts = self.text.split_once('=').filter(|(name, _)| !name.is_empty());
        parts.ok_or_else(|| self.error(format!("`{}` has no value", self.text), "`name=value` is expected"))
    }

    /// `name=value` or `$name=value`, for an XML attribute.
    pub(super) fn option(&self) -> Result<(&str, &str), Diagnostic> {
        let (name, value) = self.assignment()?;
        match name.trim_start_matches('$') {
            name if crate::repair::is_valid_id(name) => Ok((name, value)),
            _ => Err(self.error(format!("`{name}` is not a valid option"), "`name=value` is expected")),
        }
    }

    /// The id of a new object.
    pub(super) fn id(&self) -> Result<&str, Diagnostic> {
        if crate::repair::is_valid_id(&self.text) {
            return Ok(&self.text);
        }
        let rule = "an id starts with a letter, and has only letters, digits, `_`, `-` and `.`";
        Err(self.error(format!("`{}` is an invalid id", self.text), rule))
    }
}

struct Lexer<'a> {
    text: &'a str,
    file: FileId,
    chars: Peekable<CharIndices<'a>>,
}

/// Cuts a text into lines of words, and leaves out comments.
///
/// # Errors
/// If a quote is not closed.
pub fn lines(text: &str, file: FileId) -> Result<Vec<Line>, Diagnostic> {
    // A file whose lines end in CR alone would otherwise be one statement, or one comment. Offsets stay as they are.
    let text = &if text.contains("\r\n") { text.to_owned() } else { text.replace('\r', "\n") };
    let mut lexer = Lexer { text, file, chars: text.char_indices().peekable() };
    let mut statements = Vec::new();
    let mut words = Vec::new();
    while let Some(&(start, c)) = lexer.chars.peek() {
        if lexer.continues(start) {
            lexer.skip_line();
            lexer.chars.next();
        } else if c == '#' && words.is_empty() {
            lexer.skip_line();
        } else if c.is_whitespace() {
            lexer.chars.next();
            statements.extend((c == '\n' && !words.is_empty()).then(|| std::mem::take(&mut words)));
        } else if is_xml_keyword(&words) {
            words.push(lexer.rest(start));
        } else {
            words.push(lexer.word(start)?);
        }
    }
    statements.extend((!words.is_empty()).then_some(words));
    Ok(statements.into_iter().map(Line).collect())
}

fn is_xml_keyword(words: &[Word]) -> bool {
    match words {
        [keyword] => keyword.is("xml"),
        [level, keyword] => level.is("configure") && keyword.is("xml"),
        _ => false,
    }
}

impl Lexer<'_> {
    /// Whether a backslash ends the line here. Editors leave blanks behind one.
    fn continues(&self, at: usize) -> bool {
        let rest = self.text[at..].strip_prefix('\\').map(|rest| rest.trim_start_matches([' ', '\t', '\r']));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('\n'))
    }

    fn skip_line(&mut self) {
        while self.chars.next_if(|(_, c)| *c != '\n').is_some() {}
    }

    fn word(&mut self, start: usize) -> Result<Word, Diagnostic> {
        let mut word = Word { text: String::new(), span: Span { file: self.file, start, end: start } };
        let mut quote: Option<char> = None;
        while let Some(&(at, c)) = self.chars.peek() {
            if quote.is_none() && (c.is_whitespace() || self.continues(at)) {
                break;
            }
            if self.continues(at) {
                self.skip_line();
                self.chars.next();
                while self.chars.next_if(|(_, next)| [' ', '\t'].contains(next)).is_some() {}
                continue;
            }
            self.chars.next();
            word.span.end = at + c.len_utf8();
            match (c, quote) {
                ('\\', None) if self.chars.next_if(|(_, next)| *next == ' ').is_some() => word.text.push(' '),
                ('"' | '\'', None) => quote = Some(c),
                ('\\', Some('"')) if self.chars.next_if(|(_, next)| *next == '"').is_some() => {
                    word.text.push('"')
                }
                (_, Some(open)) if c == open => quote = None,
                _ => word.text.push(c),
            }
        }
        match quote {
            Some(_) => Err(word.error("the quote is not closed", "it begins here")),
            None => Ok(word),
        }
    }

    /// The rest of the statement as it is written.
    fn rest(&mut self, start: usize) -> Word {
        let mut word = Word { text: String::new(), span: Span { file: self.file, start, end: start } };
        while let Some((at, c)) = self.chars.next_if(|(_, c)| *c != '\n') {
            word.span.end = at + c.len_utf8();
            if self.continues(at) {
                self.skip_line();
                word.text.extend(self.chars.next().map(|(_, end)| end));
            } else {
                word.text.push(c);
            }
        }
        word
    }
}
