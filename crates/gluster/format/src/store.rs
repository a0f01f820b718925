//! `glusterd`'s store files, which have one `key=value` per line (`glusterd-store.c`).

use std::fmt;

use crate::Malformed;

/// The key-value pairs of a store file, in file order.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StoreFile(pub Vec<(String, String)>);

impl StoreFile {
    /// Parses a store file. Blank lines and `#` comments are skipped, and lines may end in CRLF.
    ///
    /// # Errors
    /// If a line is not of the form `key=value`.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        let pair = |line: &str| match line.split_once('=') {
            Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
            _ => Err(Malformed {
                place: "store file",
                field: "line",
                found: format!("`{line}`"),
                expected: "key=value",
            }),
        };
        let lines = text.split('\n').map(|line| line.trim_end_matches('\r'));
        let settings = lines.filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
        settings.map(pair).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the value of the first `key=value` line of the glusterd store file that has this key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Appends a `key=value` line to the glusterd store file, without checking for a duplicate key.
    pub fn push(&mut self, key: impl Into<String>, value: impl ToString) {
        self.0.push((key.into(), value.to_string()));
    }
}

impl fmt::Display for StoreFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(key, value)| writeln!(f, "{key}={value}"))
    }
}
