//! Expands the pattern of an include statement to files.
//!
//! As in drbdadm, the pattern is a shell glob (`*`, `?`, `[a-z]`, none of which match a leading dot or a
//! slash), relative to the including file's directory. Matches are sorted by name. A pattern with wildcards
//! may match nothing; one without must exist.

use std::ffi::OsString;
use std::io;
use std::path::{Component, Path, PathBuf};

use crate::Files;

/// Whether the pattern contains a wildcard, in which case it may match nothing.
pub fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?', '['])
}

/// The paths that `pattern` matches, relative to the directory of `including`.
///
/// # Errors
/// If an existing directory cannot be read.
pub fn matches(files: &dyn Files, including: &Path, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let base = including.parent().unwrap_or(Path::new(""));
    let pattern = Path::new(pattern);
    // The base directory is literal, even if its name contains wildcard characters.
    let mut found = vec![if pattern.is_absolute() { PathBuf::new() } else { base.to_path_buf() }];
    for component in pattern.components() {
        match component {
            Component::Normal(name) => {
                let name = name.to_string_lossy();
                let mut deeper = Vec::new();
                for directory in &found {
                    if has_wildcard(&name) {
                        deeper.extend(entries_matching(files, directory, &name)?);
                    } else if files.exists(&directory.join(&*name)) {
                        deeper.push(directory.join(&*name));
                    }
                }
                found = deeper;
            }
            fixed => found.iter_mut().for_each(|path| path.push(fixed)),
        }
    }
    Ok(found)
}

fn entries_matching(files: &dyn Files, directory: &Path, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let listed = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    let pattern: Vec<char> = pattern.chars().collect();
    let mut names: Vec<OsString> = Vec::new();
    for name in files.names(listed)? {
        let text: Vec<char> = name.to_string_lossy().chars().collect();
        let hidden = text.first() == Some(&'.') && pattern.first() != Some(&'.');
        if !hidden && name_matches(&pattern, &text) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names.into_iter().map(|name| directory.join(name)).collect())
}

/// Whether a name matches a shell glob. On a mismatch, only the most recent `*` is extended, so matching
/// never takes exponential time.
pub fn name_matches(pattern: &[char], name: &[char]) -> bool {
    let mut p = 0;
    let mut n = 0;
    let mut stretch: Option<(usize, usize)> = None;
    while n < name.len() {
        let step = match pattern.get(p) {
            Some('*') => {
                stretch = Some((p + 1, n));
                p += 1;
                continue;
            }
            Some('?') => Some(1),
            Some('[') => set_matches(&pattern[p..], name[n]),
            Some(&c) if c == name[n] => Some(1),
            _ => None,
        };
        match (step, stretch) {
            (Some(length), _) => (p, n) = (p + length, n + 1),
            (None, Some((after, from))) => {
                p = after;
                n = from + 1;
                stretch = Some((after, from + 1));
            }
            (None, None) => return false,
        }
    }
    pattern[p..].iter().all(|&c| c == '*')
}

/// If the bracket expression `[…]` at the start of the glob `pattern` matches `c`, returns the expression's
/// length in characters. An unclosed `[` is a literal bracket.
fn set_matches(pattern: &[char], c: char) -> Option<usize> {
    let negated = matches!(pattern.get(1), Some('!' | '^'));
    let first = if negated { 2 } else { 1 };
    let Some(close) = pattern.iter().skip(first + 1).position(|&p| p == ']').map(|at| at + first + 1) else {
        return (c == '[').then_some(1);
    };
    let mut members = &pattern[first..close];
    let mut has = false;
    while let Some((&low, rest)) = members.split_first() {
        members = rest;
        if let ['-', high, after @ ..] = rest {
            has |= (low..=*high).contains(&c);
            members = after;
        } else {
            has |= low == c;
        }
    }
    (has != negated).then_some(close + 1)
}

#[cfg(test)]
mod tests {
    use super::{matches, name_matches};
    use crate::FileSystem;

    #[test]
    fn names_match_as_in_the_shell() {
        let check = |pattern: &str, name: &str| {
            name_matches(&pattern.chars().collect::<Vec<_>>(), &name.chars().collect::<Vec<_>>())
        };
        for (pattern, name) in [
            ("*.res", "r0.res"),
            ("*", "x"),
            ("r?.res", "r0.res"),
            ("r[0-3].*", "r2.res"),
            ("[!a-c]x", "dx"),
            ("a*b*c", "aXbYbZc"),
            ("[x", "[x"),
        ] {
            assert!(check(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in
            [("*.res", "r0.conf"), ("r?.res", "r10.res"), ("r[0-3]", "r4"), ("[!a-c]x", "ax"), ("a*b", "abc")]
        {
            assert!(!check(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_are_relative_to_the_including_file_and_sorted() {
        let directory = tempfile::tempdir().unwrap();
        let sub = directory.path().join("drbd.d");
        std::fs::create_dir(&sub).unwrap();
        for name in ["b.res", "a.res", ".hidden.res", "c.conf"] {
            std::fs::write(sub.join(name), "").unwrap();
        }
        let including = directory.path().join("drbd.conf");
        assert_eq!(
            matches(&FileSystem, &including, "drbd.d/*.res").unwrap(),
            [sub.join("a.res"), sub.join("b.res")]
        );
        assert_eq!(matches(&FileSystem, &including, "drbd.d/c.conf").unwrap(), [sub.join("c.conf")]);
        assert!(matches(&FileSystem, &including, "drbd.d/none.conf").unwrap().is_empty());
        assert!(matches(&FileSystem, &including, "elsewhere/*.res").unwrap().is_empty());
        let absolute = format!("{}/drbd.?/a.*", directory.path().display());
        assert_eq!(matches(&FileSystem, &including, &absolute).unwrap(), [sub.join("a.res")]);
    }
}
