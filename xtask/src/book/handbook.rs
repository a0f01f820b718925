//! The failure handbook quotes only what the program says, and omits no DRBD state, refusal or logged warning.
//!
//! Quotations are the code spans in the first column of tables headed "State" or "Message"; `…` stands for a
//! variable part.

use super::{Files, captures, code_spans, pattern, rows, shipped};

/// The messages that docs/failures*.md must explain. Each pair is a regular expression for source file paths,
/// and one that extracts the messages from those files.
const REQUIRED: &[(&str, &str)] = &[
    ("drbd/format/src/names.rs", r#"= \d+, "(\w+)";"#),
    ("drbd/tools/src/refusal.rs", r#"\s\(\s*[-\w]+,\s+"([^"]+)""#),
    ("drbd/engine/", r#"Level::(?:Warn\w*|Error),\s*format_args!\(\s*"([^"]+)""#),
    (
        "^crates/(drbd|cluster|gfs2|gluster|platform/front|platform/supervisor)",
        r#"\b(?:warn|error)!\([^";]*"([^"]+)""#,
    ),
];

/// The minimum length of a quotation in docs/failures*.md that counts as documenting any message that
/// contains it. A shorter quotation could match by chance, so it must equal the whole message.
const FRAGMENT_BYTES_MIN: usize = 10;

pub fn check(pages: &Files, sources: &Files) -> Vec<String> {
    let handbook = pages.iter().filter(|(path, _)| path.starts_with("docs/failures"));
    let rows = handbook.flat_map(|(_, page)| [rows(page, "State"), rows(page, "Message")].concat());
    let quoted: Vec<&str> =
        rows.flat_map(|row| code_spans(row[0])).flat_map(|span| span.split('…')).map(str::trim).collect();
    let code: Vec<_> = shipped(sources).collect();
    let invented = quoted.iter().filter(|fragment| !code.iter().any(|(_, code)| code.contains(**fragment)));
    let mut problems: Vec<_> =
        invented.map(|text| format!("docs/failures*.md: the program never says \"{text}\"")).collect();

    let placeholder = pattern(r"\{[^}]*\}");
    let is_explained = |text: &&str| {
        // Such as "volume {name}: {error}", which only passes on another message.
        let is_wrapper =
            text.contains('{') && placeholder.split(text).all(|part| part.trim().len() < FRAGMENT_BYTES_MIN);
        is_wrapper
            || quoted
                .iter()
                .any(|part| part == text || part.len() >= FRAGMENT_BYTES_MIN && text.contains(part))
    };
    for (paths, texts) in REQUIRED.iter().map(|(paths, texts)| (pattern(paths), pattern(texts))) {
        let files = code.iter().filter(|(path, _)| paths.is_match(path));
        let found: Vec<_> =
            files.flat_map(|(path, code)| captures(&texts, code).map(move |text| (path, text))).collect();
        problems.extend(found.is_empty().then(|| format!("no messages found in {paths}: have they moved?")));
        let missing = found.iter().filter(|(_, text)| !is_explained(text));
        problems
            .extend(missing.map(|(path, text)| format!("{path}: explain \"{text}\" in docs/failures*.md")));
    }
    problems
}

#[cfg(test)]
mod tests {
    use crate::book::files;

    #[test]
    fn invented_and_unexplained_messages_are_found() {
        let code = r#"warn!(%why, "disk {name} has gone away"); error!("the peer is lost");"#;
        let page = "| Message | Meaning |\n|---|---|\n| `disk … has gone away`, `on fire` | `other` |\n";
        let problems = super::check(
            &files(&[("docs/failures.md", page)]),
            &files(&[("crates/platform/front/a.rs", code)]),
        );
        let quoted: Vec<_> = problems.iter().filter_map(|problem| problem.split('"').nth(1)).collect();
        assert_eq!(quoted, ["on fire", "the peer is lost"]);
    }
}
