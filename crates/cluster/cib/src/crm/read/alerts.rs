//! `alert ID PATH [attributes …] [meta …] [select …] [to [{] RECIPIENT [attributes …] [meta …] [}]]…`

use conf::Diagnostic;

use super::attributes::{add_set, until};
use crate::crm::words::Word;
use crate::element::Element;

const KEYWORDS: &[&str] = &["attributes", "meta", "select", "to", "}"];

pub(super) fn alert(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, path, rest @ ..] = words else { return Err(keyword.lacks("a name and the agent's path")) };
    let mut alert = Element::new("alert").with("id", id.id()?).with("path", &path.text);
    let mut rest = sets(&mut alert, rest)?;
    while let Some((first, after)) = rest.split_first() {
        rest = match first.text.as_str() {
            "select" => select(&mut alert, first, after)?,
            "to" => recipient(&mut alert, first, after)?,
            other => {
                let expected = "`attributes`, `meta`, `select` or `to` is expected";
                return Err(first.error(format!("unexpected word `{other}`"), expected));
            }
        };
        rest = sets(&mut alert, rest)?;
    }
    Ok(alert)
}

/// Reads a description and any sets of attributes. Like the functions below, it returns the remaining words.
fn sets<'a>(owner: &mut Element, mut words: &'a [Word]) -> Result<&'a [Word], Diagnostic> {
    while let Some((first, after)) = words.split_first() {
        if let Some(description) = first.text.strip_prefix("description=") {
            owner.set("description", description);
            words = after;
            continue;
        }
        let tag = match first.text.as_str() {
            "attributes" => "instance_attributes",
            "meta" => "meta_attributes",
            _ => break,
        };
        let own;
        (own, words) = until(after, KEYWORDS);
        add_set(owner, tag, own)?;
    }
    Ok(words)
}

fn select<'a>(alert: &mut Element, keyword: &Word, all: &'a [Word]) -> Result<&'a [Word], Diagnostic> {
    let mut words = all;
    loop {
        words = match words {
            [kind, rest @ ..] if ["nodes", "fencing", "resources"].contains(&kind.text.as_str()) => {
                alert.child_mut("select").child_mut(&format!("select_{}", kind.text));
                rest
            }
            [kind, open, rest @ ..] if kind.is("attributes") && open.is("{") => {
                let (names, rest) = until(rest, &["}"]);
                let names = names.iter().map(|name| Element::new("attribute").with("name", &name.text));
                alert.child_mut("select").child_mut("select_attributes").children.extend(names);
                close(open, rest)?
            }
            [kind, ..]
                if kind.is("attributes")
                    && words.get(1).is_none_or(|next| KEYWORDS.contains(&&*next.text)) =>
            {
                return Err(
                    kind.error("`attributes` without names", "`{ NAME … }`, or `{ }` for all, is expected")
                );
            }
            _ if words.len() == all.len() => {
                return Err(keyword.lacks("`nodes`, `fencing`, `resources` or `attributes { NAME … }`"));
            }
            _ => return Ok(words),
        };
    }
}

fn recipient<'a>(alert: &mut Element, keyword: &Word, words: &'a [Word]) -> Result<&'a [Word], Diagnostic> {
    let open = words.first().filter(|word| word.is("{"));
    let (value, rest) =
        words[usize::from(open.is_some())..].split_first().ok_or_else(|| keyword.lacks("a recipient"))?;
    let id = format!("{}-recipient-{}", alert.id(), alert.all("recipient").count() + 1);
    let mut recipient = Element::new("recipient").with("id", id).with("value", &value.text);
    let rest = sets(&mut recipient, rest)?;
    alert.children.push(recipient);
    open.map_or(Ok(rest), |open| close(open, rest))
}

fn close<'a>(open: &Word, words: &'a [Word]) -> Result<&'a [Word], Diagnostic> {
    match words {
        [close, rest @ ..] if close.is("}") => Ok(rest),
        _ => Err(open.error("the brace is not closed", "it opens here")),
    }
}
