//! A text that knows where its lines came from.

use std::path::Path;
use std::rc::Rc;

use cluster_cib::Element;

use crate::{Code, Report};

/// A file name and line number that a finding points at.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Location {
    pub file: Rc<str>,
    pub line: usize,
}

impl Location {
    pub fn of_file(path: &Path) -> Self {
        Self { file: path.to_string_lossy().into(), line: 1 }
    }
}

/// The text of one input file of lint, or of a configuration file that is assembled from lines of a runbook.
/// Every line ends in LF.
#[derive(Clone, Debug)]
pub struct Document {
    pub file: Rc<str>,
    pub text: String,
    has_byte_order_mark: bool,
    /// For each line, its byte offset in `text` and its line number in `file`.
    lines: Vec<(u32, u32)>,
}

impl Document {
    pub fn new(path: &Path, text: &super::Text) -> Self {
        let plain = &text.content;
        let mut document = Self::empty(&Location::of_file(path));
        document.has_byte_order_mark = text.has_byte_order_mark;
        let end = if plain.contains('\n') { '\n' } else { '\r' };
        for (line, number) in plain.split_terminator(end).zip(1..) {
            document.push(number, line.trim_end_matches('\r'));
        }
        document
    }

    /// An empty document that belongs to the same file as the location `at`, to be filled with lines from
    /// that file.
    pub fn empty(at: &Location) -> Self {
        Self { file: at.file.clone(), text: String::new(), has_byte_order_mark: false, lines: Vec::new() }
    }

    pub fn push(&mut self, number: usize, line: &str) {
        self.lines.push((self.text.len() as u32, number as u32));
        self.text.extend([line, "\n"]);
    }

    /// A copy of the document with `rewrite` applied to every line.
    pub fn map(&self, rewrite: impl Fn(&str) -> String) -> Self {
        let mut mapped = Self::empty(&self.at(0));
        self.lines().for_each(|(at, line)| mapped.push(at.line, &rewrite(line)));
        mapped
    }

    /// The location of the line that contains byte `offset`.
    pub fn at(&self, offset: usize) -> Location {
        self.nth(self.lines.partition_point(|&(start, _)| start as usize <= offset).saturating_sub(1))
    }

    fn nth(&self, index: usize) -> Location {
        let line = self.lines.get(index).or(self.lines.last()).map_or(1, |&(_, number)| number as usize);
        Location { file: self.file.clone(), line }
    }

    pub fn lines(&self) -> impl Iterator<Item = (Location, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (self.nth(index), line))
    }

    /// Splits each line into words, up to a `#` comment. Lines without words are skipped.
    pub fn records(&self) -> impl Iterator<Item = (Location, Vec<&str>)> {
        self.lines().filter_map(|(at, line)| {
            let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            (!words.is_empty()).then_some((at, words))
        })
    }

    /// The last `KEY=value` of a shell-style or INI-style file, without quotes.
    pub fn variable(&self, key: &str) -> Option<(Location, &str)> {
        let assignments = self.lines().filter_map(|(at, line)| {
            let (name, value) = line.split('#').next()?.split_once('=')?;
            (name.trim() == key).then(|| (at, value.trim().trim_matches(['"', '\''])))
        });
        assignments.last()
    }

    /// Parses this input file as XML. If it is malformed, adds a finding with the line number to `report` and
    /// returns `None`.
    pub fn xml(&self, report: &mut Report) -> Option<Element> {
        // The parser's own message can quote part of a password.
        let reason = "not well-formed XML, so the file was not checked";
        let parsed = Element::parse(&self.text).inspect_err(|error| {
            report
                .add(Code::Syntax, &self.nth(error.line.saturating_sub(1) as usize), reason)
                .mend("close every element and quote, and write & as &amp;");
        });
        parsed.ok()
    }

    /// Reports a byte order mark, on behalf of a program that refuses it.
    pub fn refuse_byte_order_mark(&self, program: &str, report: &mut Report) {
        if self.has_byte_order_mark {
            let reason = format!("the file starts with a byte order mark, which {program} refuses");
            report.add(Code::Invalid, &self.at(0), reason).mend("save it as UTF-8 without a byte order mark");
        }
    }
}
