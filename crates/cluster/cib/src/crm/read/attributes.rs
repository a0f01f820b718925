//! Sets of attributes and operations: what follows `params`, `meta`, `utilization` and `op`.

use std::collections::BTreeSet;

use conf::Diagnostic;

use super::rules::rules;
use crate::crm::words::Word;
use crate::element::Element;

pub(super) const SECTIONS: &[&str] = &["params", "meta", "attributes", "utilization", "operations", "op"];
const OPERATION_SECTIONS: &[&str] = &["op_params", "op_meta"];

/// `[$id=ID | ID:] [SCORE:] [rule …] name=value …`, or `$id-ref=ID`.
pub(super) fn set(tag: &str, default_id: Option<String>, mut words: &[Word]) -> Result<Element, Diagnostic> {
    let mut set = Element::new(tag);
    while let Some((first, rest)) = words.split_first() {
        let label = first.text.strip_suffix(':').filter(|label| !label.contains('='));
        match (label, first.text.split_once('=')) {
            (Some(label), _) if crate::score(label).is_some() => set.set("score", label),
            (Some(id), _) | (_, Some(("$id", id))) => set.set("id", id),
            (_, Some(("$id-ref", id))) if words.len() == 1 => return Ok(Element::new(tag).with("id-ref", id)),
            _ => break,
        }
        words = rest;
    }
    if let Some(id) = default_id.filter(|_| set.get("id").is_none()) {
        set.attributes.insert(0, ("id".to_owned(), id));
    }
    let mut names: BTreeSet<String> = BTreeSet::new();
    for word in rules(&mut set, words)? {
        let pair = pair(set.id(), word)?;
        if let Some(name) = pair.get("name").filter(|name| !names.insert((*name).to_owned())) {
            return Err(word.error(format!("`{name}` is given twice"), "remove one of them"));
        }
        set.children.push(pair);
    }
    Ok(set)
}

/// `name=value`. `$ID:name=value` and `$name=value` also give the pair an id, and `@ID[:name]` refers to that.
fn pair(set_id: &str, word: &Word) -> Result<Element, Diagnostic> {
    let pair = Element { offset: word.span.start, ..Element::new("nvpair") };
    if let Some(reference) = word.text.strip_prefix('@') {
        return Ok(match reference.split_once(':') {
            Some((id, name)) => pair.with("id-ref", word.part(id).id()?).with("name", name),
            None => pair.with("id-ref", word.part(reference).id()?),
        });
    }
    let (name, value) = word.assignment()?;
    let (id, name) = match name.strip_prefix('$') {
        Some(misplaced @ ("id" | "id-ref")) => {
            let expected = "`$id=` comes first in its set, and `$id-ref=` stands alone";
            return Err(word.error(format!("`${misplaced}` is misplaced"), expected));
        }
        Some(named) => {
            let (id, name) = named.split_once(':').unwrap_or((named, named));
            (word.part(id).id()?.to_owned(), name)
        }
        None => (format!("{set_id}-{name}"), name),
    };
    Ok(pair.with("id", id).with("name", name).with("value", value))
}

pub(super) fn add_set(element: &mut Element, tag: &str, words: &[Word]) -> Result<(), Diagnostic> {
    let mut id = match (element.name.as_str(), tag) {
        ("node", "instance_attributes") => format!("nodes-{}", element.id()),
        ("node", _) => format!("nodes-{}-{tag}", element.id()),
        _ => format!("{}-{tag}", element.id()),
    };
    if let Some(number) = element.all(tag).count().checked_sub(1) {
        id = format!("{id}-{number}");
    }
    element.children.push(set(tag, Some(id), words)?);
    Ok(())
}

/// The words before the first of `keywords`, and the rest.
pub(super) fn until<'a>(words: &'a [Word], keywords: &[&str]) -> (&'a [Word], &'a [Word]) {
    words
        .split_at(words.iter().position(|word| keywords.contains(&word.text.as_str())).unwrap_or(words.len()))
}

/// `params …`, `meta …`, `op …` behind a resource's name. Pairs before any of these go into a set called `implied`.
pub(super) fn sections(element: &mut Element, implied: &str, words: &[Word]) -> Result<(), Diagnostic> {
    let (mut leading, mut rest) = until(words, SECTIONS);
    if let Some((first, others)) = leading.split_first()
        && let Some(description) = first.text.strip_prefix("description=")
    {
        element.set("description", description);
        leading = others;
    }
    if let Some(first) = leading.first() {
        let may_begin_set = |word: &Word| word.is("rule") || word.text.contains(['=', '@', ':']);
        if !may_begin_set(first) {
            let expected = "`params`, `meta` or `op` is expected";
            return Err(first.error(format!("unexpected word `{}`", first.text), expected));
        }
        add_set(element, implied, leading)?;
    }
    while let Some((section, after)) = rest.split_first() {
        let own: &[Word];
        (own, rest) = until(after, SECTIONS);
        match section.text.as_str() {
            "params" | "attributes" => add_set(element, "instance_attributes", own)?,
            "meta" => add_set(element, "meta_attributes", own)?,
            "utilization" => add_set(element, "utilization", own)?,
            "operations" => {
                for word in own {
                    let (name, value) = word.option()?;
                    element.child_mut("operations").set(name, value);
                }
            }
            _ => operation(element, section, own)?,
        }
    }
    Ok(())
}

fn operation(element: &mut Element, section: &Word, words: &[Word]) -> Result<(), Diagnostic> {
    let named = words.split_first().filter(|(name, _)| !name.text.contains('='));
    let (name, words) = named.ok_or_else(|| section.lacks("the operation's name"))?;
    let (leading, mut rest) = until(words, OPERATION_SECTIONS);
    let (options, conditional) = until(leading, &["rule"]);
    let mut op = Element { offset: section.span.start, ..Element::new("op").with("name", &name.text) };
    for word in options {
        let (name, value) = word.assignment()?;
        if op.get(name).is_some() {
            return Err(word.error(format!("`{name}` is given twice"), "remove one of them"));
        }
        op.set(name.trim_start_matches('$'), value);
    }
    let interval = op.get("interval").unwrap_or("0").to_owned();
    op.set("interval", interval.as_str());
    if op.get("id").is_none() {
        op.set("id", format!("{}-{}-{interval}", element.id(), name.text));
    }
    if !conditional.is_empty() {
        add_set(&mut op, "instance_attributes", conditional)?;
    }
    while let Some((set, after)) = rest.split_first() {
        let own: &[Word];
        (own, rest) = until(after, OPERATION_SECTIONS);
        add_set(&mut op, if set.is("op_meta") { "meta_attributes" } else { "instance_attributes" }, own)?;
    }
    let operations = element.child_mut("operations");
    if operations.children.iter().any(|other| other.id() == op.id()) {
        let message = format!("`op {}` twice with the same interval", name.text);
        return Err(name.error(message, "operations of one name need different intervals"));
    }
    operations.children.push(op);
    Ok(())
}
