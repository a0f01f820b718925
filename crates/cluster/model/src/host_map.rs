//! Lists of nodes in the parameters of fence devices. Node names are returned in lower case.

use std::collections::{BTreeMap, BTreeSet};

pub fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| c.is_whitespace() || ",;".contains(c));
    words.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect()
}

/// `a:1;b:2,3`. A comma separates the ports of one node, and a backslash protects the next character.
pub fn parse(text: &str) -> Option<BTreeMap<String, String>> {
    let mut map: BTreeMap<String, String> = BTreeMap::new();
    let mut node = None;
    let mut word = String::new();
    let mut characters = text.chars().chain([';']);
    while let Some(c) = characters.next() {
        match c {
            '\\' => word.push(characters.next()?),
            ':' | '=' if node.is_none() => node = Some(std::mem::take(&mut word).to_ascii_lowercase()),
            // Earlier versions of Lockstep took `a:1,b:2` for two nodes.
            ':' | '=' if word.contains(',') => {
                let (ports, next) = word.rsplit_once(',')?;
                map.insert(node.replace(next.to_ascii_lowercase())?, ports.to_owned());
                word.clear();
            }
            ';' | ' ' | '\t' | '\n' => match (node.take(), std::mem::take(&mut word)) {
                (None, word) if word.is_empty() => {}
                (Some(node), ports) if !node.is_empty() && !ports.is_empty() => drop(map.insert(node, ports)),
                _ => return None,
            },
            _ => word.push(c),
        }
    }
    (node.is_none() && word.is_empty()).then_some(map)
}
