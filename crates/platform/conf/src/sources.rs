//! The text of a configuration's files, and positions within them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::Files;

/// Maximum size of one file: about ten times that of a configuration with a thousand resources.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Maximum number of files in one configuration.
pub const FILES_MAX: usize = 4096;

/// Identifies a file within a [`Sources`].
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct FileId(u32);

/// A byte range in one file. The default, an empty range, is used for values that come from no file.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Span {
    pub file: FileId,
    /// The byte offset in a configuration file at which this range of text starts.
    pub start: usize,
    /// The end of the span, as the offset of the byte after it in its file.
    pub end: usize,
}

impl Span {
    /// The span from the start of `self` to the end of `other`, which is later in the same file.
    pub fn to(self, other: Self) -> Self {
        Self { end: other.end.max(self.start), ..self }
    }
}

/// Why a file could not be added to a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Reading the file failed.
    #[error("cannot read {}: {source}", path.display())]
    System { path: PathBuf, source: io::Error },
    /// The file is longer than [`FILE_BYTES_MAX`].
    #[error("{} is longer than {FILE_BYTES_MAX} bytes: not a configuration", path.display())]
    TooLong { path: PathBuf },
    /// The file contains a NUL byte.
    #[error("{} is not text: byte {offset} is NUL", path.display())]
    NotText { path: PathBuf, offset: usize },
    /// The configuration has more than [`FILES_MAX`] files.
    #[error("more than {FILES_MAX} files")]
    TooManyFiles,
}

#[derive(Debug)]
struct Source {
    path: PathBuf,
    text: String,
    /// The byte offset at which each line of the file starts, except for the first line.
    line_starts: Vec<usize>,
    /// The text with its secrets masked, once a diagnostic has needed it.
    masked: OnceLock<String>,
}

/// The files of a configuration, in the order in which they were read.
#[derive(Debug, Default)]
pub struct Sources {
    files: Vec<Source>,
    hidden: Option<&'static str>,
}

impl Sources {
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads a file and adds it. Diagnostics show `path` as its name.
    ///
    /// # Errors
    /// If the file is unreadable, too long or not text.
    pub fn read(&mut self, files: &dyn Files, path: &Path) -> Result<FileId, ReadError> {
        let system = |source| ReadError::System { path: path.into(), source };
        let bytes = files.read(path, FILE_BYTES_MAX + 1).map_err(system)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(ReadError::TooLong { path: path.into() });
        }
        let text = crate::decode(&bytes);
        if let Some(offset) = text.find('\0') {
            return Err(ReadError::NotText { path: path.into(), offset });
        }
        self.add(path, text)
    }

    /// Masks the value after every occurrence of `word` in rendered diagnostics.
    pub fn hide_values_of(&mut self, word: &'static str) {
        self.hidden = Some(word);
        self.files.iter_mut().for_each(|source| source.masked = OnceLock::new());
    }

    /// A configuration file's text for display in diagnostics, with secrets (see [`Self::hide_values_of`])
    /// replaced by `*`. Byte offsets are unchanged.
    pub fn shown(&self, file: FileId) -> &str {
        let Source { text, masked, .. } = &self.files[file.0 as usize];
        self.hidden.map_or(text, |word| masked.get_or_init(|| Self::mask(text, word)))
    }

    /// The 0-based number and the offset of the line that is up to `lines` lines above the byte `offset`.
    pub(crate) fn line_before(&self, file: FileId, offset: usize, lines: usize) -> (usize, usize) {
        let line_starts: &[usize] = &self.files[file.0 as usize].line_starts;
        let line = line_starts.partition_point(|&start| start <= offset).saturating_sub(lines);
        (line, line.checked_sub(1).map_or(0, |previous| line_starts[previous]))
    }

    fn mask(mut rest: &str, word: &str) -> String {
        let mut shown = String::with_capacity(rest.len());
        while let Some(at) = rest.find(word) {
            let (head, tail) = rest.split_at(at + word.len());
            let value = tail.trim_start();
            shown += head;
            shown += &tail[..tail.len() - value.len()];
            let hidden_bytes = value_bytes(value);
            shown.extend(std::iter::repeat_n('*', hidden_bytes));
            rest = &value[hidden_bytes..];
        }
        shown + rest
    }

    /// Adds a configuration file whose text is already in memory, and returns its ID.
    ///
    /// # Errors
    /// [`ReadError::TooManyFiles`] if the configuration already has [`FILES_MAX`] files.
    pub fn add(&mut self, path: &Path, text: String) -> Result<FileId, ReadError> {
        if self.files.len() >= FILES_MAX {
            return Err(ReadError::TooManyFiles);
        }
        let id = FileId(self.files.len() as u32);
        let line_starts = text.match_indices('\n').map(|(newline, _)| newline + 1).collect();
        self.files.push(Source { path: path.into(), text, line_starts, masked: OnceLock::new() });
        Ok(id)
    }

    /// The path of a configuration file, as it was given when the file was loaded.
    pub fn path(&self, file: FileId) -> &Path {
        &self.files[file.0 as usize].path
    }

    /// A configuration file's text, without any secrets masked.
    pub fn text(&self, file: FileId) -> &str {
        &self.files[file.0 as usize].text
    }

    /// The source text that a span covers.
    pub fn slice(&self, span: Span) -> &str {
        self.text(span.file).get(span.start..span.end).unwrap_or("")
    }

    /// The 1-based line and column of the span's start. Columns count characters.
    pub fn line_column(&self, span: Span) -> (usize, usize) {
        let Source { text, line_starts, .. } = &self.files[span.file.0 as usize];
        let before = text.get(..span.start).unwrap_or("");
        let earlier_lines = line_starts.partition_point(|&start| start <= before.len());
        let line_start = earlier_lines.checked_sub(1).map_or(0, |line| line_starts[line]);
        (earlier_lines + 1, before[line_start..].chars().count() + 1)
    }
}

/// The byte length of the word or string at the start of `text`. An unterminated string extends to the end of
/// its line.
fn value_bytes(text: &str) -> usize {
    let mut is_escaped = false;
    let is_string = text.starts_with('"');
    let mut chars = text.char_indices().skip(usize::from(is_string));
    let end = chars.find(|&(_, c)| match c {
        '\n' => true,
        '"' if is_string => !std::mem::take(&mut is_escaped),
        '\\' if is_string => {
            is_escaped = !is_escaped;
            false
        }
        _ if is_string => {
            is_escaped = false;
            false
        }
        c => c.is_whitespace() || matches!(c, ';' | '{' | '}'),
    });
    match end {
        Some((at, '"')) => at + 1,
        Some((at, _)) => at,
        None => text.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::Sources;

    #[test]
    fn secrets_are_masked_without_changing_offsets() {
        let mut sources = Sources::new();
        sources.hide_values_of("shared-secret");
        for (text, expected) in [
            ("net { shared-secret \"a;\\\" b\"; }", "net { shared-secret ********; }"),
            ("shared-secret plain; x", "shared-secret *****; x"),
            ("shared-secret\n  \"open\nnext", "shared-secret\n  *****\nnext"),
            ("shared-secret \"ä\";", "shared-secret ****;"),
            ("shared-secret;", "shared-secret;"),
            ("nothing", "nothing"),
        ] {
            let file = sources.add(std::path::Path::new("x"), text.to_owned()).unwrap();
            assert_eq!(sources.shown(file), expected);
        }
    }
}
