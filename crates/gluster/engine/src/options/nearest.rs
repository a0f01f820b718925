//! Suggests an option key for a mistyped one.

use super::TABLE;

/// The key with the smallest edit distance to `typed`, comparing the domain first and then the name.
pub fn nearest(typed: &str) -> &'static str {
    let (domain, name) = typed.split_once('.').unwrap_or(("", typed));
    let distances = |key: &str| {
        let (own_domain, own_name) = key.split_once('.').unwrap_or(("", key));
        let domains = if domain.is_empty() { 0 } else { distance(domain, own_domain) };
        (domains, distance(name, own_name))
    };
    TABLE.iter().map(|option| option.key).min_by_key(|key| distances(key)).unwrap_or_default()
}

/// The Levenshtein distance.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, letter) in a.chars().enumerate() {
        let mut before = std::mem::replace(&mut row[0], i + 1);
        for (j, other) in b.iter().enumerate() {
            let changed = before + usize::from(letter != *other);
            before = row[j + 1];
            row[j + 1] = changed.min(before + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
