//! Checks Rust sources for I/O in formats and engines, unfinished code and vague module names.

use super::layers;

/// The Rust paths that the format and engine crates must not use, because those crates must be free of I/O.
/// Each comes with the alternative to suggest.
const IMPURE: &[(&str, &str)] = &[
    ("tokio", "no runtime"),
    ("std::fs", "bytes come in as arguments"),
    ("std::thread", "an engine has one owner and no thread"),
    ("SystemTime", "time comes in as an argument"),
    ("Instant::now", "time comes in as an argument"),
    ("std::process", "return an action for the daemon to run"),
    ("std::env", "settings come in as arguments"),
];

/// The types of `std::net` that do no I/O, and so are allowed in the crates that must be free of I/O.
const NET_DATA: &[&str] =
    &["IpAddr", "Ipv4Addr", "Ipv6Addr", "SocketAddr", "SocketAddrV4", "SocketAddrV6", "AddrParseError"];

/// Module names that do not describe the module's contents.
const VAGUE_NAMES: &[&str] = &["util", "utils", "common", "helper", "helpers", "misc"];

/// Checks one Rust source file for a vague module name, unfinished code, and I/O in a crate that must do
/// none. Appends what it finds to `violations`. `path` is relative to the repository's root.
pub fn check(path: &str, content: &str, violations: &mut Vec<String>) {
    let stem = path.rsplit('/').next().unwrap_or(path).trim_end_matches(".rs");
    let directories = path.split('/').rev().skip(1);
    if VAGUE_NAMES.contains(&stem)
        || directories.into_iter().any(|directory| VAGUE_NAMES.contains(&directory))
    {
        violations.push(format!(
            "{path}: name the module after its contents instead of `{}`",
            VAGUE_NAMES.join("`, `")
        ));
    }
    let pure = layers::is_pure(&crate_name(path)) && path.contains("/src/") && stem != "tests";
    let mut in_tests = false;
    for (index, line) in content.lines().enumerate() {
        let at = format!("{path}:{}", index + 1);
        let code = without_comment(line);
        // Unit tests are at the end of a file.
        in_tests |= code.trim() == "#[cfg(test)]";
        if let Some(reason) = unfinished(code) {
            violations.push(format!("{at}: {reason}"));
        }
        if pure && !in_tests {
            for (word, instead) in IMPURE.iter().filter(|(word, _)| code.contains(word)) {
                violations.push(format!("{at}: `{word}` in a format or an engine: {instead}"));
            }
            if let Some(item) = net_item(code) {
                violations.push(format!(
                    "{at}: `std::net::{item}` in a format or an engine: only addresses are data"
                ));
            }
        }
    }
}

/// The crate of a file below `crates/GROUP/DIRECTORY`. A product's crates have the group as their prefix.
fn crate_name(path: &str) -> String {
    let mut components = path.split('/').skip(1);
    match (components.next().unwrap_or_default(), components.next().unwrap_or_default()) {
        ("platform" | "operations", name) => name.to_owned(),
        (product, name) => format!("{product}-{name}"),
    }
}

fn unfinished(code: &str) -> Option<&'static str> {
    let code = code.trim();
    if code == concat!("#[", "ignore]") {
        return Some("give the reason for ignoring the test: #[ignore = \"…\"]");
    }
    if code.contains(concat!("todo", "!(")) || code.contains(concat!("unimplemented", "!(")) {
        return Some("finish or remove this code");
    }
    None
}

/// Returns the first item of `std::net` that the source line `code` names, ignoring address types, which do
/// no I/O.
fn net_item(code: &str) -> Option<&str> {
    let (_, items) = code.split_once("std::net::")?;
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let items = match items.strip_prefix('{') {
        Some(list) => list.split_once('}').map_or(list, |(list, _)| list),
        None => items.split_once(|c| !is_name(c)).map_or(items, |(item, _)| item),
    };
    items.split(',').map(str::trim).find(|item| !item.is_empty() && !NET_DATA.contains(item))
}

/// The line without a trailing comment. A `//` inside a string also cuts the line, which can only hide a violation.
fn without_comment(line: &str) -> &str {
    line.split_once("//").map_or(line, |(code, _)| code)
}

#[cfg(test)]
mod tests {
    use super::check;

    fn violations(path: &str, content: &str) -> usize {
        let mut violations = Vec::new();
        check(path, content, &mut violations);
        violations.len()
    }

    #[test]
    fn engines_are_pure_and_daemons_are_not() {
        let engine = "crates/drbd/engine/src/resource.rs";
        assert_eq!(
            violations(engine, "use std::time::Instant;\nuse std::net::SocketAddr; // not std::fs\n"),
            0
        );
        assert_eq!(violations(engine, "use std::net::{IpAddr, TcpStream};\n"), 1);
        assert_eq!(violations(engine, "use std::net::TcpStream;\n"), 1);
        assert_eq!(violations(engine, "let now = Instant::now();\n"), 1);
        assert_eq!(violations(engine, "#[cfg(test)]\nmod tests { use std::fs; }\n"), 0);
        assert_eq!(
            violations("crates/drbd/node/src/shell.rs", "use std::fs;\nlet now = Instant::now();\n"),
            0
        );
    }

    #[test]
    fn vague_names_and_unfinished_code_are_reported() {
        assert_eq!(violations("crates/platform/block/src/util.rs", ""), 1);
        assert_eq!(violations("crates/platform/block/src/common/disk.rs", ""), 1);
        assert_eq!(
            violations("crates/platform/block/src/disk.rs", &["#[", "ignore]\nfn f() {}"].concat()),
            1
        );
        assert_eq!(
            violations("crates/platform/block/src/disk.rs", "#[ignore = \"needs a disk that lies\"]\n"),
            0
        );
        assert_eq!(violations("crates/platform/block/src/disk.rs", &["todo", "!()"].concat()), 1);
    }
}
