//! The order of the top-level modules within a crate, and the rule that each uses only earlier ones.

use std::collections::BTreeMap;

/// A crate's source directory, and its top-level modules from the lowest to the highest.
type Order<'a> = (&'a str, &'a [&'a str]);

#[rustfmt::skip]
const ORDERS: &[Order<'_>] = &[
    ("crates/gluster/sets/src/", &[
        // Values and formats.
        "errno", "keys", "shard_names", "brick_set", "quorum", "state", "hash", "layout", "lock_ranges",
        "graph", "claims", "detach",
        // Connections, and what the environment provides.
        "reply", "payload", "session", "transport", "buffer", "connection_snapshot",
        // What replication and dispersal share.
        "inode", "delegations", "lock", "per_copy", "operation", "locator", "healer_client", "heal_progress",
        "heal_queue", "name_decision",
        // The layers.
        "replicate", "disperse", "subvolume",
    ]),
    ("crates/gluster/client/src/", &[
        // Options, and what the environment provides.
        "dht_options", "spawner", "buffer_store",
        // The layers.
        "volume", "shard", "quick_read", "holds", "admission", "write_behind", "gate", "tree_removals",
        "file_system",
    ]),
];

/// Checks a Rust source file if its crate has an order. `read` returns the content of another file.
pub fn check(path: &str, content: &str, read: impl Fn(&str) -> String, violations: &mut Vec<String>) {
    for order in ORDERS.iter().filter(|(directory, _)| path.starts_with(directory)) {
        check_order(*order, &read(&format!("{}lib.rs", order.0)), path, content, violations);
    }
}

fn check_order(
    (directory, modules): Order<'_>,
    root: &str,
    path: &str,
    content: &str,
    violations: &mut Vec<String>,
) {
    let own: Vec<&str> = path[directory.len()..].trim_end_matches(".rs").split('/').collect();
    if own == ["lib"] {
        return;
    }
    let rank = |module: &str| modules.iter().position(|other| *other == module);
    let Some(own_rank) = rank(own[0]) else {
        violations.push(format!("{path}: add `{}` to ORDERS in xtask/src/tidy/modules.rs", own[0]));
        return;
    };
    let root = tokens(root);
    let exports = exports(&root);
    for (line, name) in root_names(&tokens(content), own.len()) {
        let module = if rank(name).is_some() { name } else { exports.get(name).copied().unwrap_or(name) };
        if name == "*" || rank(module).is_some_and(|rank| rank > own_rank) {
            violations.push(format!(
                "{path}:{line}: `{}` uses `{module}`, which is above it; move what they share down",
                own[0]
            ));
        }
    }
}

/// A line number, and a word or a punctuation character.
type Token<'a> = (usize, &'a str);

/// Leaves out comments, colons and simple string literals.
fn tokens(source: &str) -> Vec<Token<'_>> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    for (index, line) in source.lines().enumerate() {
        let mut rest = line.trim_start();
        while let Some(first) = rest.chars().next()
            && !rest.starts_with("//")
        {
            let length = match first {
                '"' => rest[1..].find('"').map_or(1, |end| end + 2),
                _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
                _ => first.len_utf8(),
            };
            tokens.extend((!matches!(first, ':' | '"')).then_some((index + 1, &rest[..length])));
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// Maps each name that the crate's root imports to the module that it comes from.
fn exports<'a>(root: &[Token<'a>]) -> BTreeMap<&'a str, &'a str> {
    let mut exports = BTreeMap::new();
    for statement in root.split(|(_, text)| *text == ";") {
        let mut words = statement.iter().map(|(_, text)| *text).skip_while(|text| *text != "use").skip(1);
        let Some(module) = words.find(|text| !matches!(*text, "crate" | "self")) else { continue };
        exports.extend(words.map(|name| (name, module)));
    }
    exports
}

/// The names that a file's paths select in the crate's root. The file's module is `depth` levels below that.
fn root_names<'a>(tokens: &[Token<'a>], depth: usize) -> Vec<Token<'a>> {
    let text = |at: usize| tokens.get(at).map_or("", |(_, text)| text);
    // For each open brace, whether it belongs to an inline module.
    let mut braces = Vec::new();
    let mut names = Vec::new();
    for at in 0..tokens.len() {
        let steps = match text(at) {
            "{" => {
                braces.push(at >= 2 && text(at - 2) == "mod");
                continue;
            }
            "}" => {
                braces.pop();
                continue;
            }
            "crate" => 1,
            "super" => {
                let steps = (at..).take_while(|next| text(*next) == "super").count();
                if steps != depth + braces.iter().filter(|is_module| **is_module).count() {
                    continue;
                }
                steps
            }
            _ => continue,
        };
        names.extend(first_segments(&tokens[at + steps..]));
    }
    names
}

/// The first segment of a path, or of each path in a group.
fn first_segments<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let mut depth = 0;
    let mut starts_path = true;
    let mut segments = Vec::new();
    for token in tokens {
        match token.1 {
            "{" => depth += 1,
            "}" => depth -= 1,
            "," => starts_path = depth == 1,
            _ if std::mem::take(&mut starts_path) => segments.push(*token),
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    segments
}

#[cfg(test)]
mod tests {
    use super::check_order;

    fn violations(file: &str, content: &str) -> usize {
        let root = "mod high;\nmod low;\nmod mid;\npub use high::{Top, low::Nested};\npub use low::Bottom;";
        let mut violations = Vec::new();
        check_order(
            ("src/", &["low", "mid", "high"]),
            root,
            &format!("src/{file}"),
            content,
            &mut violations,
        );
        violations.len()
    }

    #[test]
    fn a_module_uses_only_lower_ones() {
        for (file, content, expected) in [
            ("mid.rs", "use crate::low::X;\nuse crate::{Bottom, mid::Y};\npub(crate) fn high() {}", 0),
            ("mid.rs", "/// [`crate::Top`]\nconst A: &str = \"crate::high\";", 0),
            ("mid.rs", "use crate::high::X;", 1),
            ("mid.rs", "fn f() { crate::high::g() }", 1),
            ("mid.rs", "use crate::{\n    low::{A, high},\n    Top,\n    Nested as N,\n};", 2),
            ("mid.rs", "use crate::*;", 1),
            ("mid.rs", "use super::Top;", 1),
            ("mid.rs", "mod tests { use super::*; use super::super::high; }\nuse super::Top;", 2),
            ("mid/part.rs", "use super::high;", 0),
            ("mid/part.rs", "use super::super::{Bottom, high::X};", 1),
            ("high.rs", "use crate::{Top, mid::X};", 0),
            ("unlisted.rs", "", 1),
        ] {
            assert_eq!(violations(file, content), expected, "{file}: {content}");
        }
    }
}
