//! Suggests an option key for a mistyped one.

use strsim::levenshtein;

use super::{Release, TABLE};

/// The key with the smallest edit distance to `typed`, comparing the domain first and then the name.
pub fn nearest(typed: &str, release: Release) -> &'static str {
    let (domain, name) = typed.split_once('.').unwrap_or(("", typed));
    let distances = |key: &str| {
        let (own_domain, own_name) = key.split_once('.').unwrap_or(("", key));
        let domains = if domain.is_empty() { 0 } else { levenshtein(domain, own_domain) };
        (domains, levenshtein(name, own_name))
    };
    TABLE
        .iter()
        .filter(|option| release.has(option))
        .map(|option| option.key)
        .min_by_key(|key| distances(key))
        .unwrap_or_default()
}
