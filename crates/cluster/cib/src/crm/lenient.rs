//! Reading crm text in order to analyse it: a statement that is not understood does not hide the others.

use std::collections::BTreeSet;

use conf::{Diagnostic, FileId};

use super::read::{EDITING, KEYWORDS, UNSUPPORTED, statement};
use super::words::{Line, Word, lines};
use crate::element::Element;

/// Commands of an interactive session that configure nothing.
const SESSION: &str = "bye cd cib commit edit end exit quit resource show status up verify";

/// One statement that [`parse_lenient`] has read.
#[derive(Debug)]
pub struct Statement {
    /// Byte offset of its keyword.
    pub offset: usize,
    /// None if crm shell has no such keyword.
    pub keyword: Option<&'static str>,
    /// As much as was understood.
    pub element: Option<Element>,
    /// Whether all of it was.
    pub is_supported: bool,
}

/// Reads the output of `crm configure show`, or statements typed after a prompt or `crm configure`.
///
/// # Errors
/// If a quote is not closed.
pub fn parse_lenient(text: &str) -> Result<Vec<Statement>, Diagnostic> {
    let is_prefix = |word: &Word| {
        ["sudo", "crm", "configure"].contains(&word.text.as_str())
            || word.text.starts_with(['-', '['])
            || word.text.ends_with(['#', '$'])
    };
    let read = |line: &Line| {
        let words = line.words();
        let words = &words[words.iter().position(|word| !is_prefix(word))?..];
        let first = words[0].text.as_str();
        let offset = words[0].span.start;
        if SESSION.split(' ').any(|command| command == first) {
            return None;
        }
        let keyword =
            [KEYWORDS, UNSUPPORTED, EDITING, &["set"]].concat().into_iter().find(|known| *known == first);
        let whole = statement(words).ok();
        let is_supported = whole.is_some() || EDITING.contains(&first);
        let mut element = whole.or_else(|| simplified(words)).map(|element| Element { offset, ..element });
        if let Some(agent) =
            element.as_mut().filter(|own| own.get("class") == Some("ocf") && own.get("provider").is_none())
        {
            agent.set("provider", "heartbeat");
        }
        Some(Statement { offset, keyword, element, is_supported })
    };
    Ok(lines(text, FileId::default())?.iter().filter_map(read).collect())
}

/// A primitive or clone with nothing but its head and its `name=value` words.
fn simplified(words: &[Word]) -> Option<Element> {
    let (head, rest) = words.split_at_checked(3)?;
    let section = match head[0].text.as_str() {
        "primitive" | "rsc_template" => "params",
        "clone" | "ms" | "master" => "meta",
        _ => return None,
    };
    let mut plain = head.to_vec();
    if section == "params" {
        plain[0].text = "primitive".into();
    }
    plain.push(Word { text: section.into(), span: head[2].span });
    let mut names: BTreeSet<&str> = BTreeSet::new();
    let pairs = rest.iter().filter(|word| !word.text.starts_with(['$', '@']));
    plain.extend(
        pairs.filter(|word| word.text.split_once('=').is_some_and(|(name, _)| names.insert(name))).cloned(),
    );
    statement(&plain).ok()
}
