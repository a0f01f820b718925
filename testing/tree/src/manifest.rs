//! Manifests: textual descriptions of everything observable about a tree, with one line per path, for
//! comparing trees.

mod difference;
mod scan;

use std::collections::BTreeMap;

use anyhow::Context;

pub use difference::Comparison;
pub use scan::{digest_of, flag_letters, scan};

/// A wildcard for a file's property, such as its atime, in the description of a directory tree. It matches
/// any value when two trees are compared.
pub const ANYTHING: &str = "*";

/// The properties of one path, such as `size` or `mode`, by name.
pub type Fields = BTreeMap<String, String>;

/// A description of a tree, keyed by path; `.` is the root.
///
/// In text form, each line has a path and its `NAME=VALUE` fields, separated by tabs. Bytes that are not
/// printable ASCII are escaped as in Rust byte strings.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Manifest {
    /// For each path, the text of its fields. The fields stay unparsed until needed, because a manifest may
    /// have 100,000 lines.
    lines: BTreeMap<String, String>,
}

impl Manifest {
    /// Parses the text form of a manifest.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let line = |line: &str| {
            let (path, fields) =
                line.split_once('\t').with_context(|| format!("malformed manifest line: {line}"))?;
            Ok((path.to_owned(), fields.to_owned()))
        };
        Ok(Self { lines: text.lines().map(line).collect::<anyhow::Result<_>>()? })
    }

    /// Adds a path, or replaces its fields.
    pub fn insert(&mut self, path: &[u8], fields: &Fields) {
        self.lines.insert(escape(path), text(fields));
    }

    /// Returns the lines that are identical in this manifest and in all `others`.
    pub fn common_with(&self, others: &[Self]) -> Self {
        let lasts = |(path, line): &(&String, &String)| {
            others.iter().all(|other| other.lines.get(*path) == Some(*line))
        };
        Self {
            lines: self.lines.iter().filter(lasts).map(|(path, line)| (path.clone(), line.clone())).collect(),
        }
    }

    /// Returns the manifest of the subtree at `path`, with paths relative to it.
    pub fn below(&self, path: &str) -> Self {
        let rest = |name: &str| match name.strip_prefix(path)? {
            "" => Some(".".to_owned()),
            rest => rest.strip_prefix('/').map(str::to_owned),
        };
        let inner = |(name, line): (&String, &String)| {
            let mut fields = fields(line);
            if let Some(first) = fields.get_mut("same-as") {
                *first = rest(first)?;
            }
            Some((rest(name)?, text(&fields)))
        };
        Self { lines: self.lines.iter().filter_map(inner).collect() }
    }

    /// Returns this description of a directory tree, reduced to the paths that also occur in `other`.
    pub fn only(&self, other: &Self) -> Self {
        let is_there = |(path, _): &(&String, &String)| other.lines.contains_key(*path);
        Self {
            lines: self
                .lines
                .iter()
                .filter(is_there)
                .map(|(path, line)| (path.clone(), line.clone()))
                .collect(),
        }
    }

    /// The number of paths in the manifest, including the root directory.
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// Returns whether the manifest has no paths, not even the root.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns the fields of `path`, which must be in escaped form.
    pub fn get(&self, path: &str) -> Option<Fields> {
        self.lines.get(path).map(|line| fields(line))
    }

    /// Iterates over the paths and their fields in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Fields)> {
        self.lines.iter().map(|(path, line)| (path.as_str(), fields(line)))
    }
}

/// Formats fields as the tab-separated part of a line that follows the path.
fn text(fields: &Fields) -> String {
    fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("\t")
}

fn fields(line: &str) -> Fields {
    let field = |field: &str| field.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    line.split('\t').filter_map(field).collect()
}

/// Escapes bytes as ASCII text without tabs or newlines.
pub fn escape(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// The manifest field name for the extended attribute `name`.
pub fn attribute_field(name: &[u8]) -> String {
    format!("xattr.{}", escape(name).replace('=', "\\x3d"))
}

#[cfg(test)]
mod tests {
    use super::{Fields, Manifest, attribute_field};

    #[test]
    fn text_and_back() {
        let fields =
            Fields::from([("size".to_owned(), "1".to_owned()), (attribute_field(b"a=b"), "=".to_owned())]);
        let mut manifest = Manifest::default();
        manifest.insert(b"a\tb\n", &fields);
        let text: String = manifest.lines.iter().map(|(path, line)| format!("{path}\t{line}\n")).collect();
        assert_eq!(Manifest::parse(&text).expect("its own text"), manifest);
        assert!(Manifest::parse("no tab").is_err());
    }
}
