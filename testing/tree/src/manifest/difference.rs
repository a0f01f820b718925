//! Compares two manifests and describes their differences.

use std::collections::BTreeSet;

use anyhow::bail;

use super::{ANYTHING, Fields, Manifest};

/// Maximum number of differences listed in an error message.
const SHOWN_MAX: usize = 20;

/// The settings for comparing two manifests (listings of a directory tree with each path's attributes) that
/// should be equal.
#[derive(Clone, Copy, Debug)]
pub struct Comparison<'a> {
    /// What messages about differences call the first and the second of the compared directory listings.
    pub names: [&'a str; 2],
    /// The names of the file attributes that may differ between the two compared directory listings.
    pub ignored: &'a [&'a str],
}

impl Comparison<'_> {
    /// Fails with a list of differences unless the manifests are equal.
    pub fn check(&self, one: &Manifest, other: &Manifest) -> anyhow::Result<()> {
        let differences = self.differences(one, other);
        if differences.is_empty() {
            return Ok(());
        }
        let [first, second] = self.names;
        let mut text = format!("{first} and {second} differ in {} places:", differences.len());
        for difference in differences.iter().take(SHOWN_MAX) {
            text += &format!("\n{difference}");
        }
        if differences.len() > SHOWN_MAX {
            text += "\n…";
        }
        bail!(text)
    }

    /// Compares two listings of a directory tree. Returns one message for each file attribute that differs,
    /// and for each path that only one listing has.
    pub fn differences(&self, one: &Manifest, other: &Manifest) -> Vec<String> {
        let [first, second] = self.names;
        let paths: BTreeSet<&String> = one.lines.keys().chain(other.lines.keys()).collect();
        let mut found = Vec::new();
        for path in paths {
            match (one.lines.get(path), other.lines.get(path)) {
                (Some(a), Some(b)) if a == b => {}
                (Some(a), Some(b)) => self.fields(path, &super::fields(a), &super::fields(b), &mut found),
                (Some(_), None) => found.push(format!("{path}: {first} has it, {second} does not")),
                _ => found.push(format!("{path}: {second} has it, {first} does not")),
            }
        }
        found
    }

    fn fields(&self, path: &str, one: &Fields, other: &Fields, found: &mut Vec<String>) {
        let [first, second] = self.names;
        let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
        for name in names.into_iter().filter(|name| !self.ignored.contains(&name.as_str())) {
            let value = |fields: &Fields| fields.get(name).map_or_else(|| "none".to_owned(), Clone::clone);
            let a = value(one);
            let b = value(other);
            if a != b && a != ANYTHING && b != ANYTHING {
                found.push(format!("{path}: {name}: {first} {a}, {second} {b}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Manifest};

    #[test]
    fn differences_are_listed() {
        let one = Manifest::parse("a\tsize=1\tmtime=5\nb\tsize=2\nc\tsize=*\n").expect("a manifest");
        let other = Manifest::parse("a\tsize=3\tmtime=6\nc\tsize=7\nd\tsize=2\n").expect("a manifest");
        let compared = Comparison { names: ["kernel", "ours"], ignored: &["mtime"] };
        let expected = [
            "a: size: kernel 1, ours 3",
            "b: kernel has it, ours does not",
            "d: ours has it, kernel does not",
        ];
        assert_eq!(compared.differences(&one, &other), expected);
        assert!(compared.check(&one, &other).is_err());
        assert!(compared.check(&one, &one).is_ok());
    }
}
