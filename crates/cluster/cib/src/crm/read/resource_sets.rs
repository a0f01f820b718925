//! The resources of a constraint: `a b ( c d ) [ e f sequential=true ]`.

use conf::Diagnostic;

use crate::crm::words::Word;
use crate::element::Element;

const SET_OPTIONS: &[&str] = &["sequential", "require-all"];

/// Makes sets out of two resources, which would otherwise be the two ends of the constraint.
const MARKER: &str = "_rsc_set_";

/// `disks:Promoted` or `disks:promote`.
pub(super) fn with_suffix(word: &Word) -> (&str, Option<&str>) {
    word.text.split_once(':').map_or((word.text.as_str(), None), |(id, suffix)| (id, Some(suffix)))
}

/// Makes each bracket a word of its own.
pub(super) fn separate_brackets(words: &[Word]) -> Vec<Word> {
    let mut separated: Vec<Word> = Vec::new();
    for word in words {
        for part in word.text.split_inclusive(['(', ')', '[', ']']) {
            let (name, bracket) = part.split_at(part.trim_end_matches(['(', ')', '[', ']']).len());
            separated.extend(
                [name, bracket].into_iter().filter(|text| !text.is_empty()).map(|text| word.part(text)),
            );
        }
    }
    separated
}

/// Whether a word is an option of the constraint, and not of one of its sets.
pub(super) fn is_constraint_option(word: &Word) -> bool {
    word.text.split_once('=').is_some_and(|(name, _)| !SET_OPTIONS.contains(&name))
}

/// Whether a word can only be part of a list of sets.
pub(super) fn implies_sets(word: &Word) -> bool {
    word.is(MARKER) || word.text.contains(['(', ')', '[', ']', '='])
}

/// Reads sets, whose brackets are words of their own. `suffix_name` is `role` or `action`. All members of a set have
/// the same one, so a change begins a new set.
pub(super) fn sets(id: &Word, words: &[Word], suffix_name: &str) -> Result<Vec<Element>, Diagnostic> {
    let mut sets: Vec<Element> = Vec::new();
    let mut open: Option<&Word> = None;
    let mut begins = true;
    for word in words.iter().filter(|word| !word.is(MARKER)) {
        match (open.map(|bracket| bracket.text.as_str()), word.text.as_str()) {
            (None, "(" | "[") => (open, begins) = (Some(word), true),
            (Some("("), ")") | (Some("["), "]") if !begins => (open, begins) = (None, true),
            (_, "(" | ")" | "[" | "]") => {
                let expected = "brackets come in pairs around resources, and cannot be nested";
                return Err(word.error(format!("unexpected `{}`", word.text), expected));
            }
            (_, text) if text.contains('=') => {
                let (name, value) = word.option()?;
                let misplaced =
                    || word.error(format!("`{name}` has no set"), "it must follow the set's resources");
                sets.last_mut().filter(|_| !begins).ok_or_else(misplaced)?.set(name, value);
            }
            (bracket, _) => {
                let (resource, suffix) = with_suffix(word);
                let member = Element::new("resource_ref").with("id", resource);
                match sets.last_mut().filter(|set| !begins && set.get(suffix_name) == suffix) {
                    Some(set) => set.children.push(member),
                    None => {
                        let mut set =
                            Element::new("resource_set").with("id", format!("{}-{}", id.text, sets.len()));
                        bracket.inspect(|_| set.set("sequential", "false"));
                        bracket
                            .filter(|bracket| *bracket == "[")
                            .inspect(|_| set.set("require-all", "false"));
                        suffix.inspect(|suffix| set.set(suffix_name, *suffix));
                        sets.push(Element { children: vec![member], ..set });
                    }
                }
                begins = false;
            }
        }
    }
    match open {
        Some(bracket) => Err(bracket.error(format!("`{}` is not closed", bracket.text), "it begins here")),
        None if sets.is_empty() => Err(id.lacks("resources")),
        None => Ok(sets),
    }
}
