//! A text builder for nested, indented blocks.

use std::fmt::{self, Write};

/// Spaces of indentation per nesting level.
const INDENT_COLUMNS: usize = 4;

/// A text buffer that tracks the current nesting depth.
#[derive(Debug, Default)]
pub struct Indented {
    text: String,
    depth: usize,
}

impl Indented {
    /// Appends `content` as one line, indented to the current nesting depth.
    pub fn line(&mut self, content: fmt::Arguments<'_>) {
        let indent = self.columns();
        writeln!(self.text, "{:indent$}{content}", "").expect("writing to a String cannot fail");
    }

    /// Appends an empty line, without indentation.
    pub fn gap(&mut self) {
        self.text.push('\n');
    }

    /// Appends the line `open`, the lines that `content` writes, indented one more level, and the line
    /// `close`.
    pub fn between(
        &mut self,
        open: fmt::Arguments<'_>,
        close: fmt::Arguments<'_>,
        content: impl FnOnce(&mut Self),
    ) {
        self.line(open);
        self.depth += 1;
        content(self);
        self.depth -= 1;
        self.line(close);
    }

    /// Appends a section in drbd.conf syntax: the line `title {`, the lines that `content` writes, indented
    /// one more level, and the line `}`.
    pub fn block(&mut self, title: &str, content: impl FnOnce(&mut Self)) {
        self.between(format_args!("{title} {{"), format_args!("}}"), content);
    }

    /// The number of spaces by which the next appended line will be indented.
    pub fn columns(&self) -> usize {
        self.depth * INDENT_COLUMNS
    }

    pub fn into_text(self) -> String {
        self.text
    }
}
