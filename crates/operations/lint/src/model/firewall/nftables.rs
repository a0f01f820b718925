//! nftables.conf in the nested form that `nft list ruleset` prints.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use super::{Condition, Dialect, Firewall, Verdict};
use crate::input::{Document, Location, Root};

/// The most files that lint reads for one nftables configuration, counting included files. This also bounds
/// the nesting of `include`.
const FILES_MAX: usize = 64;

/// Keywords whose braces hold statements. Other braces hold the elements of a set.
const BLOCKS: &[&str] = &["table", "chain"];

struct Reader<'a> {
    root: &'a Root,
    firewall: Firewall,
    /// The family and name of the nftables `table` block that is being parsed.
    table: String,
    chain: Option<String>,
    files: BTreeSet<Rc<str>>,
}

/// Reads the nftables rules. Returns `None` if there are none, or if some could not be read.
pub fn read(root: &Root) -> Option<Firewall> {
    let document =
        ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf"].iter().find_map(|path| root.document(path))?;
    let firewall = Firewall::new(Dialect::Nftables);
    let mut reader = Reader { root, firewall, table: String::new(), chain: None, files: BTreeSet::new() };
    reader.file(&document)?;
    Some(reader.firewall)
}

impl Reader<'_> {
    /// Parses one nftables file, statement by statement. Within a statement, a set or list is treated as one
    /// comma-separated word.
    fn file(&mut self, document: &Document) -> Option<()> {
        if !self.files.insert(document.file.clone()) || self.files.len() > FILES_MAX {
            return None;
        }
        let mut words = Vec::<String>::new();
        let mut start = 0;
        let mut depth = 0_usize;
        for token in regex!(r##"#.*|\\\n|"[^"\n]*"|[{};,\n]|[^{};,\n \t"#]+"##).find_iter(&document.text) {
            let is_block = words.first().is_some_and(|first| BLOCKS.contains(&first.as_str()));
            match token.as_str() {
                skipped if skipped.starts_with(['#', '\\']) => {}
                "{" if !is_block => depth += 1,
                "}" if depth > 0 => depth -= 1,
                "\n" | ";" if depth > 0 => {}
                end @ ("{" | "}" | ";" | "\n") => {
                    self.statement(
                        &words.iter().map(String::as_str).collect::<Vec<_>>(),
                        document.at(start),
                    )?;
                    words.clear();
                    self.chain.take_if(|_| end == "}");
                }
                // A comma may trail the last element of a set.
                "," if document.text[token.end()..].trim_start().starts_with('}') => {}
                word => match words.last_mut() {
                    Some(last) if word == "," || last.ends_with(',') => last.push_str(word.trim_matches('"')),
                    last => {
                        start = if last.is_some() { start } else { token.start() };
                        words.push(word.trim_matches('"').into());
                    }
                },
            }
        }
        Some(())
    }

    fn statement(&mut self, words: &[&str], at: Location) -> Option<()> {
        match (words, &self.chain) {
            (["include", pattern], _) => {
                for path in self.root.glob(Path::new("/etc").join(pattern)) {
                    self.file(&*self.root.document(path)?)?;
                }
            }
            (["add" | "insert" | "delete" | "replace" | "rule", ..], None) if words.contains(&"rule") => {
                return None;
            }
            (["table", name @ ..], _) => self.table = name.join(" "),
            (["chain", name], _) => {
                let chain = format!("{} {name}", self.table);
                self.firewall.chains.entry(chain.clone()).or_default();
                self.chain = Some(chain);
            }
            (["type", "filter", "hook", "input", ..], Some(chain))
                if !["ip6 ", "arp ", "bridge "].iter().any(|family| chain.starts_with(family)) =>
            {
                self.firewall.inputs.insert(chain.clone(), None);
            }
            (["policy", policy], Some(chain)) => {
                if let Some(dropped_at) = self.firewall.inputs.get_mut(chain) {
                    *dropped_at = (*policy == "drop").then_some(at);
                }
            }
            (_, Some(chain)) => {
                if let Some((conditions, verdict)) = rule(words, &self.table) {
                    self.firewall.append(chain, at, conditions, verdict);
                }
            }
            _ => {}
        }
        Some(())
    }
}

/// Parses an nftables rule into its match conditions and verdict. Returns `None` for a rule that lint ignores
/// when it decides whether a new connection is accepted.
fn rule(mut words: &[&str], table: &str) -> Option<(Vec<Condition>, Verdict)> {
    let has = |part| words.iter().any(|word| word.contains(part));
    if words.starts_with(&["ct", "state", "vmap"]) && !has("new") && !has("@") {
        return None;
    }
    // Verdict maps, negations, comparisons and concatenations are not evaluated.
    if words.iter().any(|word| ["vmap", "goto", "queue", "!=", "==", "eq", "ne", "&", "."].contains(word)) {
        let only_drops = !has("vmap") && (words.contains(&"drop") || words.contains(&"reject"));
        return (!only_drops).then_some((vec![Condition::Unknown], Verdict::Accept));
    }
    let mut conditions = Vec::new();
    loop {
        let values = |index: usize| words[index].split(',').collect::<Vec<_>>();
        let (condition, taken) = match *words {
            [] => return None,
            ["accept", ..] => return Some((conditions, Verdict::Accept)),
            ["drop" | "reject", ..] => return Some((conditions, Verdict::Drop)),
            ["return", ..] => return Some((conditions, Verdict::Return)),
            ["jump", chain, ..] => return Some((conditions, Verdict::Jump(format!("{table} {chain}")))),
            ["counter" | "meta" | "log" | "th", ..] => (None, 1),
            ["packets" | "bytes" | "prefix" | "comment", _, ..] => (None, 2),
            ["tcp" | "udp" | "icmp" | "icmpv6" | "igmp", ..] => (Some(Condition::protocols(&values(0))), 1),
            ["l4proto", _, ..] => (Some(Condition::protocols(&values(1))), 2),
            ["ip", "protocol", _, ..] => (Some(Condition::protocols(&values(2))), 3),
            ["dport", _, ..] => (Some(Condition::ports(&values(1))), 2),
            ["ip", "saddr", _, ..] => (Some(Condition::sources(&values(2))), 3),
            ["iif" | "iifname", _, ..] => (Some(Condition::interfaces(&values(1))), 2),
            ["ct", "state", _, ..] => (Condition::states(&values(2)), 3),
            ["ip6", ..] => (Some(Condition::Never), 1),
            _ => (Some(Condition::Unknown), 1),
        };
        conditions.extend(condition);
        words = &words[taken..];
    }
}
