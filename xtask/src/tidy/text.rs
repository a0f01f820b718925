//! Checks that apply to every text file.

use std::path::Path;

/// Markers of postponed work. Missing features belong in docs/known-issues.md.
const MARKERS: &[&str] = &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:")];

/// Generated files and third-party texts, which are exempt from the text style checks.
const NOT_OURS: &[&str] = &["LICENSE-APACHE", "LICENSE-MIT", "Cargo.lock"];

/// Checks one text file for problems such as trailing whitespace, and appends them to `violations`. `path` is
/// relative to the checkout `root`.
pub fn check(root: &Path, path: &str, content: &str, violations: &mut Vec<String>) {
    let data = ["golden", "corpus", "snapshots"]
        .iter()
        .any(|directory| path.split('/').any(|part| part.starts_with(directory)));
    if NOT_OURS.contains(&path) || data {
        return;
    }
    let root = root.to_string_lossy();
    for (index, line) in content.lines().enumerate() {
        let at = format!("{path}:{}", index + 1);
        if root.len() > 1 && line.contains(&format!("{root}/")) {
            violations.push(format!("{at}: contains this checkout's absolute path"));
        }
        if let Some(marker) = MARKERS.iter().find(|marker| line.contains(**marker)) {
            violations.push(format!("{at}: `{marker}`: list what is missing in docs/known-issues.md"));
        }
        if names_an_issue(line) {
            violations.push(format!("{at}: give the reason itself, not the number of a discussion"));
        }
        // In Rust files, rustfmt removes trailing whitespace except in strings, where it is intended.
        if !path.ends_with(".rs") && line.ends_with([' ', '\t', '\r']) {
            violations.push(format!("{at}: trailing whitespace"));
        }
    }
    if !content.is_empty() && !content.ends_with('\n') {
        violations.push(format!("{path}: no newline at the end of the file"));
    }
}

/// Whether the line refers to an issue or a pull request by number.
fn names_an_issue(line: &str) -> bool {
    [concat!("issue ", "#"), concat!("pull request ", "#"), concat!("PR ", "#"), concat!("(", "#")]
        .iter()
        .any(|start| {
            line.match_indices(start)
                .any(|(at, start)| line[at + start.len()..].starts_with(|c: char| c.is_ascii_digit()))
        })
}

#[cfg(test)]
mod tests {
    use super::check;
    use std::path::Path;

    fn violations(content: &str) -> usize {
        let mut violations = Vec::new();
        check(Path::new("/home/user/lockstep"), "docs/x.md", content, &mut violations);
        violations.len()
    }

    #[test]
    fn texts() {
        assert_eq!(violations("A plain line.\n"), 0);
        assert_eq!(violations("see /home/user/lockstep/target\n"), 1);
        assert_eq!(violations(&["as discussed in issue ", "#12\n"].concat()), 1);
        assert_eq!(violations("requests that issue 4 KiB writes\n"), 0);
        assert_eq!(violations("blank at the end \n"), 1);
        assert_eq!(violations("no end"), 1);
    }
}
