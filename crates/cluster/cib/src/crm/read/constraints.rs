//! The statements `location`, `colocation`, `order` and `fencing_topology`.

use conf::Diagnostic;

use super::resource_sets::{implies_sets, is_constraint_option, separate_brackets, sets, with_suffix};
use super::rules::rules;
use crate::crm::words::Word;
use crate::element::Element;

/// `inf:`, `100:`, `Mandatory:`.
fn weight(word: &Word) -> Result<&str, Diagnostic> {
    let no_score = |expected: &str| word.error(format!("`{}` is not a valid score", word.text), expected);
    let text = word.text.strip_suffix(':').ok_or_else(|| no_score("a score ends in a colon: `inf:`"))?;
    Ok(match text.to_ascii_lowercase().as_str() {
        "inf" | "+inf" | "infinity" | "+infinity" => "INFINITY",
        "-inf" | "-infinity" => "-INFINITY",
        "mandatory" => "Mandatory",
        "optional" | "advisory" => "Optional",
        "serialize" => "Serialize",
        number if number.parse::<i64>().is_ok() => text,
        _ => return Err(no_score("a number or `inf` is expected")),
    })
}

/// A weight where only a number has a meaning.
pub(super) fn score(word: &Word) -> Result<&str, Diagnostic> {
    weight(word).map(|weight| match weight {
        "Mandatory" => "INFINITY",
        "Optional" => "0",
        other => other,
    })
}

/// Makes the leading `name=value` and `$name=value` words attributes, and returns the rest.
pub(super) fn options<'a>(element: &mut Element, mut words: &'a [Word]) -> &'a [Word] {
    while let Some((first, rest)) = words.split_first()
        && let Ok((name, value)) = first.option()
    {
        element.set(name, value);
        words = rest;
    }
    words
}

pub(super) fn location(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, resource, rest @ ..] = words else { return Err(keyword.lacks("a name and a resource")) };
    let mut element = Element::new("rsc_location").with("id", id.id()?);
    let mut rest = rest;
    if resource.is("{") {
        let end = rest.iter().position(|word| word.is("}")).ok_or_else(|| resource.lacks("`}`"))?;
        element.children = sets(id, &separate_brackets(&rest[..end]), "role")?;
        rest = &rest[end + 1..];
    } else if let Some(pattern) = resource.text.strip_prefix('/').and_then(|text| text.strip_suffix('/')) {
        element.set("rsc-pattern", pattern);
    } else {
        element.set("rsc", resource.text.as_str());
    }
    rest = match options(&mut element, rest) {
        all @ [first, ..] if first.is("rule") => rules(&mut element, all)?,
        [weight, node, rest @ ..] => {
            element.set("score", score(weight)?);
            element.set("node", &node.text);
            rest
        }
        _ => return Err(resource.lacks("a score and one node")),
    };
    match options(&mut element, rest).first() {
        Some(word) => {
            Err(word.error(format!("unexpected word `{}`", word.text), "a location has one node, or rules"))
        }
        None => Ok(element),
    }
}

pub(super) fn colocation(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, rest) = words.split_first().ok_or_else(|| keyword.lacks("a name"))?;
    let (first, rest) = rest.split_first().ok_or_else(|| id.lacks("a score"))?;
    let element = Element::new("rsc_colocation").with("id", id.id()?).with("score", score(first)?);
    with_resources(element, id, rest, ["rsc", "with-rsc"], "role")
}

pub(super) fn order(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, mut rest) = words.split_first().ok_or_else(|| keyword.lacks("a name"))?;
    let mut element = Element::new("rsc_order").with("id", id.id()?);
    if let Some((first, others)) = rest.split_first().filter(|(first, _)| first.text.ends_with(':')) {
        let weight = weight(first)?;
        element.set(if crate::score(weight).is_some() { "score" } else { "kind" }, weight);
        rest = others;
    }
    with_resources(element, id, rest, ["first", "then"], "action")
}

/// Adds the two `ends` of a constraint, or its sets, and its options.
fn with_resources(
    mut element: Element,
    id: &Word,
    words: &[Word],
    ends: [&str; 2],
    suffix_name: &str,
) -> Result<Element, Diagnostic> {
    let (options, resources): (Vec<Word>, Vec<Word>) = words.iter().cloned().partition(is_constraint_option);
    if resources.len() > 2 || resources.iter().any(implies_sets) {
        element.children = sets(id, &separate_brackets(&resources), suffix_name)?;
    } else if resources.len() == 2 {
        for (end, (resource, suffix)) in ends.into_iter().zip(resources.iter().map(with_suffix)) {
            element.set(end, resource);
            suffix.inspect(|suffix| element.set(&format!("{end}-{suffix_name}"), *suffix));
        }
    } else {
        let message = format!("`{}` has {} resources", id.text, resources.len());
        return Err(id.error(message, "at least two are expected"));
    }
    for word in options {
        let (name, value) = word.option()?;
        element.set(name, value);
    }
    Ok(element)
}

/// `[NODE:] DEVICE[,DEVICE…] …`: a level for each word. Levels without a target are meant for every node.
pub(super) fn topology(words: &[Word]) -> Result<Element, Diagnostic> {
    let mut topology = Element::new("fencing-topology");
    let mut target = Element::new("fencing-level");
    let mut index = 0;
    for word in words {
        let level = Element::new("fencing-level");
        (target, index) = match word.text.split_once(':') {
            None => {
                index += 1;
                let level =
                    target.clone().with("index", index.to_string()).with("devices", word.text.as_str());
                topology.children.push(level);
                continue;
            }
            Some((node, "")) => (level.with("target", node), 0),
            Some(("pattern", pattern)) => (level.with("target-pattern", pattern), 0),
            Some(("attr", pair)) => {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                (level.with("target-attribute", name).with("target-value", value), 0)
            }
            Some(_) => {
                return Err(
                    word.error(format!("`{}` is not a valid target", word.text), "`NODE:` is expected")
                );
            }
        };
    }
    match words.last() {
        Some(last) if index == 0 => Err(last.lacks("a fence device")),
        _ => Ok(topology),
    }
}
