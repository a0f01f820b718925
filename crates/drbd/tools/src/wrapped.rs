//! Word wrapping for status output.
//!
//! Upstream: `wrap_printf` of drbd-utils. As there, a line's indentation does not count towards its width.

/// A text buffer that wraps words at a given width.
#[derive(Debug)]
pub struct Wrapped {
    text: String,
    columns: usize,
    /// The current column, or `None` at the start of a line.
    column: Option<usize>,
}

impl Wrapped {
    /// Creates an empty buffer that wraps at `columns`.
    pub fn new(columns: usize) -> Self {
        Self { text: String::new(), columns, column: None }
    }

    /// Appends a word with its leading space, wrapping first if it does not fit. A new line is indented by
    /// `indent`. Newlines at the start of `word` force line breaks.
    pub fn put(&mut self, indent: usize, word: &str) {
        let rest = word.trim_start_matches('\n');
        for _ in rest.len()..word.len() {
            self.text.push('\n');
            self.column = None;
        }
        if rest.is_empty() {
            return;
        }
        if self.column.is_some_and(|column| column + rest.len() > self.columns) {
            self.text.push('\n');
            self.column = None;
        }
        let shown = match self.column {
            Some(_) => rest,
            None => {
                self.text.extend(std::iter::repeat_n(' ', indent));
                rest.trim_start_matches(' ')
            }
        };
        self.text += shown;
        self.column = Some(match self.column {
            Some(column) => column + shown.len(),
            None => shown.len().saturating_sub(1),
        });
    }

    pub fn into_text(self) -> String {
        self.text
    }
}
